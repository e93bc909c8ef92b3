//! Finds kinds by the resource names that admission rules use.

use apimachinery::GroupVersionKind;
use client::Client;

use super::groups;
use crate::skeleton::Error;

/// A kind with the names of its resource.
#[derive(Clone, Debug)]
pub struct KnownKind {
    pub kind: GroupVersionKind,
    pub plural: String,
    pub singular: String,
}

impl KnownKind {
    /// Whether a rule refers to this kind. As upstream, an empty group matches any, and the resource may be in the
    /// singular.
    pub fn is_named(&self, group: &str, version: &str, resource: &str) -> bool {
        (group.is_empty() || self.kind.group == group)
            && self.kind.version == version
            && (self.plural.eq_ignore_ascii_case(resource) || self.singular.eq_ignore_ascii_case(resource))
    }
}

/// All kinds that are served now, in all versions.
pub async fn kinds(client: &Client) -> Result<Vec<KnownKind>, Error> {
    let mut found = Vec::new();
    for group in groups(client).await? {
        for version in group.versions {
            found.extend(version.resources.into_iter().map(|entry| KnownKind {
                kind: GroupVersionKind::new(&group.metadata.name, &version.version, &entry.response_kind.kind),
                plural: entry.resource,
                singular: entry.singular_resource,
            }));
        }
    }
    Ok(found)
}
