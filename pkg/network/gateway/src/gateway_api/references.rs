//! References between objects, across namespaces only with a ReferenceGrant.

use std::sync::Arc;

use client::ObjectKey;
use component_helpers::gateways::GROUP;

use super::types::{Reference, ReferenceGrant};

/// Why something does not work, as a condition's reason and message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ConditionFault {
    pub reason: &'static str,
    pub message: String,
}

impl ConditionFault {
    pub fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

#[derive(Clone, Copy)]
pub struct ReferenceGrants<'a>(pub &'a [Arc<ReferenceGrant>]);

impl ReferenceGrants<'_> {
    /// Returns the key of an object of the core group that one of this API refers to. `from` is the kind and namespace of
    /// the latter, and `invalid` the reason if the reference names another kind.
    pub fn resolve(
        self,
        from: (&str, &str),
        to: &Reference,
        kind: &str,
        invalid: &'static str,
    ) -> Result<ObjectKey, ConditionFault> {
        let named = (to.group.as_deref().unwrap_or_default(), to.kind.as_deref().unwrap_or(kind));
        if named != ("", kind) {
            return Err(ConditionFault::new(
                invalid,
                format!("{} {} is not supported; only {kind} is", named.1, to.name),
            ));
        }
        let key = ObjectKey::new(to.namespace.as_deref().unwrap_or(from.1), &to.name);
        if key.namespace != from.1 && !self.allow(from, kind, &key) {
            let message = format!("no ReferenceGrant in {} allows the reference to {kind} {}", key.namespace, key.name);
            return Err(ConditionFault::new("RefNotPermitted", message));
        }
        Ok(key)
    }

    fn allow(self, (from, namespace): (&str, &str), kind: &str, to: &ObjectKey) -> bool {
        self.0.iter().filter(|grant| to.namespace == grant.metadata.namespace).any(|grant| {
            let mut sources = grant.spec.from.iter();
            let mut targets = grant.spec.to.iter();
            sources.any(|source| source.group == GROUP && source.kind == from && source.namespace == namespace)
                && targets.any(|target| {
                    target.group.is_empty() && target.kind == kind && (target.name.is_empty() || to.name == target.name)
                })
        })
    }
}
