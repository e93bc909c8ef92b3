//! One pass over this machine: it closes unused backends, and sets the filter, the devices and the routes, in this order.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use families::{Family, HasFamily as _};
use ipnet::IpNet;
use netlink::Link;

use crate::filter::{self, PacketFilter};
use crate::kernel::{KernelRoutes, LocalEndpoint, checked_mtu};
use crate::peer::{self, Node};
use crate::tables::ForwardingTables;
use crate::transport::Transport;
use crate::wireguard::peers::{self, WireGuardPeer};
use crate::wireguard::tunnel::{OpenTunnel, WireGuardTunnel};
use crate::{Backend, Config, Error, PROTOCOL, find_uplink, metrics, vxlan_device};

/// The input and the results of a pass. It goes on after an error, with what does not depend on the failed step.
pub struct SyncPass<'a> {
    config: &'a Config,
    transport: Transport,
    own: &'a Node,
    nodes: &'a [Arc<Node>],
    pub uplinks: Vec<(Link, IpAddr)>,
    /// The endpoints of VXLAN and host-gw.
    pub ends: Vec<LocalEndpoint>,
    pub tunnel: Option<OpenTunnel>,
    pub tunnel_peers: Vec<WireGuardPeer>,
    pub sends_by_previous: bool,
    /// The reasons why some pods of other nodes have no route.
    pub problems: Vec<String>,
    pub first_error: Option<Error>,
}

impl<'a> SyncPass<'a> {
    pub fn new(config: &'a Config, transport: Transport, own: &'a Node, nodes: &'a [Arc<Node>]) -> Self {
        Self {
            config,
            transport: transport.limited_to(config.own_mtu),
            own,
            nodes,
            uplinks: Vec::new(),
            ends: Vec::new(),
            tunnel: None,
            tunnel_peers: Vec::new(),
            sends_by_previous: false,
            problems: Vec::new(),
            first_error: None,
        }
    }

    fn note<T>(&mut self, outcome: Result<T, Error>) -> Option<T> {
        match outcome {
            Ok(value) => return Some(value),
            Err(error) => self.first_error.get_or_insert(error),
        };
        None
    }

    fn uplink(&self, family: Family) -> Option<&(Link, IpAddr)> {
        self.uplinks.iter().find(|(_, address)| family.includes(*address))
    }

    /// The MTU that suits all families of this node's pods.
    pub fn mtu_with(&self, backend: Backend) -> Result<u32, Error> {
        let mut mtu = u32::MAX;
        for (link, _) in &self.uplinks {
            for range in self.own.ranges() {
                mtu = mtu.min(checked_mtu(link, backend, self.transport.mtu, range.family())?);
            }
        }
        Ok(mtu)
    }

    fn filter(&self, range: IpNet) -> PacketFilter {
        let family = range.family();
        let mut filter = PacketFilter::new(family);
        let others = self.nodes.iter().filter(|node| node.metadata.name != self.own.metadata.name);
        let mut members = Vec::from_iter(others.filter_map(|node| node.announced_address(family)));
        members.sort_by(Ord::cmp);
        members.dedup();
        if self.transport.accepts(Backend::Vxlan) {
            filter.admit_vxlan(self.uplink(family), &members, self.config.bridge);
        }
        if self.transport.accepts(Backend::WireGuard) {
            filter.translate_sources(range);
        }

        if self.transport.is_encrypted() {
            filter.require_encryption(&self.tunnel_ranges(family));
        } else if let Some((uplink, cluster)) = self.uplink(family).zip(self.config.cluster_cidr.get(family)) {
            let device = (!self.transport.accepts(Backend::HostGateway)).then(|| vxlan_device(family));
            filter.admit_nodes(&members, device, *cluster);
            filter.send_as(uplink, *cluster);
        }
        filter
    }

    fn tunnel_ranges(&self, family: Family) -> Vec<IpNet> {
        let all = self.tunnel_peers.iter().flat_map(|peer| &peer.ranges);
        all.copied().filter(|range| range.family() == family).collect()
    }
}

pub struct MachineNetwork {
    pub kernel: KernelRoutes,
    pub tunnel: WireGuardTunnel,
    /// The filters in force, by their tables.
    filters: BTreeMap<String, PacketFilter>,
}

impl MachineNetwork {
    pub fn open(tunnel: WireGuardTunnel) -> Result<Self, Error> {
        Ok(Self { kernel: KernelRoutes::open()?, tunnel, filters: BTreeMap::new() })
    }

    /// While sealed, a packet for a pod without a route fails, instead of leaving by the default route. Unlike the
    /// filter, this outlasts the reload of a firewall.
    pub async fn seal(&self, cluster: &families::PerFamily<IpNet>, is_sealed: bool) -> Result<(), Error> {
        for range in cluster.iter() {
            self.kernel.netlink.set_unreachable(*range, PROTOCOL, is_sealed).await?;
        }
        Ok(())
    }

