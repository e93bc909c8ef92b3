//! All rows, with groups in the order of discovery.

use std::sync::LazyLock;

use crate::resource::ResourceRow;

static ALL: LazyLock<Vec<ResourceRow>> = LazyLock::new(|| {
    let groups: &[&[ResourceRow]] = &[
        crate::core::ROWS,
        crate::apiextensions::AGGREGATION_ROWS,
        crate::apps::ROWS,
        crate::events::ROWS,
        crate::auth::ROWS,
        crate::autoscaling::ROWS,
        crate::batch::ROWS,
        crate::certificates::ROWS,
        crate::networking::ROWS,
        crate::policy::ROWS,
        crate::rbac::ROWS,
        crate::storage::ROWS,
        crate::admissionregistration::ROWS,
        crate::apiextensions::ROWS,
        crate::scheduling::ROWS,
        crate::coordination::ROWS,
        crate::scheduling::NODE_ROWS,
        crate::networking::DISCOVERY_ROWS,
        crate::flowcontrol::ROWS,
        crate::dynamic_resources::ROWS,
        crate::storage::MIGRATION_ROWS,
    ];
    groups.concat()
});

/// Resources of group versions that are served on request only, as by Kubernetes' own API server. Each comes with
/// the group version that asks for it, and replaces a resource of the same name.
pub fn optional() -> impl Iterator<Item = (String, &'static ResourceRow)> {
    let rows = crate::scheduling::GROUP_ROWS.iter().chain(crate::certificates::BETA_ROWS);
    rows.filter_map(|row| Some((format!("{}/{}", row.group, row.versions.last()?), row)))
}

/// Every built-in resource.
pub fn all() -> &'static [ResourceRow] {
    &ALL
}

/// The row of `plural` in `group`.
pub fn find(group: &str, plural: &str) -> Option<&'static ResourceRow> {
    all().iter().find(|r| r.group == group && r.plural == plural)
}

/// The row of `kind` in `group`.
pub fn by_kind(group: &str, kind: &str) -> Option<&'static ResourceRow> {
    all().iter().find(|r| r.group == group && r.kind == kind)
}

#[cfg(test)]
mod tests;
