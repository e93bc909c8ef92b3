//! Closes the ranges of pods and Services to the machines around the cluster.
//!
//! A node forwards packets, so any neighbour could use it as a router. A table drops what is addressed to these ranges,
//! unless it comes from a pod, a node or a routed network, and marks what it lets through. `overlay` marks the packets of
//! other nodes, and [`crate::firewall`] the connections to open ports.
//!
//! The reload of a firewall removes all tables, also while Coracle is stopped. So only marked packets have a route to this
//! node's pods: without the tables, neither strangers nor the peers that a network policy refuses are forwarded to them.

pub(crate) mod confinement;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Once;

use ::nft::ADMITTED_MARK;
use families::{Family, HasFamily as _, PerFamily};
use ipnet::IpNet;
use netlink::rule::Diversion;

use self::confinement::Confinement;
use crate::{Error, nft};

/// Who reaches pods and Services through this node, besides its own pods and programs.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Entrances {
    /// The setting `routed-networks`.
    pub routed_networks: Vec<IpNet>,
    /// The interfaces by which the packets of other nodes' pods arrive. `None` stands for all, as with host-gw.
    pub tunnels: Option<Vec<&'static str>>,
}

pub fn table(family: Family) -> String {
    format!("{} coracle_perimeter", ::nft::prefix(family))
}

/// Recreates the tables.
pub(crate) fn apply(
    bridge: &str,
    cluster_cidr: &PerFamily<IpNet>,
    service_cidr: Option<&PerFamily<IpNet>>,
    entrances: &Entrances,
    confinement: Option<&Confinement>,
) -> Result<(), Error> {
    let of_family = |cluster: &IpNet| {
        let services = service_cidr.and_then(|ranges| ranges.get(cluster.family()));
        let confining = confinement.map_or_default(|confinement| confinement.script(bridge, *cluster));
        script(bridge, *cluster, services.copied(), entrances) + &confining
    };
    nft::apply(&cluster_cidr.iter().map(of_family).collect::<String>())
}

/// The first chain comes before the translation of Services, and the second after it. A machine whose own network overlaps
/// a range stays reachable at its address there.
pub(crate) fn script(bridge: &str, cluster: IpNet, services: Option<IpNet>, entrances: &Entrances) -> String {
    let family = cluster.family();
    let table = table(family);
    let ip = ::nft::prefix(family);
    let ranges = ::nft::set_of([cluster].into_iter().chain(services)).unwrap_or_default();
    let other_pods = match &entrances.tunnels {
        None => format!("{ip} saddr {cluster} goto admit"),
        Some(tunnels) => ::nft::set_of(tunnels.iter().map(|name| format!("\"{name}\"")))
            .map_or_default(|tunnels| format!("iifname {tunnels} {ip} saddr {cluster} goto admit")),
    };
    let routed = ::nft::set_of(entrances.routed_networks.iter().filter(|network| network.family() == family))
        .map_or_default(|networks| format!("{ip} saddr {networks} goto admit"));
    format!(
        r#"add table {table}
delete table {table}
table {table} {{
    chain admit {{
        meta mark set meta mark | {ADMITTED_MARK:#x} accept
    }}
    chain from-inside {{
        iifname {{ "lo", "{bridge}" }} goto admit
        ct state established,related goto admit
        meta mark & {ADMITTED_MARK:#x} != 0 accept
    }}
    chain addressed {{
        type filter hook prerouting priority -140; policy accept;
        {ip} daddr != {ranges} accept
        jump from-inside
        {other_pods}
        {routed}
        fib daddr . iif type != local counter drop
    }}
    chain translated {{
        type filter hook prerouting priority -80; policy accept;
        {ip} daddr != {cluster} accept
        jump from-inside
        fib daddr type != local counter drop
    }}
}}
"#
    )
}

/// Takes the route to this node's pods away from packets without the mark. Call it after [`apply`].
///
/// They go to a gateway that does not exist. A route that refuses them would also fail the kernel's check of the reverse path
/// for every packet that a pod sends.
pub(crate) fn divert_unmarked(pod_cidrs: &PerFamily<IpNet>, bridge: u32) -> Result<(), Error> {
    static LOGGED: Once = Once::new();
    for range in pod_cidrs.iter() {
        let gateway: IpAddr = match range.family() {
            Family::V4 => Ipv4Addr::new(169, 254, 0, 67).into(),
            Family::V6 => Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0x67).into(),
        };
        let diversion = Diversion { range: range.trunc(), mark: ADMITTED_MARK, gateway, link: bridge };
        match netlink::block_on(async |netlink| netlink.divert(diversion).await) {
            Err(error) if error.is_unsupported() => LOGGED.call_once(|| {
                tracing::warn!(
                    "this kernel has no policy routing, so only nftables keeps other machines from the pods"
                );
            }),
            outcome => outcome?,
        }
    }
    Ok(())
}

pub fn is_in_force() -> bool {
    Family::BOTH.into_iter().any(|family| ::nft::has_rules(&table(family)) == Some(true))
}

/// Opens the ranges again, for another plugin or an earlier version, which would not mark its packets.
pub fn remove() -> Result<(), Error> {
    for family in Family::BOTH {
        netlink::block_on(async |netlink| netlink.end_diversion(family).await)?;
        for table in [table(family), crate::firewall::table_name(family)] {
            if ::nft::has_rules(&table) == Some(true) {
                nft::apply(&format!("delete table {table}\n"))?;
            }
        }
    }
    Ok(())
}
