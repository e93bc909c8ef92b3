//! The network between the pods of different nodes: each node's pod range is routed to that node, by VXLAN, by
//! WireGuard or directly.
//!
//! Every node announces in its Node object how to reach it, with flannel's annotations, so that flannel's tools and
//! mixed clusters understand it. Pods reach each other over the network of the same family: IPv4 pods by the nodes' IPv4
//! addresses, IPv6 pods by their IPv6 addresses, with one VXLAN device for each. A loop follows all Nodes and updates the kernel's tables accordingly. The hardware
//! address of a node's VXLAN device is derived from its pod range: there is no state to keep, and restarts change
//! nothing.
//!
//! It must not know Services, nor how pods get their addresses. Start reading at [`sync`], then [`peer`] (pure: a Node
//! → how to reach it) and [`tables`] (pure: the difference between two states of the kernel's tables).
//! [`transport`] explains a change of the backend, and [`wireguard`] that backend.
//!
//! Only WireGuard needs polling: the kernel reports when somebody else changes links or routes. A start that finds everything in
//! place changes nothing, and a shutdown leaves the network as it is. Routes of others are never touched: ours have a
//! protocol number of their own ([`PROTOCOL`]).

mod controller;
mod filter;
mod kernel;
pub mod key;
mod machine;
mod metrics;
pub mod orders;
pub mod peer;
mod private_file;
mod saved;
mod sync;
pub mod tables;
pub mod transport;
pub mod wireguard;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use client::{Client, Informers, Recorder};
use component_base::Shutdown;
use families::{Family, PerFamily};
use futures::future::BoxFuture;
use ipnet::IpNet;
use netlink::{Link, Netlink};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub use kernel::KernelRoutes;
pub use transport::Transport;

/// The names of the VXLAN devices for IPv4 and for IPv6.
pub const DEVICE: &str = "coracle.1";
pub const DEVICE_V6: &str = "coracle-v6.1";
pub const DEVICE_WIREGUARD: &str = "coracle-wg";
/// The number of the VXLAN network and its UDP port, as flannel's.
pub const VNI: u32 = 1;
pub const PORT: u16 = failover::pod_network::VXLAN_PORT;
/// The outer headers of a VXLAN packet: Ethernet 14, IPv4 20 or IPv6 40, UDP 8, VXLAN 8.
const VXLAN_OVERHEAD: u32 = 50;
const VXLAN_OVERHEAD_V6: u32 = 70;
/// IPv6 40, UDP 8, WireGuard 32. A peer may change the outer family at any time.
const WIREGUARD_OVERHEAD: u32 = 80;
/// Links with a smaller MTU have no IPv6.
pub const IPV6_MTU: u32 = 1280;
/// The usual MTU of links.
const ETHERNET_MTU: u32 = 1500;
/// Marks our routes (`ip route show proto 67`), so that a restart recognises them and leaves all others alone. Neither
/// the kernel nor a known routing daemon uses this number.
pub const PROTOCOL: u8 = 67;

/// The transport of packets between nodes.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Backend {
    /// In UDP packets, which any IP network can carry.
    #[default]
    #[serde(rename = "vxlan")]
    Vxlan,
    /// Unchanged, routed by the nodes' own addresses; all nodes must be on the same link.
    #[serde(rename = "host-gw")]
    HostGateway,
    /// In encrypted UDP packets, which also pass a NAT.
    #[serde(rename = "wireguard-native")]
    WireGuard,
}

impl Backend {
    pub const ALL: [Self; 3] = [Self::Vxlan, Self::HostGateway, Self::WireGuard];

    /// The name in flags and annotations.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Vxlan => "vxlan",
            Self::HostGateway => "host-gw",
            Self::WireGuard => "wireguard-native",
        }
    }

    /// The bytes that the backend adds to each packet of a family.
    pub fn overhead(self, family: Family) -> u32 {
        match (self, family) {
            (Self::Vxlan, Family::V4) => VXLAN_OVERHEAD,
            (Self::Vxlan, Family::V6) => VXLAN_OVERHEAD_V6,
            (Self::HostGateway, _) => 0,
            (Self::WireGuard, _) => WIREGUARD_OVERHEAD,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown backend {0:?}: use vxlan, host-gw or wireguard-native")]
pub struct UnknownBackend(String);

impl FromStr for Backend {
    type Err = UnknownBackend;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|backend| backend.as_str() == text).ok_or_else(|| UnknownBackend(text.to_owned()))
    }
}

/// The addresses and links that this node uses towards other nodes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Uplink {
    /// The links with these addresses, which are the node's own.
    Addresses(PerFamily<IpAddr>),
    /// The link with this name, and its first address of each family.
    Interface(String),
}

