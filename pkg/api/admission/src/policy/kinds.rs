//! The interface to the served kinds that policies need.

use apimachinery::managed::OverlayError;
use apimachinery::{GroupResource, GroupVersionKind};
use serde_json::Value;

pub trait KindResolver: Send + Sync {
    /// The resource of a kind, and whether it is namespaced.
    fn resource_of(&self, kind: &GroupVersionKind) -> Option<(GroupResource, bool)>;

    /// Merges a configuration into an object by the rules of server-side apply.
    ///
    /// # Errors
    ///
    /// Describes an invalid configuration in upstream's words.
    fn overlay(&self, kind: &GroupVersionKind, object: &Value, configuration: &Value) -> Result<Value, OverlayError>;
}
