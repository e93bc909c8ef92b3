//! The controllers and the scheduler with a real API server.
//!
//! They share a program, because it contains the whole server.

#![allow(clippy::unwrap_used, reason = "a failed expectation is what a test is for")]
#![allow(clippy::disallowed_methods, reason = "only tests run this code")]

mod adoption;
mod attaching;
mod claims;
mod devices;
mod endpoints;
mod faults;
mod joining;
mod load_balancers;
mod migrations;
mod permits;
mod policy_types;
mod quotas;
mod refused_pods;
mod running;
mod scheduling;
mod service_cidrs;
mod spares;
mod volumes;
mod volumes_at_random;
mod workloads;
