//! Pods for DNS and the gateway, in clusters with another network plugin. That plugin enforces network policies, and knows
//! only real pods. These pods run the pause image, and Coracle opens its sockets in their network namespaces.
//!
//! It must not know its callers, nor the container runtime. Start reading at [`objects`], the servers' part. The node
//! finds its pods, and passes them to DNS and the gateway as a [`LocalPod`].

mod namespace;
pub mod objects;
mod pod;

use std::sync::Arc;
use std::time::Duration;

use client::WatchScope;
use tokio::sync::watch;

pub use namespace::PodNamespace;
pub use pod::Pod;

pub const NAMESPACE: &str = "kube-system";
pub const DNS_PORT: u16 = 53;
/// The label that tells these pods from a user's DNS server or ingress controller.
const PART_LABEL: &str = "coracle.io/built-in";
/// How long a starting part waits for the node to look for its pod.
const LOOKUP_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BuiltInPart {
    Dns,
    Gateway,
}

impl BuiltInPart {
    /// The name of its DaemonSet and its NetworkPolicy.
    pub fn name(self) -> &'static str {
        match self {
            Self::Dns => "coracle-dns",
            Self::Gateway => "coracle-gateway",
        }
    }

    /// A node sets this label to `true` if it would use a pod. Stock kubelets lack it.
    pub fn node_label(self) -> &'static str {
        match self {
            Self::Dns => "coracle.io/dns-pod",
            Self::Gateway => "coracle.io/gateway-pod",
        }
    }

    pub fn pods(self) -> WatchScope {
        WatchScope::namespace(NAMESPACE).labels(&format!("{PART_LABEL}={}", self.name()))
    }
}

/// The pod of a part on this node.
#[derive(Clone, Default)]
pub struct LocalPod {
    /// False until the node has looked for the pod.
    pub is_known: bool,
    pub namespace: Option<Arc<PodNamespace>>,
    pub is_ready: bool,
}

/// Waits for the node's first look. Otherwise a restarted part would begin with the node's address, which policies refuse.
pub async fn first_lookup(pod: &watch::Receiver<LocalPod>) {
    let mut pod = pod.clone();
    // After the limit, the part begins without its pod.
    let _ = tokio::time::timeout(LOOKUP_LIMIT, pod.wait_for(|pod| pod.is_known)).await;
}
