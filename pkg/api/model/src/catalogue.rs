//! The set of served resources, with lookup by path.

use std::collections::HashMap;
use std::sync::Arc;

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiResult, GroupVersion, Object};

use crate::{Resource, ServedVersion};

/// The served resources. A catalogue never changes: when a resource is added or removed, a new one replaces it, and
/// requests keep the catalogue that they began with.
#[derive(Default)]
pub struct ResourceCatalogue {
    all: Vec<Arc<Resource>>,
    by_plural: HashMap<&'static str, Vec<Arc<Resource>>>,
}

/// A resource and the requested version of it.
#[derive(Clone, Copy)]
pub struct VersionedResource<'a> {
    pub resource: &'a Arc<Resource>,
    pub version: &'a ServedVersion,
}

impl VersionedResource<'_> {
    /// Returns true if the stored bytes are already in the requested version.
    pub fn is_stored_form(&self) -> bool {
        self.version.name == self.resource.storage_version && self.resource.group == self.resource.storage_group
    }
}

impl Resource {
    /// Converts `object` to the storage version.
    pub fn to_storage(&self, object: &mut Object) -> ApiResult<()> {
        self.convert(object, self.storage_group, self.storage_version)
    }

    /// Converts `object` to a served version.
    pub fn to_version(&self, object: &mut Object, version: &str) -> ApiResult<()> {
        self.convert(object, self.group, version)
    }

    fn convert(&self, object: &mut Object, group: &str, version: &str) -> ApiResult<()> {
        let now = object.api_version();
        let (now_group, now_version) = now.split_once('/').unwrap_or(("", now));
        if now_group == group && now_version == version {
            return Ok(());
        }
        let api_version = GroupVersion::new(group, version).to_string();
        self.strategy.convert(object, &api_version)
    }
}

impl ResourceCatalogue {
    /// `all` is in the order of discovery.
    pub fn new(all: Vec<Arc<Resource>>) -> Self {
        let mut by_plural: HashMap<&'static str, Vec<Arc<Resource>>> = HashMap::new();
        for resource in &all {
            by_plural.entry(resource.plural).or_default().push(resource.clone());
        }
        Self { all, by_plural }
    }

    pub fn all(&self) -> &[Arc<Resource>] {
        &self.all
    }

    /// Finds the resource at `group/version/plural`.
    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<VersionedResource<'_>> {
        let resource = self.resource(group, plural)?;
        Some(VersionedResource { resource, version: resource.version(version)? })
    }

    /// Finds a resource, in its storage version.
    pub fn newest(&self, group: &str, plural: &str) -> Option<VersionedResource<'_>> {
        let resource = self.resource(group, plural)?;
        let version = resource.version(resource.storage_version).or(resource.versions.first())?;
        Some(VersionedResource { resource, version })
    }

    /// Finds the resource of a kind, in any served version.
    pub fn of_kind(&self, group: &str, kind: &str) -> Option<&Arc<Resource>> {
        self.all.iter().find(|resource| resource.group == group && resource.kind == kind)
    }

    /// All resources that share the same stored objects: events are served in two groups.
    pub fn views<'a>(&'a self, of: &'a Resource) -> impl Iterator<Item = &'a Resource> {
        let rows = self.by_plural.get(of.plural).into_iter().flatten().map(Arc::as_ref);
        rows.filter(|row| row.storage_group == of.storage_group && row.kind == of.kind)
    }

    /// Returns true if the group has any resource.
    pub fn has_group(&self, group: &str) -> bool {
        self.all.iter().any(|resource| resource.group == group)
    }

    pub fn resource(&self, group: &str, plural: &str) -> Option<&Arc<Resource>> {
        self.by_plural.get(plural)?.iter().find(|resource| resource.group == group)
    }
}