    pub async fn sync(&mut self, pass: &mut SyncPass<'_>) {
        let has_wireguard = pass.transport.accepts(Backend::WireGuard);
        pass.note(self.seal(&pass.config.cluster_cidr, has_wireguard).await);
        if has_wireguard {
            (pass.tunnel_peers, pass.problems) = peers::peers_of(pass.nodes, pass.own);
        } else {
            pass.note(self.tunnel.close(&self.kernel.netlink).await);
        }
        if !pass.transport.accepts(Backend::Vxlan) {
            pass.note(self.kernel.close_vxlan().await);
        }
        self.find_uplinks(pass).await;

        let mut ranges = Vec::new();
        for range in pass.own.ranges() {
            let is_filtered = pass.note(self.set_filter(range.family(), pass.filter(range)).await).is_some();
            // VXLAN must not open without its filter.
            if pass.transport.is_encrypted() || is_filtered && pass.uplink(range.family()).is_some() {
                ranges.push(range);
            }
        }

        if has_wireguard && !pass.uplinks.is_empty() {
            pass.tunnel = match self.open_tunnel(pass).await {
                // A node that is leaving WireGuard can do without it.
                Err(Error::NoWireGuard) if pass.transport.backend != Backend::WireGuard => None,
                opened => pass.note(opened),
            };
        }
        for range in ranges {
            let routed = self.sync_routes(pass, range).await;
            pass.note(routed);
        }
    }

    async fn find_uplinks(&self, pass: &mut SyncPass<'_>) {
        let mut lacking = Vec::new();
        for range in pass.own.ranges() {
            match find_uplink(&self.kernel.netlink, &pass.config.uplink, range.family()).await {
                Err(error @ (Error::NoFamily(_) | Error::NoAddress(..))) => lacking.push(error),
                outcome => {
                    let uplink = pass.note(outcome).flatten();
                    pass.uplinks.extend(uplink);
                }
            }
        }

        // WireGuard carries both families over either. Otherwise, the pods still have the other family.
        for error in lacking {
            if pass.uplinks.is_empty() {
                pass.first_error.get_or_insert(error);
            } else if !pass.transport.is_encrypted() {
                pass.problems.push(error.to_string());
            }
        }
    }

    async fn set_filter(&mut self, family: Family, filter: PacketFilter) -> Result<(), Error> {
        let table = filter::table(family);
        let is_in_force = match nft::has_rules(&table) {
            Some(false) => filter.is_empty(),
            _ => self.filters.get(&table) == Some(&filter),
        };
        if !is_in_force {
            nft::apply(&filter.script()).await?;
        }
        self.filters.insert(table, filter);
        Ok(())
    }

    /// The first node by name that host-gw could not reach.
    pub async fn node_behind_router<'a>(&self, pass: &SyncPass<'a>) -> Option<&'a str> {
        let family = pass.uplinks.first()?.1.family();
        let announced = |node: &'a Arc<Node>| Some((node.metadata.name.as_str(), node.announced_address(family)?));
        let addresses: BTreeMap<_, _> = pass.nodes.iter().filter_map(announced).collect();
        for (name, address) in addresses {
            if name != pass.own.metadata.name && matches!(self.kernel.netlink.neighbour_link(address).await, Ok(None)) {
                return Some(name);
            }
        }
        None
    }

    /// The tables that must have rules.
    pub fn tables(&self) -> Vec<String> {
        self.filters.iter().filter(|(_, filter)| !filter.is_empty()).map(|(table, _)| table.clone()).collect()
    }

    async fn open_tunnel(&mut self, pass: &SyncPass<'_>) -> Result<OpenTunnel, Error> {
        let mtu = pass.mtu_with(Backend::WireGuard)?;
        let addresses = Vec::from_iter(pass.uplinks.iter().map(|(_, address)| *address));
        self.tunnel.sync(&self.kernel.netlink, pass.config, pass.own, &addresses, mtu, &pass.tunnel_peers).await
    }

    /// Syncs the routes between pods of one family.
    async fn sync_routes(&self, pass: &mut SyncPass<'_>, range: IpNet) -> Result<(), Error> {
        let family = range.family();
        let mut wanted = self.tables_of(pass.transport.backend, pass, range).await?;
        if let Some(previous) = pass.transport.previous {
            let earlier = self.tables_of(previous, pass, range).await;
            let earlier = pass.note(earlier).unwrap_or_default();
            let unconfirmed = match &pass.tunnel {
                Some(tunnel) if previous != Backend::WireGuard => tunnel.unconfirmed.as_slice(),
                _ => &[],
            };
            pass.sends_by_previous |= wanted.fill_from(earlier, unconfirmed);
        }

        let device = pass.ends.iter().filter(|end| family.includes(end.address)).find_map(|end| end.device);
        let steps = self.kernel.present(family, device).await?.steps_to(&wanted);
        if !steps.is_empty() {
            metrics::CHANGES.inc();
            tracing::debug!(?steps, "updating the routes to other nodes");
        }
        self.kernel.apply(device, &steps).await
    }

    async fn tables_of(
        &self,
        backend: Backend,
        pass: &mut SyncPass<'_>,
        range: IpNet,
    ) -> Result<ForwardingTables, Error> {
        let family = range.family();
        if backend == Backend::WireGuard {
            if let Some(tunnel) = &pass.tunnel {
                return Ok(ForwardingTables::of_wireguard(&pass.tunnel_ranges(family), tunnel.link));
            }
            // The device may still work with its earlier configuration. Only its routes have no gateway.
            let mut present = self.kernel.present(family, None).await?;
            present.routes.retain(|_, route| route.gateway.is_none());
            return Ok(present);
        }

        let Some(uplink) = pass.uplink(family) else { return Ok(ForwardingTables::default()) };
        let end = self.kernel.ensure_end(backend, uplink, range, pass.transport.mtu).await?;
        pass.ends.push(end);
        let (peers, of_nodes) = peer::peers_of(pass.nodes, pass.own, end.address, backend);
        let (tables, unreachable) = self.kernel.wanted(&end, &peers).await?;
        pass.problems.extend(of_nodes.into_iter().chain(unreachable));
        Ok(tables)
    }
}