/// The settings of the loop.
#[derive(Clone)]
pub struct Config {
    /// Lists and watches all Nodes.
    pub informers: Informers,
    /// Writes the annotations of this node.
    pub client: Client,
    pub recorder: Recorder,
    pub node_name: String,
    /// The cluster's backend at the start of the process.
    pub backend: Backend,
    /// Whether an agent's own settings name that backend, so that it would not start with another.
    pub is_backend_fixed: bool,
    /// An agent's own `--pod-mtu`.
    pub own_mtu: Option<u32>,
    pub uplink: Uplink,
    pub external_ips: Vec<IpAddr>,
    pub wireguard_port: u16,
    pub cluster_cidr: PerFamily<IpNet>,
    /// The bridge of the node's pods.
    pub bridge: &'static str,
    /// It has the node's key and its saved state.
    pub agent_dir: PathBuf,
    /// The caller sets the first value, see [`saved_transport`], and the loop all later ones.
    pub transport: watch::Sender<Transport>,
    /// The reason why a device, rule or route is not set up. It says nothing about the network between nodes.
    pub fault: watch::Sender<Option<String>>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Netlink(#[from] netlink::Error),
    #[error("no interface of this machine has the address {0}; is --node-ip right?")]
    NoInterface(IpAddr),
    #[error("interface {0} has no {1} address; is --flannel-iface right?")]
    NoAddress(String, Family),
    #[error(
        "this node has no {0} address, so its {0} pods cannot reach those of other nodes; add an address to the machine, \
         and give it in --node-ip if that flag is set"
    )]
    NoFamily(Family),
    #[error("the MTU of {link} is {mtu}; IPv6 pods need at least {needed}")]
    SmallMtu { link: String, mtu: u32, needed: u32 },
    #[error(
        "this kernel has no VXLAN: load its module (modprobe vxlan; on a Raspberry Pi, Ubuntu before 24.04 has it in \
         linux-modules-extra-raspi), or set --flannel-backend=host-gw"
    )]
    NoVxlan,
    #[error("this kernel has no WireGuard: install and load its module (modprobe wireguard)")]
    NoWireGuard,
    #[error("cannot configure the WireGuard device {DEVICE_WIREGUARD}: {0}")]
    WireGuard(std::io::Error),
    #[error("WireGuard cannot listen on UDP {port}: {cause}; give this machine another --wireguard-port")]
    Port { port: u16, cause: std::io::Error },
    #[error("cannot read or write the WireGuard key {}: {cause}", file.display())]
    Key { file: PathBuf, cause: std::io::Error },
    #[error(transparent)]
    Filter(#[from] nft::Error),
    #[error("another VXLAN device uses network {VNI} and port {PORT}: remove it (ip -d link show type vxlan)")]
    DeviceTaken,
    #[error("writing this node's annotations failed: {0}")]
    Announce(#[from] kube::Error),
    #[error("no server answered the write of this node's annotations")]
    NoAnswer,
    #[error("{} of {tried} changes failed, the first: {first}", failed)]
    Incomplete { failed: usize, tried: usize, first: netlink::Error },
    #[error("the kernel stopped sending events")]
    Events,
}

/// Keeps the routes to all nodes' pods up to date until `shutdown`.
pub fn run(config: Config, shutdown: Shutdown) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(sync::run(config, shutdown))
}

fn vxlan_device(family: Family) -> &'static str {
    if family == Family::V4 { DEVICE } else { DEVICE_V6 }
}

/// The devices by which the packets of other nodes' pods arrive. Returns `None` if they may arrive on any link.
pub fn tunnels(transport: Transport) -> Option<Vec<&'static str>> {
    (!transport.accepts(Backend::HostGateway)).then(|| vec![DEVICE, DEVICE_V6, DEVICE_WIREGUARD])
}

/// What the node used when it last ran.
pub fn saved_transport(agent_dir: &Path) -> Option<Transport> {
    saved::SavedOverlay::read(agent_dir).map(|saved| saved.transport)
}

/// Removes the devices and rules of an earlier run, which would disturb another CNI plugin.
pub fn remove(agent_dir: PathBuf, cluster: PerFamily<IpNet>) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        if saved_transport(&agent_dir).is_none() {
            return Ok(());
        }

        let mut machine = machine::MachineNetwork::open(Default::default())?;
        machine.kernel.close_vxlan().await?;
        machine.tunnel.close(&machine.kernel.netlink).await?;
        machine.seal(&cluster, false).await?;
        for family in cluster.families() {
            nft::remove(&filter::table(family)).await;
        }

        // If the file stays, the next start repeats this.
        let _ = std::fs::remove_file(saved::SavedOverlay::file(&agent_dir));
        Ok(())
    })
}

/// The link towards other nodes, with its address of this family. `None` on a machine whose only address is loopback: it
/// cannot reach other nodes.
pub async fn find_uplink(netlink: &Netlink, uplink: &Uplink, family: Family) -> Result<Option<(Link, IpAddr)>, Error> {
    let (link, address) = match uplink {
        Uplink::Addresses(addresses) if addresses.iter().all(IpAddr::is_loopback) => return Ok(None),
        Uplink::Addresses(addresses) => {
            let address = *addresses.get(family).ok_or(Error::NoFamily(family))?;
            (netlink.link_of(address).await?.ok_or(Error::NoInterface(address))?, address)
        }
        Uplink::Interface(name) => {
            let link = netlink.require(name).await?;
            let addresses = netlink.addresses(link.index).await?;
            let first = addresses.into_iter().find(|address| family.includes(*address));
            (link, first.ok_or_else(|| Error::NoAddress(name.clone(), family))?)
        }
    };
    Ok((!address.is_loopback()).then_some((link, address)))
}

/// The largest packet that pods with addresses of these families may send to other nodes. `None` on a machine whose only
/// address is loopback, where the kernel's default is fine. Fails if no uplink is known.
pub async fn pod_mtu(
    uplink: &Uplink,
    transport: Transport,
    families: impl Iterator<Item = Family>,
) -> Result<Option<u32>, Error> {
    let mut limits = Vec::new();
    let mut failure = None;
    for family in families {
        match async { find_uplink(&Netlink::open()?, uplink, family).await }.await {
            Ok(found) => limits.extend(found.map(|(link, _)| transport.pod_mtu(link.mtu, family))),
            Err(error) => failure = Some(error),
        }
    }
    failure.filter(|_| limits.is_empty()).map_or(Ok(limits.into_iter().chain(transport.mtu).min()), Err)
}

/// The MTU of pods on links of the usual size.
pub fn usual_pod_mtu(transport: Transport, families: impl Iterator<Item = Family>) -> Option<u32> {
    families.map(|family| transport.pod_mtu(ETHERNET_MTU, family)).min()
}
