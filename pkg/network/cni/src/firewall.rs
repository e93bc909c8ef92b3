//! Opens host firewalls that would block traffic between pods, to the node's DNS or to the outside. An `accept` in our
//! own table cannot override a `drop` in another one, so the exception must go into the firewall itself. That is done for
//! iptables and firewalld. Other tables of nftables belong to the administrator, who gets the commands.

mod firewalld;
mod hook;
mod inbound;
mod iptables;
mod nftables;

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use families::{Family, HasFamily as _, PerFamily};
use ipnet::IpNet;

pub use inbound::{PortAccess, port_access};
pub use iptables::is_legacy_in_use;

/// The file in the data directory that records the ranges added to firewalld, one per line.
const NOTE: &str = "firewalld";
/// The obstacles that the log has named. The lock also keeps two callers from inserting the same rule.
static LOGGED: Mutex<Vec<FirewallObstacle>> = Mutex::new(Vec::new());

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
    let tables = nftables::foreign_tables();
    let mut all = Vec::new();
    for range in cluster.iter() {
        let filters = iptables::IptablesFilter::read_all(range.family(), &tables);
        all.extend(filters.iter().flat_map(|filter| filter.closed_chains(*range)).map(|chain| FirewallObstacle {
            chain: chain.name(),
            commands: chain.commands(),
            is_opened_by_node: true,
        }));
        let has_iptables = filters.iter().any(|filter| !filter.is_legacy);
        all.extend(nftables::closed_chains(&tables, *range, bridge, has_iptables).into_iter().map(|chain| {
            FirewallObstacle {
                chain: format!("nftables chain {}", chain.name),
                commands: chain.commands(*range),
                is_opened_by_node: false,
            }
        }));
    }
    all
}

/// Lets pod traffic through the host's firewalls. Pods may work even if this fails, so a failure is only logged. Returns
/// false while firewalld has rules but does not answer, as during its start.
pub fn accept_pods(cluster: &PerFamily<IpNet>, bridge: &str, data_dir: &Path) -> bool {
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    let tables = nftables::foreign_tables();
    open_iptables(cluster, &tables);
    let left = obstacles(cluster, bridge);
    for FirewallObstacle { chain, commands, .. } in left.iter().filter(|obstacle| !logged.contains(obstacle)) {
        tracing::warn!("the host's firewall drops pod traffic in {chain}; allow it with: {}", commands.join(" && "));
    }
    *logged = left;
    firewalld::trust(cluster, &data_dir.join(NOTE)) || !tables.iter().any(|table| table == nftables::FIREWALLD)
}

/// Removes what [`accept_pods`] has added.
pub fn forget_pods(data_dir: &Path) {
    let tables = nftables::foreign_tables();
    for family in [Family::V4, Family::V6] {
        for filter in iptables::IptablesFilter::read_all(family, &tables) {
            filter.delete_own_rules();
        }
    }
    firewalld::distrust(&data_dir.join(NOTE));
}

/// The part of [`accept_pods`] for the legacy backend of iptables, which is cheap enough to repeat.
pub fn open_legacy_iptables(cluster: &PerFamily<IpNet>) {
    let _alone = LOGGED.lock();
    open_iptables(cluster, &[]);
}

/// `tables` are those of nftables.
fn open_iptables(cluster: &PerFamily<IpNet>, tables: &[String]) {
    for range in cluster.iter() {
        let filters = iptables::IptablesFilter::read_all(range.family(), tables);
        for chain in
            filters.iter().flat_map(|filter| filter.closed_chains(*range)).filter(iptables::DroppingChain::open)
        {
            tracing::info!(cluster = %range, chain = chain.name(), "the host's firewall drops packets by default; allowed pod traffic");
        }
    }
}
