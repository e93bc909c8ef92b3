//! The controllers with a real API server.
//!
//! They share a program, because it contains the whole server.

// A failed expectation is what a test is for.
#![allow(clippy::unwrap_used)]
// Shared helpers; not everything is used here.
#![allow(dead_code)]

mod attaching;
mod claims;
mod devices;
mod faults;
#[path = "../../../../api/apiserver/tests/api/hooks.rs"]
mod hooks;
mod joining;
mod load_balancers;
mod migrations;
mod permits;
mod policy_types;
mod quotas;
mod running;
mod service_cidrs;
mod spares;
mod volumes;
mod volumes_at_random;
mod workloads;
// The program's own rules, as used by admission.
#[path = "../../../../app/server/src/quota_usage.rs"]
mod usage;
