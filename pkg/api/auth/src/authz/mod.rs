//! Authorization: may this user do this? Authorizers answer from memory, within microseconds; only a webhook does not.
//! See <https://kubernetes.io/docs/reference/access-authn-authz/authorization/>.

mod privileged;
mod review;

use std::sync::Arc;

use crate::RequestAttributes;

pub use privileged::PrivilegedGroups;
pub use review::{ReviewedAccess, access_of_review};

/// An authorizer's answer. Texts are shared, so that the common case allocates nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The text names the rule that allowed the request, for audit and access reviews.
    Allow(Arc<str>),
    /// Final: no other authorizer is asked.
    Deny(String),
    /// The next authorizer decides. If none allows the request, it is refused with all collected reasons.
    NoOpinion(String),
}

impl Decision {
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::Allow(_))
    }

    /// Returns the 403 error for clients unless this allows the request.
    pub fn require(self, attributes: &RequestAttributes<'_>) -> apimachinery::ApiResult<()> {
        match self {
            Self::Allow(_) => Ok(()),
            Self::Deny(reason) | Self::NoOpinion(reason) => Err(attributes.forbidden(&reason)),
        }
    }

    /// No opinion and no reason.
    pub fn none() -> Self {
        Self::NoOpinion(String::new())
    }
}

/// Decides whether requests are allowed.
pub trait Authorizer: Send + Sync {
    fn authorize(&self, attributes: &RequestAttributes<'_>) -> Decision;
}

/// Asks several authorizers in turn; the first that allows or denies decides.
pub struct UnionAuthorizer(pub Vec<Arc<dyn Authorizer>>);

impl Authorizer for UnionAuthorizer {
    fn authorize(&self, attributes: &RequestAttributes<'_>) -> Decision {
        let mut reasons: Vec<String> = Vec::new();
        for authorizer in &self.0 {
            match authorizer.authorize(attributes) {
                Decision::NoOpinion(reason) if reason.is_empty() => {}
                Decision::NoOpinion(reason) => reasons.push(reason),
                decided => return decided,
            }
        }
        Decision::NoOpinion(reasons.join("\n"))
    }
}

/// Returns the 403 error for clients unless `authorizer` allows the request.
pub fn require(authorizer: &dyn Authorizer, attributes: &RequestAttributes<'_>) -> apimachinery::ApiResult<()> {
    authorizer.authorize(attributes).require(attributes)
}
