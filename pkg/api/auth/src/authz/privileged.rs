//! Groups that may do everything, regardless of policies.

use std::sync::Arc;

use super::{Authorizer, Decision};
use crate::RequestAttributes;

/// Members of `system:masters` are administrators, even with no policy loaded. The client CA must have signed their
/// certificate.
pub struct PrivilegedGroups {
    groups: Vec<String>,
    allowed: Arc<str>,
}

impl Default for PrivilegedGroups {
    fn default() -> Self {
        Self { groups: vec!["system:masters".to_owned()], allowed: Arc::from("") }
    }
}

impl Authorizer for PrivilegedGroups {
    fn authorize(&self, attributes: &RequestAttributes<'_>) -> Decision {
        if self.groups.iter().any(|group| attributes.user.in_group(group)) {
            Decision::Allow(self.allowed.clone())
        } else {
            Decision::none()
        }
    }
}
