//! What objects use of a ResourceQuota. Admission charges by these rules, and the controller counts again by them.
//! Follows `k8s.io/kubernetes/pkg/quota/v1/evaluator/core`.
//! See <https://kubernetes.io/docs/concepts/policy/resource-quotas/>.

mod extended;
mod recount;
mod scopes;
mod usage;

pub use extended::extended_usage;
pub use recount::{ObjectUsage, Recount, counted_resources};
pub use scopes::{is_terminating, matches};
pub use usage::{counts, is_extended_request, missing_constraints, usage};

/// The group and the plural of a resource.
pub type Kind<'a> = (&'a str, &'a str);

pub const PODS: Kind<'_> = ("", "pods");
pub const SERVICES: Kind<'_> = ("", "services");
pub const VOLUME_CLAIMS: Kind<'_> = ("", "persistentvolumeclaims");
pub const RESOURCE_CLAIMS: Kind<'_> = ("resource.k8s.io", "resourceclaims");
pub const DEVICE_CLASSES: Kind<'_> = ("resource.k8s.io", "deviceclasses");
/// The kinds whose objects differ in what they use. Of all others, only the number counts.
pub const MEASURED: [Kind<'_>; 4] = [PODS, SERVICES, VOLUME_CLAIMS, RESOURCE_CLAIMS];
