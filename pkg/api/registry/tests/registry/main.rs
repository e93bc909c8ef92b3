//! The registry with a real store.

// A failed expectation is what a test is for.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod eviction;
mod namespaces;
mod node_ports;
mod owners;
mod services;
mod strategic;
mod watch;
