//! Lives with the machine's firewalls: they let through what pods need, and decide about everything else.
//!
//! An `accept` in our own table cannot override a `drop` in another one, so the exception for pods must go into the firewall
//! itself. That is done for iptables and firewalld. Other tables of nftables belong to the administrator, who gets the commands.
//! [`table`] applies the firewalls' rules to the ports that pods publish.

mod firewalld;
mod hook;
mod inbound;
mod iptables;
mod iptables_input;
mod nftables;
mod nftables_input;
mod rules;
mod table;

use std::collections::BTreeSet;
use std::path::Path;
use std::{fmt, io};

use families::{Family, HasFamily as _, PerFamily};
use ipnet::IpNet;
use nft::Protocol;

pub use self::inbound::PortAccess;
use self::inbound::{Clients, NewConnection};
use self::iptables::IptablesFilter;
pub use self::iptables::is_legacy_in_use;
use self::rules::InputFilter;
use self::table::FirewallTable;
pub use self::table::name as table_name;
use crate::Error;

/// The file in the data directory that records the ranges added to firewalld, one per line.
const NOTE: &str = "firewalld";

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Port {
    pub protocol: Protocol,
    pub number: u16,
}

impl Port {
    pub const fn tcp(number: u16) -> Self {
        Self { protocol: Protocol::Tcp, number }
    }

    pub const fn udp(number: u16) -> Self {
        Self { protocol: Protocol::Udp, number }
    }
}

impl fmt::Display for Port {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.protocol.as_str().to_uppercase(), self.number)
    }
}

/// What the machine's firewalls do with new connections of one family.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Firewalls {
    pods: IpNet,
    services: Option<IpNet>,
    /// The filters as the kernel applies them to programs of the machine, and as Coracle applies them to pods.
    for_programs: Vec<InputFilter>,
    for_pods: Vec<InputFilter>,
}

impl Firewalls {
    /// Those of each family. `pods` and `services` are the cluster's ranges, and `data_dir` is that of the plugin. Blocks.
    ///
    /// Fails if a part of them cannot be read, because a copy of the rest would open what that part closes.
    pub fn read(
        pods: &PerFamily<IpNet>,
        services: Option<&PerFamily<IpNet>>,
        data_dir: &Path,
    ) -> io::Result<Vec<Self>> {
        let services_of = |pods: &IpNet| services?.get(pods.family()).copied();
        pods.iter().map(|pods| Self::of_family(*pods, services_of(pods), data_dir)).collect()
    }

    fn of_family(pods: IpNet, services: Option<IpNet>, data_dir: &Path) -> io::Result<Self> {
        let mut for_programs = input_filters(pods.family())?;
        for filter in &mut for_programs {
            firewalld::leave_out_own_rules(filter, pods, &data_dir.join(NOTE))?;
        }
        let after_routing = for_programs.iter().filter(|filter| !filter.is_before_routing);
        let for_pods = after_routing.filter_map(InputFilter::for_pods).collect();
        Ok(Self { pods, services, for_programs, for_pods })
    }

    pub fn family(&self) -> Family {
        self.pods.family()
    }

    pub fn close_nothing(&self) -> bool {
        self.for_programs.is_empty()
    }

    /// The access of outside clients to a node port, a load balancer or a host port.
    pub fn access_to_published(&self, port: Port) -> PortAccess {
        let inner = Vec::from_iter([self.pods].into_iter().chain(self.services));
        NewConnection { port, clients: Clients::Outside(&inner) }.through(&self.for_pods)
    }

    /// The access of pods to a port of the machine that Coracle does not open for them.
    pub fn access_of_pods(&self, port: Port) -> PortAccess {
        NewConnection { port, clients: Clients::Pods(self.pods) }.through(&self.for_programs)
    }

    /// Recreates our table. `ports` are those of the machine that pods may use. Blocks.
    pub fn enforce(&self, bridge: &str, ports: &BTreeSet<Port>) -> Result<(), Error> {
        let table = FirewallTable { bridge, pods: self.pods, services: self.services, filters: &self.for_pods, ports };
        crate::nft::apply(&table.script())
    }
}

/// The access of outside clients to TCP ports of programs on the machine. No client has an address in the `inner` ranges.
pub fn port_access(ports: &[u16], family: Family, inner: &[IpNet]) -> io::Result<Vec<PortAccess>> {
    let filters = input_filters(family)?;
    let access =
        |port: &u16| NewConnection { port: Port::tcp(*port), clients: Clients::Outside(inner) }.through(&filters);
    Ok(ports.iter().map(access).collect())
}

