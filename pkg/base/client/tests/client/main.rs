//! Clients and loops with recorded or real servers.

// A failed expectation is what a test is for.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod balanced;
mod election;
mod fake;
mod handlers;
mod reflector;
mod refusals;
mod saved;
