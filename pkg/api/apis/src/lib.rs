//! The built-in kinds of Kubernetes 1.37, one row per resource: names, versions, verbs, subresources, strategy,
//! columns.
//!
//! The crate knows nothing of storage, HTTP or controllers. Start reading at [`resource`], the definition of a row,
//! then [`rows`], the list of all of them. Each API group has a directory with its rows and, per kind, defaults,
//! validation and cells.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod built_in;
mod cell_fields;
pub mod cells;
pub mod check;
pub mod openapi;
pub mod podspec;
pub mod quantity;
pub mod reset_fields;
pub mod resource;
pub mod rows;
pub mod strategy;
pub mod tree;

pub mod addresses;
mod admissionregistration;
mod apiextensions;
mod apps;
mod auth;
mod autoscaling;
mod batch;
mod certificates;
mod claim;
pub mod conditions;
mod coordination;
mod core;
mod dynamic_resources;
mod events;
mod flowcontrol;
mod intstr;
mod names;
mod networking;
mod policy;
mod rbac;
mod scheduling;
mod storage;
mod support;
mod workload;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod twin_tests;

pub use self::core::service::settle_families;
pub use built_in::{resources, resources_with};
pub use rows::{all, by_kind, find, optional};
