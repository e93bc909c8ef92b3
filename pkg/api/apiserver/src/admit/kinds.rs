//! The served kinds, for admission policies.

use std::sync::Arc;

use admission::policy::KindResolver;
use apimachinery::managed::OverlayError;
use apimachinery::managed::overlay;
use apimachinery::{GroupResource, GroupVersionKind};
use model::{Resource, ServedVersion};
use registry::Registry;
use serde_json::Value;

pub struct ServedKinds(pub Arc<Registry>);

impl ServedKinds {
    fn with<T>(&self, kind: &GroupVersionKind, then: impl FnOnce(&Resource, &ServedVersion) -> T) -> Option<T> {
        let catalogue = self.0.catalogue();
        let resource = catalogue.of_kind(&kind.group, &kind.kind)?;
        resource.version(&kind.version).map(|version| then(resource, version))
    }
}

impl KindResolver for ServedKinds {
    fn resource_of(&self, kind: &GroupVersionKind) -> Option<(GroupResource, bool)> {
        self.with(kind, |resource, _| (resource.group_resource(), resource.namespaced))
    }

    fn overlay(&self, kind: &GroupVersionKind, object: &Value, configuration: &Value) -> Result<Value, OverlayError> {
        let merged = self
            .with(kind, |resource, version| overlay(resource.strategy.types(), version.root, object, configuration));
        merged.unwrap_or_else(|| Err(OverlayError::UnknownKind(kind.kind.clone())))
    }
}
