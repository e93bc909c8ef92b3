//! The store as Kubernetes expects it, with one server and with three.

// A failed expectation is what a test is for.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod common;
mod conformance;
mod group;
mod kill;
mod servers;
mod watch;
