//! Rows of `apiextensions.k8s.io` and `apiregistration.k8s.io`.

mod definition;
mod service;
mod version;
mod warnings;

use crate::resource::Row;

pub const ROWS: &[Row] = &[definition::ROW];

pub const AGGREGATION_ROWS: &[Row] = &[service::ROW];

#[cfg(test)]
mod tests;
