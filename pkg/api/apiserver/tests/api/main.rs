//! The API as clients see it, with the real store.

// Helpers may panic: a failed expectation fails the test.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod access;
mod aggregation;
mod allocations;
mod apply;
mod backends;
mod bodies;
mod custom;
mod deletion;
mod documents;
mod dry_run;
mod encodings;
mod fairness;
mod floods;
mod joining;
mod kinds;
mod limits;
mod lists;
mod matrix;
mod messages;
mod network;
mod objects;
mod paths;
mod pods;
mod policies;
mod quota;
mod readers;
mod samples;
#[path = "../../../../store/storage/tests/storage/servers.rs"]
mod servers;
mod services;
mod several;
mod snapshots;
mod streams;
mod tunnels;
mod unset_fields;
mod views;
mod warnings;
mod watches;
mod webhooks;
mod writes;
