//! Rows of `storage.k8s.io` and `storagemigration.k8s.io`. Follows `k8s.io/kubernetes/pkg/apis/storage`.

mod attachment;
mod class;
mod csi;
mod migration;

use crate::resource::ResourceRow;

const GROUP: &str = "storage.k8s.io";

pub const ROWS: &[ResourceRow] =
    &[csi::DRIVER, csi::NODE, csi::CAPACITY, class::STORAGE, attachment::ROW, class::ATTRIBUTES];

pub const MIGRATION_ROWS: &[ResourceRow] = &[migration::ROW];

#[cfg(test)]
mod tests;
