//! Reads and changes the kernel's tables.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use families::{Family, HasFamily as _};
use ipnet::IpNet;
use netlink::{Mac, Netlink, Vxlan};

use crate::peer::Peer;
use crate::tables::{ForwardingTables, TableChange};
use crate::{Backend, DEVICE, DEVICE_V6, Error, IPV6_MTU, PORT, PROTOCOL, Uplink, VNI, find_uplink};

/// The network namespace that holds the node's routes.
pub struct KernelRoutes {
    netlink: Netlink,
    backend: Backend,
}

/// This node's own endpoint of one family.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LocalEndpoint {
    pub address: IpAddr,
    /// The hardware address of the VXLAN device.
    pub mac: Option<Mac>,
    device: Option<u32>,
}

impl KernelRoutes {
    /// Opens the network namespace of the calling thread.
    pub fn open(backend: Backend) -> Result<Self, Error> {
        Ok(Self { netlink: Netlink::open()?, backend })
    }

    /// Sets up this node's own endpoint for the pod range `range`. `None` on a machine whose only address is loopback:
    /// it cannot reach other nodes.
    pub async fn ensure_end(&self, uplink: &Uplink, range: IpNet) -> Result<Option<LocalEndpoint>, Error> {
        let family = range.family();
        let Some((link, address)) = find_uplink(&self.netlink, uplink, family).await? else { return Ok(None) };
        let name = match family {
            Family::V4 => DEVICE,
            Family::V6 => DEVICE_V6,
        };
        if self.backend == Backend::HostGateway {
            self.netlink.delete(name).await?;
            return Ok(Some(LocalEndpoint { address, mac: None, device: None }));
        }
        let mtu = link.mtu.saturating_sub(self.backend.overhead(family));
        if family == Family::V6 && mtu < IPV6_MTU {
            return Err(Error::SmallMtu { link: link.name, mtu: link.mtu });
        }
        // Derived from the range, which no other node has, so that it stays the same across restarts and reboots.
        let mac = Mac::of(range.network());
        let device = Vxlan { name: name.to_owned(), vni: VNI, port: PORT, local: address, mac, mtu };
        let device = self.netlink.ensure_vxlan(&device).await.map_err(|error| match error.code() {
            netlink::Error::NOT_SUPPORTED => Error::NoVxlan,
            netlink::Error::EXISTS => Error::DeviceTaken,
            _ => Error::Netlink(error),
        })?;
        if family == Family::V6 {
            enable_ipv6(name);
        }
        self.netlink.only_address(device.index, own_address(range).into()).await?;
        Ok(Some(LocalEndpoint { address, mac: Some(mac), device: Some(device.index) }))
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
    pub async fn present(&self, end: &LocalEndpoint) -> Result<ForwardingTables, Error> {
        let family = end.address.family();
        let routes = self.netlink.routes_of(PROTOCOL, family).await?;
        let mut tables = ForwardingTables::default();
        tables.routes.extend(routes.into_iter().map(|route| (route.range, route)));
        if let Some(device) = end.device {
            tables.neighbours = self.netlink.neighbours(device, family).await?;
            tables.forwarding = self.netlink.forwarding(device).await?;
        }
        Ok(tables)
    }

    /// Runs all steps, even after one fails: a bad peer must not make the others unreachable.
    pub async fn apply(&self, end: &LocalEndpoint, steps: &[TableChange]) -> Result<(), Error> {
        let mut failed = 0;
        let mut first = None;
        for step in steps {
            if let Err(error) = self.take(end.device.unwrap_or_default(), step).await {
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

/// Undoes `net.ipv6.conf.default.disable_ipv6=1` for a device. If it fails, adding an address fails too, with an error.
fn enable_ipv6(device: &str) {
    let setting = format!("/proc/sys/net/ipv6/conf/{device}/disable_ipv6");
    if std::fs::read_to_string(&setting).is_ok_and(|value| value.trim() == "1") {
        let _ = std::fs::write(setting, "0");
    }
}
