//! The network between the pods of different nodes: each node's pod range is routed to that node, in VXLAN packets or
//! directly.
//!
//! Every node announces in its Node object how to reach it, with flannel's annotations, so that flannel's tools and
//! mixed clusters understand it. Pods reach each other over the network of the same family: IPv4 pods by the nodes' IPv4
//! addresses, IPv6 pods by their IPv6 addresses, with one VXLAN device for each. A loop follows all Nodes and updates the kernel's tables accordingly. The hardware
//! address of a node's VXLAN device is derived from its pod range: there is no state to keep, and restarts change
//! nothing.
//!
//! It must not know Services, nor how pods get their addresses. Start reading at [`sync`], then [`peer`] (pure: a Node
//! → how to reach it) and [`tables`] (pure: the difference between two states of the kernel's tables).
//!
//! There is no polling: the kernel reports when somebody else changes links or routes. A start that finds everything in
//! place changes nothing, and a shutdown leaves the network as it is. Routes of others are never touched: ours have a
//! protocol number of their own ([`PROTOCOL`]).

mod kernel;
mod metrics;
pub mod peer;
mod sync;
pub mod tables;

use std::net::IpAddr;
use std::str::FromStr;

use client::{Client, Informers, Recorder};
use component_base::Shutdown;
use families::{Family, PerFamily};
use futures::future::BoxFuture;
use netlink::{Link, Netlink};

pub use kernel::KernelRoutes;

/// The names of the VXLAN devices for IPv4 and for IPv6.
pub const DEVICE: &str = "coracle.1";
pub const DEVICE_V6: &str = "coracle-v6.1";
/// The number of the VXLAN network and its UDP port, as flannel's.
pub const VNI: u32 = 1;
pub const PORT: u16 = 8472;
/// The outer headers of a VXLAN packet: Ethernet 14, IPv4 20 or IPv6 40, UDP 8, VXLAN 8.
const VXLAN_OVERHEAD: u32 = 50;
const VXLAN_OVERHEAD_V6: u32 = 70;
/// Links with a smaller MTU have no IPv6.
const IPV6_MTU: u32 = 1280;
/// The usual MTU of links.
const ETHERNET_MTU: u32 = 1500;
/// Marks our routes (`ip route show proto 67`), so that a restart recognises them and leaves all others alone. Neither
/// the kernel nor a known routing daemon uses this number.
pub const PROTOCOL: u8 = 67;

/// The transport of packets between nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Backend {
    /// In UDP packets, which any IP network can carry.
    Vxlan,
    /// Unchanged, routed by the nodes' own addresses; all nodes must be on the same link.
    HostGateway,
}

impl Backend {
    /// The name in flags and annotations.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Vxlan => "vxlan",
            Self::HostGateway => "host-gw",
        }
    }

    /// The bytes that the backend adds to each packet of a family.
    pub fn overhead(self, family: Family) -> u32 {
        match (self, family) {
            (Self::Vxlan, Family::V4) => VXLAN_OVERHEAD,
            (Self::Vxlan, Family::V6) => VXLAN_OVERHEAD_V6,
            (Self::HostGateway, _) => 0,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown backend {0:?}: use vxlan or host-gw")]
pub struct UnknownBackend(String);

impl FromStr for Backend {
    type Err = UnknownBackend;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        [Self::Vxlan, Self::HostGateway]
            .into_iter()
            .find(|backend| backend.as_str() == text)
            .ok_or_else(|| UnknownBackend(text.to_owned()))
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
    pub backend: Backend,
    pub uplink: Uplink,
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
    #[error("the MTU of {link} is {mtu}; IPv6 pods need at least {}", IPV6_MTU + VXLAN_OVERHEAD_V6)]
    SmallMtu { link: String, mtu: u32 },
    #[error(
        "this kernel has no VXLAN: load its module (modprobe vxlan; on a Raspberry Pi, Ubuntu before 24.04 has it in \
         linux-modules-extra-raspi), or set --flannel-backend=host-gw"
    )]
    NoVxlan,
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
    backend: Backend,
    families: impl Iterator<Item = Family>,
) -> Result<Option<u32>, Error> {
    let mut limits = Vec::new();
    let mut failure = None;
    for family in families {
        match async { find_uplink(&Netlink::open()?, uplink, family).await }.await {
            Ok(found) => limits.extend(found.map(|(link, _)| link.mtu.saturating_sub(backend.overhead(family)))),
            Err(error) => failure = Some(error),
        }
    }
    failure.filter(|_| limits.is_empty()).map_or(Ok(limits.into_iter().min()), Err)
}

/// The MTU of pods on links of the usual size.
pub fn usual_pod_mtu(backend: Backend, families: impl Iterator<Item = Family>) -> Option<u32> {
    families.map(|family| ETHERNET_MTU - backend.overhead(family)).min()
}
