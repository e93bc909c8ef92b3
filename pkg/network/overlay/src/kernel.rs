//! Reads and changes the kernel's tables.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use families::{Family, HasFamily as _};
use ipnet::IpNet;
use netlink::{Link, Mac, Netlink, Vxlan};

use crate::peer::Peer;
use crate::tables::{ForwardingTables, TableChange};
use crate::{Backend, DEVICE, DEVICE_V6, Error, IPV6_MTU, PORT, PROTOCOL, Transport, VNI, vxlan_device};

/// The network namespace that holds the node's routes.
pub struct KernelRoutes {
    pub netlink: Netlink,
}

/// This node's own endpoint of one family.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LocalEndpoint {
    pub address: IpAddr,
    /// The hardware address of the VXLAN device.
    pub mac: Option<Mac>,
    /// The index of that device.
    pub device: Option<u32>,
}

impl KernelRoutes {
    /// Opens the network namespace of the calling thread.
    pub fn open() -> Result<Self, Error> {
        Ok(Self { netlink: Netlink::open()? })
    }

    /// Sets up this node's own endpoint of VXLAN or host-gw for the pod range `range`.
    pub async fn ensure_end(
        &self,
        backend: Backend,
        &(ref link, address): &(Link, IpAddr),
        range: IpNet,
        mtu_limit: Option<u32>,
    ) -> Result<LocalEndpoint, Error> {
        if backend == Backend::HostGateway {
            return Ok(LocalEndpoint { address, mac: None, device: None });
        }

        let name = vxlan_device(range.family());
        let mtu = checked_mtu(link, backend, mtu_limit, range.family())?;
        // Derived from the range, which no other node has, so that it stays the same across restarts and reboots.
        let mac = Mac::of(range.network());
        let device = Vxlan { name: name.to_owned(), vni: VNI, port: PORT, local: address, mac, mtu };
        let device = self.netlink.ensure_vxlan(&device).await.map_err(|error| match error.code() {
            netlink::Error::NOT_SUPPORTED => Error::NoVxlan,
            netlink::Error::EXISTS => Error::DeviceTaken,
            _ => Error::Netlink(error),
        })?;
        give_own_address(&self.netlink, &device, range).await?;
        Ok(LocalEndpoint { address, mac: Some(mac), device: Some(device.index) })
    }

    pub async fn close_vxlan(&self) -> Result<(), Error> {
        self.netlink.delete(DEVICE).await?;
        Ok(self.netlink.delete(DEVICE_V6).await?)
    }

    /// The desired tables, and the peers that cannot be reached.
    pub async fn wanted(&self, end: &LocalEndpoint, peers: &[Peer]) -> Result<(ForwardingTables, Vec<String>), Error> {
        if let Some(device) = end.device {
            return Ok((ForwardingTables::of_vxlan(peers, device), Vec::new()));
        }
        let mut links = BTreeMap::new();
        for peer in peers {
            if let Some(link) = self.netlink.neighbour_link(peer.address).await? {
                links.insert(peer.address, link);
            }
        }
        Ok(ForwardingTables::of_host_gateway(peers, &links))
    }

    /// The current tables.
    pub async fn present(&self, family: Family, vxlan: Option<u32>) -> Result<ForwardingTables, Error> {
        let routes = self.netlink.routes_of(PROTOCOL, family).await?;
        let mut tables = ForwardingTables::default();
        tables.routes.extend(routes.into_iter().map(|route| (route.range, route)));
        if let Some(device) = vxlan {
            tables.neighbours = self.netlink.neighbours(device, family).await?;
            tables.forwarding = self.netlink.forwarding(device).await?;
        }
        Ok(tables)
    }

    /// Runs all steps, even after one fails: a bad peer must not make the others unreachable.
    pub async fn apply(&self, vxlan: Option<u32>, steps: &[TableChange]) -> Result<(), Error> {
        let mut failed = 0;
        let mut first = None;
        for step in steps {
            if let Err(error) = self.take(vxlan.unwrap_or_default(), step).await {
                failed += 1;
                first.get_or_insert(error);
            }
        }
        match first {
            None => Ok(()),
            Some(first) => Err(Error::Incomplete { failed, tried: steps.len(), first }),
        }
    }

    async fn take(&self, device: u32, step: &TableChange) -> Result<(), netlink::Error> {
        let netlink = &self.netlink;
        match step {
            TableChange::DeleteRoute(route) => netlink.delete_route(route, PROTOCOL).await,
            TableChange::DeleteNeighbour(address) => netlink.delete_neighbour(device, *address).await,
            TableChange::DeleteForwarding(mac) => netlink.delete_forwarding(device, *mac).await,
            TableChange::SetForwarding(mac, machine) => netlink.set_forwarding(device, *mac, *machine).await,
            TableChange::SetNeighbour(address, mac) => netlink.set_neighbour(device, *address, *mac).await,
            TableChange::ReplaceRoute(route) => netlink.replace_route(route, PROTOCOL).await,
            TableChange::AddRoute(route) => netlink.add_route(route, PROTOCOL).await,
        }
    }
}

/// The source address of this node's own packets to pods of other nodes: the first one of its range. In IPv6 that is the
/// anycast address of all routers, so it is the second one, which the node also has as the gateway of its pods.
fn own_address(range: IpNet) -> IpAddr {
    match range.network() {
        IpAddr::V4(first) => IpAddr::V4(first),
        IpAddr::V6(first) => IpAddr::V6(Ipv6Addr::from(u128::from(first) | 1)),
    }
}

pub fn checked_mtu(link: &Link, backend: Backend, limit: Option<u32>, family: Family) -> Result<u32, Error> {
    let needed = IPV6_MTU + backend.overhead(family);
    if family == Family::V6 && link.mtu < needed {
        return Err(Error::SmallMtu { link: link.name.clone(), mtu: link.mtu, needed });
    }
    Ok(Transport::from(backend).limited_to(limit).pod_mtu(link.mtu, family))
}

/// Prepares a tunnel's device for the family of the node's pod range `range`.
pub async fn give_own_address(netlink: &Netlink, device: &Link, range: IpNet) -> Result<(), Error> {
    let name = &device.name;
    let (setting, value) = match range.family() {
        // During a change of the backend, answers may come by the other device. Strict checks would drop them.
        Family::V4 => (format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"), "2"),
        // The machine's default may be 1. If this fails, adding the address fails too, with an error.
        Family::V6 => (format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "0"),
    };
    if std::fs::read_to_string(&setting).is_ok_and(|present| present.trim() != value) {
        let _ = std::fs::write(setting, value);
    }

    Ok(netlink.only_address(device.index, own_address(range).into()).await?)
}
