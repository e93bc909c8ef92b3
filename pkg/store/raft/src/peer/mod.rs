//! Communication between the members of a group: gRPC over TLS, with certificates on both sides.
//!
//! [`PeerLinks`] holds one connection to each peer. It stays open, and is reopened after a failure with
//! growing delays. HTTP/2 multiplexes everything: entries go in one long stream with its own flow control, and the
//! questions of reads in another; heartbeats, votes and forwarded writes are separate calls. If the log no longer reaches
//! back to what a member needs, the state is sent over a second connection, so that it does not delay heartbeats. The
//! stream windows limit how much can queue up for a slow peer.
//!
//! Start reading at [`links`], then `client` (openraft's side). [`crate::serving`] answers the other members.

mod client;
mod compare;
pub(crate) mod forward;
mod links;
mod questions;
pub(crate) mod snapshot;
mod transport;
mod watchdog;
pub(crate) mod wire;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;

use crate::copies::CopyFindings;
pub(crate) use client::Peers;
pub(crate) use links::{PeerLink, PeerLinks};
#[cfg(test)]
pub(crate) use transport::PeerStream;
pub(crate) use transport::{PeerDialer, TcpDialer};

/// Generated from `api/peer/v1/peer.proto`.
#[allow(clippy::all, rust_2018_idioms, missing_docs)]
pub(crate) mod proto {
    include!("../generated/coracle.peer.v1.rs");
}

/// The DNS name that every member's certificate must contain. Unlike addresses, it never changes.
pub const PEER_SERVER_NAME: &str = "coracle-peer";

/// The largest message: an entry of maximum size, with some margin.
pub(crate) const MESSAGE_BYTES_MAX: usize = 20 << 20;
/// Bytes that may be in flight in one stream, and in one connection, before the receiver has processed them.
pub(crate) const STREAM_WINDOW: u32 = 2 << 20;
pub(crate) const CONNECTION_WINDOW: u32 = 8 << 20;

/// How this member talks to others.
#[derive(Clone)]
pub struct PeerConfig {
    /// Accepts connections from members until shutdown.
    pub listener: Arc<TcpListener>,
    /// The address that others dial, as `host:port`.
    pub advertise: String,
    /// The server's name, unique in the group.
    pub name: String,
    /// Must require client certificates of the peers' CA; every holder of one can be a member.
    pub server: Arc<rustls::ServerConfig>,
    /// Contains this member's certificate, with the peers' CA as its root.
    pub client: Arc<rustls::ClientConfig>,
    /// Is told of another machine with this member's identity.
    pub copies: Arc<CopyFindings>,
}

impl fmt::Debug for PeerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerConfig")
            .field("listener", &self.listener)
            .field("advertise", &self.advertise)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// A member of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its identity, chosen at its first start.
    pub id: u64,
    /// Its server's name; empty for a single server that never had peers.
    pub name: String,
    /// The address that others dial.
    pub address: String,
    /// Whether it votes. A new member does once it has caught up.
    pub voter: bool,
    /// It stays without a vote.
    pub non_voting: bool,
    /// Whether it is the leader.
    pub leader: bool,
    /// Time since its last answer to the leader; none if it never answered or there is no leader.
    pub silent: Option<Duration>,
    /// It counts as reachable for this long after its last answer.
    pub(crate) silent_max: Duration,
    /// The newest log entry that the leader knows it to have.
    pub matched: Option<u64>,
}

impl Member {
    /// The least value of `silent_max`.
    pub(crate) const SILENT_MAX: Duration = Duration::from_secs(1);

    /// Whether it is known to be in contact with the leader.
    pub fn reachable(&self) -> bool {
        self.leader || self.silent.is_some_and(|silent| silent <= self.silent_max)
    }
}

/// Metadata of every request.
pub(crate) const CLUSTER: &str = "x-coracle-cluster";
pub(crate) const FROM: &str = "x-coracle-member";
pub(crate) const TO: &str = "x-coracle-to";
/// Request metadata: log position of the newest membership that includes the sender.
pub(crate) const LISTED: &str = "x-coracle-listed";
/// Request metadata: the sender is a refused copy of the recipient, and has this address.
pub(crate) const COPY: &str = "x-coracle-copy";
/// Response metadata for a removed member: log position of the committed membership without it.
pub(crate) const REMOVED: &str = "x-coracle-removed";
/// Response metadata for a member of a cluster that was reset or restored without it.
pub(crate) const REPLACED: &str = "x-coracle-replaced";
