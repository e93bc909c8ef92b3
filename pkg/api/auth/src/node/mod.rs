//! Permissions of kubelets: read what the node's own pods need, and write about the node itself. Start reading at
//! [`NodeAuthorizer`]. Follows `k8s.io/kubernetes/plugin/pkg/auth/authorizer/node`.
//! See <https://kubernetes.io/docs/reference/access-authn-authz/node/>.

mod authorizer;
mod graph;
mod references;

pub use authorizer::NodeAuthorizer;
pub use graph::NodeGraph;
pub use references::VertexKind;

use apimachinery::UserInfo;

/// The name of the node that `user` is: `system:node:<name>` in the group `system:nodes`.
pub fn node_of(user: &UserInfo) -> Option<&str> {
    user.name.strip_prefix("system:node:").filter(|_| user.in_group("system:nodes"))
}
