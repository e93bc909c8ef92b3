//! Addresses that stay on a live server: the virtual address of the servers, and the addresses from the pool for
//! Services of type LoadBalancer and for Gateways.
//!
//! The servers choose a holder by heartbeats on the link, without the store. The holder tells its neighbours that the
//! addresses are at its network interface now. Nothing has to be undone after a crash:
//! - The addresses of the servers and of Gateways are on the interface for a few seconds only, unless the holder renews
//!   them.
//! - Addresses of Services are on no interface. The holder answers the questions about them, and the rules of the node's
//!   proxy take the packets. So they pass on while the process restarts.
//!
//! The exception is in `local`: a node with a pod answers for a Service with the traffic policy `Local`.
//!
//! It must not know the store, nor who gets an address of the pool. Start reading at `election` (pure: who the holder
//! is), then `speaker` (the loop), `schedule` (pure: when to tell the neighbours) and `neighbours` (the packets).
//! By `search`, a server that is to create a cluster finds one that exists, also while its servers only show their `presence`.
//! `rivals` tells the status of other devices that use them.

mod announcer;
mod arp;
mod election;
mod handover;
mod heard;
mod heartbeat;
mod holders;
mod local;
mod ndp;
mod neighbours;
mod place;
mod presence;
mod rivals;
mod schedule;
mod search;
mod speaker;
mod spread;

use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use client::Informers;
use component_base::Shutdown;
use futures::future::BoxFuture;
use netlink::Netlink;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::announcer::VipAnnouncer;
pub use crate::election::ConflictingCluster;
use crate::election::Election;
use crate::heartbeat::Heartbeat;
pub use crate::heartbeat::HolderEligibility;
use crate::holders::AddressOwners;
pub use crate::local::{LocalConfig, run_local};
use crate::neighbours::NeighborSockets;
pub use crate::place::find_link;
pub use crate::presence::announce_cluster;
pub use crate::rivals::ADDRESS_TAKEN;
pub use crate::search::{Patience, has_cluster};
use crate::speaker::Speaker;

/// A range of addresses of one family.
pub type AddressRange = RangeInclusive<IpAddr>;

#[derive(Clone)]
pub struct Config {
    /// The ID of the cluster.
    pub cluster: u64,
    /// Whether this server's data is outdated. Then it drops the addresses at once, and sends no further heartbeat.
    pub is_outdated: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Is told of another cluster that wants the same addresses.
    pub conflicting_cluster: watch::Sender<Option<ConflictingCluster>>,
    pub fitness: watch::Receiver<HolderEligibility>,
    /// Is told whether this server has the addresses while another one could take them.
    pub can_hand_over: watch::Sender<bool>,
    /// Whether the cluster has other servers. Then this one listens for longer at its start.
    pub has_others: bool,
    /// Whether this server leads the store. Only servers of release 0.6 ask for that.
    pub leads: watch::Receiver<bool>,
    /// The virtual address of the API servers.
    pub server: Option<IpAddr>,
    /// Connections to this port of that address go to all ready servers in turn.
    pub spread_port: Option<u16>,
    /// The addresses for Services and Gateways; empty without a pool.
    pub pool: Vec<AddressRange>,
    /// The network interface; by default the one whose network contains the addresses.
    pub interface: Option<String>,
    /// Lists and watches Services, Gateways and their definition.
    pub informers: Informers,
}

impl Config {
    /// The address by which the network interface is found.
    fn first(&self) -> Option<IpAddr> {
        self.server.or_else(|| self.pool.first().map(|range| *range.start()))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Netlink(#[from] netlink::Error),
    #[error("no interface of this machine is in the network of {0}; choose one with --vip-interface")]
    NoLink(IpAddr),
    #[error(
        "{address} is already on interface {interface} of this machine: remove it there, a server adds it by itself"
    )]
    Configured { address: IpAddr, interface: String },
    #[error(
        "interface {0} has no hardware address, so nobody can be reached there by ARP; choose another --vip-interface"
    )]
    NoHardwareAddress(String),
    #[error("packets to the neighbours on interface {interface}")]
    Packets { interface: String, source: io::Error },
    #[error("listening for other servers")]
    Listening(#[source] io::Error),
}

/// Holds the addresses whenever it is this server's turn, until `shutdown`.
pub fn run(config: Config, shutdown: Shutdown) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let Some(first) = config.first() else { return Ok(()) };
        let netlink = Netlink::open()?;
        let link = find_link(&netlink, first, config.interface.as_deref()).await?;
        let mac = link.mac.ok_or_else(|| Error::NoHardwareAddress(link.name.clone()))?;
        let failed = |source| Error::Packets { interface: link.name.clone(), source };
        let neighbours = NeighborSockets::open(&link, mac).map_err(failed)?;
        let addresses = place::own_addresses(&netlink, &link).await?;
        let own = Heartbeat { addresses, cluster: config.cluster, ..Heartbeat::new(mac, first) };
        let spread = config.server.zip(config.spread_port).and_then(|(address, port)| {
            let forwards = spread::forward(address);
            forwards
                .inspect_err(|error| tracing::error!(%error, "cannot forward packets; ignoring --vip-spread"))
                .ok()?;
            Some(spread::ApiBalancer::new(address, port))
        });
        let speaker = Speaker {
            spread,
            netlink: &netlink,
            link: &link,
            neighbours: &neighbours,
            // Every server reads them, so that a successor knows them at once.
            holders: (!config.pool.is_empty()).then(|| AddressOwners::new(&config.informers, &config.pool)),
            election: Election::new(own, config.has_others, Instant::now()),
            announcer: VipAnnouncer::new(&netlink, &link, &neighbours),
            config,
        };
        speaker.run(&shutdown).await.map_err(failed)
    })
}
