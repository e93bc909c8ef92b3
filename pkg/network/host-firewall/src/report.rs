//! The published ports that the machine's firewalls close.

use std::collections::BTreeSet;

use cni::firewall::{Firewalls, Port, PortAccess};
use failover::node_faults::REMEDY_MARK;

/// The status names so many ports with their commands.
const NAMED_MAX: usize = 8;

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ClosedPort {
    /// Such as `Service default/web`.
    pub owner: String,
    pub port: Port,
    /// The command that opens it.
    pub command: String,
}

/// `firewalls` has those of each family.
pub fn closed_among(firewalls: &[Firewalls], owner: &str, published: &[Port]) -> Vec<ClosedPort> {
    let mut closed = Vec::new();
    for port in published {
        let accesses = BTreeSet::from_iter(firewalls.iter().map(|of_family| of_family.access_to_published(*port)));
        for access in accesses {
            if let PortAccess::Closed(command) = access {
                closed.push(ClosedPort { owner: owner.to_owned(), port: *port, command });
            }
        }
    }
    closed
}

/// The cause for the status, or `None` if no port is closed.
pub(crate) fn describe<'a>(mut closed: impl Iterator<Item = &'a ClosedPort>) -> Option<String> {
    let named = Vec::from_iter(closed.by_ref().take(NAMED_MAX));
    named.first()?;
    let mut ports = Vec::from_iter(named.iter().map(|one| format!("{} of {}", one.port, one.owner)));
    ports.dedup();
    let more = if closed.next().is_some() { " and more" } else { "" };
    let commands = Vec::from_iter(named.iter().map(|one| one.command.as_str())).join(" && ");
    Some(format!(
        "its firewall closes {}{more} for outside clients.{REMEDY_MARK}Run `{commands}` on that machine, and keep \
         that in the firewall's configuration. A rule for only some clients counts too.",
        ports.join(", ")
    ))
}
