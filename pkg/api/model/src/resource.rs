//! A resource of a group, with all its served versions.

use apimachinery::managed::OwnershipFilter;
use apimachinery::{GroupResource, GroupVersion, GroupVersionKind, Object};

use crate::{ServedVersion, Strategy, Verbs};

/// Everything that generic code needs to know about a resource. A resource never changes: a changed definition creates
/// a new one.
pub struct Resource {
    /// `""` for the core group.
    pub group: &'static str,
    /// Plural, lower-case: `deployments`.
    pub plural: &'static str,
    pub singular: &'static str,
    pub kind: &'static str,
    pub list_kind: &'static str,
    pub short_names: Vec<&'static str>,
    pub categories: Vec<&'static str>,
    pub namespaced: bool,
    /// Served versions, preferred first.
    pub versions: Vec<ServedVersion>,
    /// The version that objects are stored in. It is served, unless `storage_group` is another group or a definition
    /// stores a version that it does not serve.
    pub storage_version: &'static str,
    /// The group that objects are stored under. It equals `group` except for `events.k8s.io`, which is another view of
    /// the core group's events. Keys, the stored apiVersion and watches use this group; [`Strategy::convert`] converts
    /// between the two.
    pub storage_group: &'static str,
    pub verbs: Verbs,
    /// Its definition is being deleted: new objects are refused.
    pub is_terminating: bool,
    /// Field selectors besides `metadata.name` and `metadata.namespace`.
    pub selectable: Vec<SelectableField>,
    /// Other names that this group has for selectable fields: alias, label in `selectable`.
    pub selector_aliases: &'static [(&'static str, &'static str)],
    /// Requests are answered without storing anything (TokenReview, SubjectAccessReview, …).
    pub virtual_resource: bool,
    /// Whether deletion returns the object instead of a Status.
    pub answers_deleted: bool,
    /// The fields that writers through the main endpoint can own.
    pub owned: OwnershipFilter,
    /// Identifies the schema that objects of a custom kind are stored with: a hash of the storage version and its
    /// schema, kept beside each object. While it matches, reads return the stored bytes; otherwise the object is
    /// brought into the current form on read, and its next write stores that form. Upstream decodes each object on
    /// every read. `None` for built-in kinds.
    pub form: Option<String>,
    pub strategy: Box<dyn Strategy>,
}

/// Reads the value of a selectable field.
pub type ReadField = Box<dyn Fn(&Object) -> String + Send + Sync>;

/// The label of a selectable field, and its reader.
pub type SelectableField = (&'static str, ReadField);

impl Resource {
    /// `apiVersion` of stored objects.
    pub fn storage_api_version(&self) -> String {
        GroupVersion::new(self.storage_group, self.storage_version).to_string()
    }

    pub fn group_resource(&self) -> GroupResource {
        GroupResource::new(self.group, self.plural)
    }

    pub fn gvk(&self, version: &str) -> GroupVersionKind {
        GroupVersionKind::new(self.group, version, self.kind)
    }

    pub fn version(&self, name: &str) -> Option<&ServedVersion> {
        self.versions.iter().find(|version| version.name == name)
    }

    /// The fields that writers through an endpoint can own.
    pub fn owned_through(&self, version: &ServedVersion, subresource: &str) -> OwnershipFilter {
        if subresource.is_empty() {
            return self.owned;
        }
        version.subresource(subresource).and_then(|sub| sub.owned).unwrap_or(OwnershipFilter::NONE)
    }
}
