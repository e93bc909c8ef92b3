//! Rows of `apiextensions.k8s.io` and `apiregistration.k8s.io`.

mod definition;
mod service;
mod version;
mod warnings;

use crate::resource::ResourceRow;

pub const ROWS: &[ResourceRow] = &[definition::ROW];

pub const AGGREGATION_ROWS: &[ResourceRow] = &[service::ROW];

#[cfg(test)]
mod tests;
