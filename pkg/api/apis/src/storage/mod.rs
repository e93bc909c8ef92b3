//! Rows of `storage.k8s.io` and `storagemigration.k8s.io`. Follows `k8s.io/kubernetes/pkg/apis/storage`.

mod attachment;
mod class;
mod csi;
mod migration;

use crate::resource::Row;

const GROUP: &str = "storage.k8s.io";

pub const ROWS: &[Row] = &[csi::DRIVER, csi::NODE, csi::CAPACITY, class::STORAGE, attachment::ROW, class::ATTRIBUTES];

pub const MIGRATION_ROWS: &[Row] = &[migration::ROW];

#[cfg(test)]
mod tests;
