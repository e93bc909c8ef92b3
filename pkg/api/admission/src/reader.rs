//! The interfaces that plugins use to read objects and check permissions.

use std::sync::Arc;

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiResult, GroupResource, UserInfo};
use async_trait::async_trait;
use cel::{AccessDecision, AccessRequest};
use serde_json::Value;

/// Reads the newest state of this server, in process. Upstream's plugins read informers, which can lag behind the
/// objects that a rule depends on. `namespace` is empty for cluster-scoped resources.
#[async_trait]
pub trait ObjectReader: Send + Sync {
    fn get(&self, resource: &GroupResource, namespace: &str, name: &str) -> Option<Arc<Value>>;

    /// One label of an object. Implementations that index labels need not parse the object.
    fn label(&self, resource: &GroupResource, namespace: &str, name: &str, label: &str) -> Option<String> {
        self.get(resource, namespace, name)?.labels()?.get(label)?.as_str().map(str::to_owned)
    }

    /// Waits until reads include everything written before the call, on any server. Returns false if they always do.
    async fn catch_up(&self) -> ApiResult<bool> {
        Ok(false)
    }

    /// All objects of a resource, sorted by name. An empty namespace means all.
    fn list(&self, resource: &GroupResource, namespace: &str) -> Vec<Arc<Value>>;

    /// Like [`list`](Self::list), but may parse each object only when it is taken, so that many need little memory.
    fn scan(&self, resource: &GroupResource, namespace: &str) -> Box<dyn Iterator<Item = Arc<Value>>> {
        Box::new(self.list(resource, namespace).into_iter())
    }

    /// The number of objects in a namespace; none of a resource without namespaces.
    fn count(&self, resource: &GroupResource, namespace: &str) -> usize {
        self.list(resource, namespace).len()
    }

    /// Like [`list`](Self::list) for all namespaces, but may skip objects whose JSON lacks the text, to avoid parsing them.
    fn list_containing(&self, resource: &GroupResource, _text: &str) -> Vec<Arc<Value>> {
        self.list(resource, "")
    }

    /// The served resource with objects of this kind.
    fn resource_of_kind(&self, _group: &str, _kind: &str) -> Option<ResourceOfKind> {
        None
    }
}

#[derive(Clone, Debug)]
pub struct ResourceOfKind {
    pub plural: String,
    pub is_namespaced: bool,
}

/// A permission check.
#[derive(Clone, Copy, Debug)]
pub struct PermissionCheck<'a> {
    pub user: &'a UserInfo,
    pub verb: &'a str,
    pub group: &'a str,
    pub resource: &'a str,
    pub subresource: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
}

/// Checks permissions of users.
pub trait Authorizer: Send + Sync {
    fn is_allowed(&self, permission: &PermissionCheck<'_>) -> bool;

    /// A check from an expression, which may also use paths, selectors and other accounts.
    fn authorize(&self, user: &UserInfo, access: &AccessRequest) -> AccessDecision;
}
