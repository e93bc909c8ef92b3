//! Finds the other machines that this node cannot reach, so that the proxy, DNS and the gateway can avoid them long before
//! the control plane marks them as NotReady.
//!
//! The check is an ICMP echo through the pod network. The peer's kernel answers it, so a stopped or frozen Coracle is no
//! death, while a machine that rebooted and has no pod network yet stays away. It needs no port of its own in a firewall.
//!
//! It must not know who uses the result, and it writes nothing to the API. Start reading at [`Peers`], then [`detector`]
//! (pure: answers → verdicts) and [`check`], the loop. A node without peers sends nothing and has no timer.
//!
//! [`loss`] (pure) finds the links that work but lose packets, and [`standing`] compares those between the servers.
//! [`unproven`] judges the peers that have never answered, and [`packet_size`] finds paths that drop large packets.

mod api_routes;
mod blocked_pings;
mod check;
mod detector;
mod echo;
mod last_hop;
mod loss;
mod metrics;
mod network;
mod packet_size;
mod peers;
mod pinger;
mod saved;
mod silence;
mod standing;
mod targets;
mod trial;
mod unproven;

pub use api_routes::follow_api_routes;
pub use check::{Config, run};
pub use component_helpers::nodes::Node;
pub use network::NodeNetwork;
pub use peers::{LinkQuality, Peers, UnreachablePeers};
pub use pinger::Error;
pub use silence::SilentNodes;
pub use standing::{ConnectivityRank, LinkAssessment, OtherServers, judge_servers};
