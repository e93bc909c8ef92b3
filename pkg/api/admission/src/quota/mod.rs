//! ResourceQuota: the usage of an object ([`usage`]), the usage of a namespace ([`recount`](fn@recount)), and
//! the charge for a write ([`ResourceQuota`]). The first two are pure; a quota controller uses them too.
//! Follows `k8s.io/apiserver/pkg/admission/plugin/resourcequota`.
//! See <https://kubernetes.io/docs/concepts/policy/resource-quotas/>.

mod charge;
mod extended;
mod recount;
mod scopes;
mod usage;

pub use charge::{QuotaCharge, ResourceQuota};
pub use recount::{recount, watched_resources};