fn input_filters(family: Family) -> io::Result<Vec<InputFilter>> {
    let mut tables = nftables::foreign_tables()?;
    let of_iptables = IptablesFilter::read_all(family, &tables)?;
    let ip = nft::prefix(family);
    tables.retain(|table| table.split_once(' ').is_some_and(|(kind, _)| [ip, "inet"].contains(&kind)));
    if of_iptables.iter().any(|filter| !filter.is_legacy) {
        tables.retain(|table| *table != format!("{ip} filter"));
    }
    Ok(of_iptables.iter().filter_map(iptables_input::read).chain(nftables_input::read(&tables, family)?).collect())
}

/// A chain that drops whatever it does not allow, and does not allow pods.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FirewallObstacle {
    /// Such as `iptables-nft chain FORWARD`.
    pub chain: String,
    /// The commands that allow pods.
    pub commands: Vec<String>,
    /// Whether a node runs them itself.
    pub is_opened_by_node: bool,
}

/// The chains of all firewalls but firewalld that block pods.
pub fn obstacles(cluster: &PerFamily<IpNet>, bridge: &str) -> Vec<FirewallObstacle> {
    closed_chains(hook::FOR_NODE, cluster, bridge)
}

/// The same for the network of a development cluster's nodes, whose packets have no marks.
pub fn obstacles_of_network(network: IpNet, bridge: &str) -> Vec<FirewallObstacle> {
    closed_chains(hook::FOR_NETWORK, &network.into(), bridge)
}

fn closed_chains(hooks: hook::Hooks, ranges: &PerFamily<IpNet>, bridge: &str) -> Vec<FirewallObstacle> {
    let tables = nftables::foreign_tables().unwrap_or_default();
    let mut all = Vec::new();
    for range in ranges.iter() {
        let filters = IptablesFilter::read_all(range.family(), &tables).unwrap_or_default();
        all.extend(
            filters.iter().flat_map(|filter| filter.closed_chains(hooks, *range)).map(|chain| FirewallObstacle {
                chain: chain.name,
                commands: chain.commands,
                is_opened_by_node: true,
            }),
        );
        let has_iptables = filters.iter().any(|filter| !filter.is_legacy);
        all.extend(nftables::closed_chains(&tables, hooks, *range, bridge, has_iptables).into_iter().map(|chain| {
            FirewallObstacle {
                chain: format!("nftables chain {}", chain.name),
                commands: chain.commands(*range),
                is_opened_by_node: false,
            }
        }));
    }
    all
}

/// Lets through iptables what pods need. Call it after [`Firewalls::enforce`], which marks those packets. Pods may work even
/// if this fails, so a failure is only logged.
pub fn open_iptables(cluster: &PerFamily<IpNet>) {
    let tables = nftables::foreign_tables().unwrap_or_default();
    for range in cluster.iter() {
        for filter in IptablesFilter::read_all(range.family(), &tables).unwrap_or_default() {
            if filter.open(hook::FOR_NODE, *range) {
                tracing::info!(cluster = %range, program = filter.program, "the host's firewall drops packets by default; allowed pod traffic");
            }
        }
    }
}

/// The same for firewalld. Returns false while that has rules but does not answer, as during its start.
pub fn open_firewalld(cluster: &PerFamily<IpNet>, data_dir: &Path) -> bool {
    firewalld::trust(cluster, &data_dir.join(NOTE))
        || !nftables::foreign_tables().is_ok_and(|tables| tables.iter().any(|table| table == nftables::FIREWALLD))
}

/// The rules of the legacy backend of iptables, to notice their changes. It runs no program unless that backend is in use.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct LegacyRules(Vec<IptablesFilter>);

impl LegacyRules {
    pub fn read(cluster: &PerFamily<IpNet>) -> Self {
        Self(cluster.families().flat_map(|family| IptablesFilter::read_all(family, &[]).unwrap_or_default()).collect())
    }
}

/// Removes what [`open_iptables`] and [`open_firewalld`] have added.
pub fn forget_pods(data_dir: &Path) -> io::Result<()> {
    let tables = nftables::foreign_tables().unwrap_or_default();
    for family in [Family::V4, Family::V6] {
        for filter in IptablesFilter::read_all(family, &tables).unwrap_or_default() {
            filter.delete_own_rules();
        }
    }
    firewalld::distrust(&data_dir.join(NOTE))
}
