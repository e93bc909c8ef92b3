//! Role-based access control: roles, bindings, and the permissions that follow from them. Start reading at [`RbacAuthorizer`].
//! Follows `k8s.io/kubernetes/plugin/pkg/auth/authorizer/rbac`.
//! See <https://kubernetes.io/docs/reference/access-authn-authz/rbac/>.

mod covers;
mod escalation;
mod index;
mod policy;
mod review;
mod rule;
mod subject;

pub(crate) use covers::missing as missing_rules;
pub use escalation::check_write;
pub use policy::{RbacAuthorizer, RulesForUser};
pub use review::rules_of_review;
pub use rule::RbacRule;

pub const GROUP: &str = "rbac.authorization.k8s.io";
