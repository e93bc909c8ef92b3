//! Writes of roles and bindings: users can only grant permissions that they have.

use std::sync::Arc;

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiResult, UserInfo};
use registry::VersionedResource;
use serde_json::Value;

use crate::state::{RequestContext, ServerState};

const GROUP: &str = "rbac.authorization.k8s.io";

/// Checks a new role or binding; accepts all other objects.
pub fn check(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    new: &Value,
    old: Option<&Value>,
) -> ApiResult<()> {
    match EscalationCheck::new(context, found) {
        Some(guard) => guard.check(&in_namespace(new, &context.info.namespace), old),
        None => Ok(()),
    }
}

/// The registry may not have set the namespace yet.
fn in_namespace(object: &Value, namespace: &str) -> Value {
    let mut object = object.clone();
    if !namespace.is_empty() && object.namespace().is_empty() {
        object.metadata_mut().insert("namespace".to_owned(), namespace.into());
    }
    object
}

/// The check for updates, which runs again whenever the object was reread.
pub struct EscalationCheck {
    server: Arc<ServerState>,
    user: Arc<UserInfo>,
}

impl EscalationCheck {
    /// `None` for kinds that grant nothing, and for administrators.
    pub fn new(context: &RequestContext<'_>, found: VersionedResource<'_>) -> Option<Self> {
        if found.resource.group != GROUP || context.user.in_group("system:masters") {
            return None;
        }
        Some(Self { server: context.server.clone(), user: context.user.clone() })
    }

    pub fn check(&self, new: &Value, old: Option<&Value>) -> ApiResult<()> {
        let config = &self.server.config;
        auth::rbac::check_write(&config.policy, &*config.authorizer, &self.user, new, old)
    }
}
