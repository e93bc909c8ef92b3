//! Rows of `batch`. Follows `k8s.io/kubernetes/pkg/apis/batch`.

mod cronjob;
mod indexes;
mod job;
mod job_policies;
mod job_spec;
mod job_status;
mod job_update;

use crate::resource::{ResourceRow, Subresource};

const fn row(plural: &'static str, singular: &'static str, kind: &'static str) -> ResourceRow {
    ResourceRow {
        categories: &["all"],
        subresources: &[Subresource::STATUS],
        ..ResourceRow::namespaced("batch", "v1", plural, singular, kind)
    }
}

pub const ROWS: &[ResourceRow] = &[cronjob::ROW, job::ROW];

#[cfg(test)]
mod tests;
