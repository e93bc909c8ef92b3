//! What machines tell each other when one joins a cluster: the messages, and the rules for settings, versions and
//! clocks.
//!
//! An agent reads [`ClusterInfo`]. A server sends a [`KeysRequest`], gets the [`SharedKeys`], opens an empty store with
//! them and sends a [`MemberRequest`]. Both sides may be of different releases, so fields are only ever added.
//!
//! This module does no I/O and must not know how messages are sent. Start reading at [`messages`].

pub mod messages;
pub mod settings;
pub mod version_skew;

pub use messages::{
    ClusterInfo, ClusterInfoResponse, ClusterRanges, ClusterTimeline, KeysRequest, MemberRequest, SharedKeys,
};
pub use settings::SharedSettings;

/// How far the clocks of two machines may differ, in seconds. Certificates start this long in the past.
pub const CLOCK_SKEW_MAX: u64 = 300;

/// Annotations of an agent's Node, with a generation of the cluster's keys. While they differ, the agent reads the
/// [`ClusterInfo`] again, gets new certificates, and then sets the second to the first.
pub const KEYS_WANTED: &str = "coracle.dev/keys-wanted";
pub const KEYS_KNOWN: &str = "coracle.dev/keys-known";

/// Why a machine does not fit its cluster: the cause and the remedy, for the user who starts it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterMismatch {
    #[error(
        "this machine's clock is {seconds} s {side} the server's; set it (with systemd: timedatectl set-ntp true) and try again"
    )]
    Clock { seconds: u64, side: &'static str },
    #[error("--flannel-backend is {own}, the cluster has {cluster}: leave it out, agents get it from the servers")]
    Backend { own: String, cluster: String },
    #[error(
        "this server runs Kubernetes {own}, the cluster runs {cluster}: servers may differ by one minor version; \
         install a matching version here, or upgrade the cluster first"
    )]
    ServerVersion { own: String, cluster: String },
    #[error(
        "this agent runs Kubernetes {own}, the servers run {servers}: an agent must not be newer than its servers, \
         nor more than three minor versions older; install a matching version here, or upgrade the servers first"
    )]
    AgentVersion { own: String, servers: String },
    #[error(transparent)]
    Release(#[from] component_base::release::TooOld),
}
