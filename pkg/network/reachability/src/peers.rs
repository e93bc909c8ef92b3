//! The result of the checks, as the loops of a node share it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::watch;

/// How well a node reaches a machine. A smaller one is better.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum LinkQuality {
    #[default]
    Good,
    Lossy,
    Unreachable,
}

#[derive(Debug, Default, Eq, PartialEq)]
struct MachineSet {
    names: BTreeSet<String>,
    addresses: BTreeSet<IpAddr>,
}

impl MachineSet {
    fn new(names: impl IntoIterator<Item = String>, addresses: impl IntoIterator<Item = IpAddr>) -> Arc<Self> {
        Arc::new(Self { names: names.into_iter().collect(), addresses: addresses.into_iter().collect() })
    }

    fn includes(&self, node_name: &str, address: IpAddr) -> bool {
        if node_name.is_empty() { self.addresses.contains(&address) } else { self.names.contains(node_name) }
    }
}

/// The machines that this node cannot reach at one moment, or only with losses. Cheap to clone.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct UnreachablePeers {
    silent: Arc<MachineSet>,
    lossy: Arc<MachineSet>,
}

impl UnreachablePeers {
    pub fn new(names: impl IntoIterator<Item = String>, addresses: impl IntoIterator<Item = IpAddr>) -> Self {
        Self { silent: MachineSet::new(names, addresses), lossy: Arc::default() }
    }

    /// Sets the machines that answer, but lose packets.
    #[must_use]
    pub fn with_lossy(
        self,
        names: impl IntoIterator<Item = String>,
        addresses: impl IntoIterator<Item = IpAddr>,
    ) -> Self {
        Self { lossy: MachineSet::new(names, addresses), ..self }
    }

    /// Whether all machines are reached well.
    pub fn is_empty(&self) -> bool {
        [&self.silent, &self.lossy].iter().all(|machines| machines.names.is_empty() && machines.addresses.is_empty())
    }

    /// Whether a node cannot be reached at all.
    pub fn has_node(&self, name: &str) -> bool {
        self.silent.names.contains(name)
    }

    /// How well an endpoint's machine is reached. Some endpoints name no node, such as those of the API servers.
    pub fn quality(&self, node_name: &str, address: IpAddr) -> LinkQuality {
        if self.silent.includes(node_name, address) {
            LinkQuality::Unreachable
        } else if self.lossy.includes(node_name, address) {
            LinkQuality::Lossy
        } else {
            LinkQuality::Good
        }
    }
}

/// A handle to the newest result. Clones share it. Without checks, all machines count as reachable.
#[derive(Clone, Debug, Default)]
pub struct Peers(watch::Sender<UnreachablePeers>);

impl Peers {
    pub fn unreachable(&self) -> UnreachablePeers {
        self.0.borrow().clone()
    }

    /// The receiver works as long as a clone of this handle exists.
    pub fn subscribe(&self) -> watch::Receiver<UnreachablePeers> {
        self.0.subscribe()
    }

    /// Wakes the subscribers if the result is new.
    pub fn set(&self, unreachable: UnreachablePeers) {
        self.0.send_if_modified(|current| std::mem::replace(current, unreachable) != *current);
    }
}
