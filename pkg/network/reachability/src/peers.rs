//! The result of the checks, as the loops of a node share it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::watch;

/// How well a node reaches a machine. A smaller one is better.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Quality {
    #[default]
    Good,
    Lossy,
    Unreachable,
}

#[derive(Debug, Default, Eq, PartialEq)]
struct Machines {
    names: BTreeSet<String>,
    addresses: BTreeSet<IpAddr>,
}

impl Machines {
    fn new(names: impl IntoIterator<Item = String>, addresses: impl IntoIterator<Item = IpAddr>) -> Arc<Self> {
        Arc::new(Self { names: names.into_iter().collect(), addresses: addresses.into_iter().collect() })
    }

    fn includes(&self, node_name: &str, address: IpAddr) -> bool {
        if node_name.is_empty() { self.addresses.contains(&address) } else { self.names.contains(node_name) }
    }
}

/// The machines that this node cannot reach at one moment, or only with losses. Cheap to clone.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Unreachable {
    silent: Arc<Machines>,
    lossy: Arc<Machines>,
}

impl Unreachable {
    pub fn new(names: impl IntoIterator<Item = String>, addresses: impl IntoIterator<Item = IpAddr>) -> Self {
        Self { silent: Machines::new(names, addresses), lossy: Arc::default() }
    }

    /// Sets the machines that answer, but lose packets.
    #[must_use]
    pub fn with_lossy(
        self,
        names: impl IntoIterator<Item = String>,
        addresses: impl IntoIterator<Item = IpAddr>,
    ) -> Self {
        Self { lossy: Machines::new(names, addresses), ..self }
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
    pub fn quality(&self, node_name: &str, address: IpAddr) -> Quality {
        if self.silent.includes(node_name, address) {
            Quality::Unreachable
        } else if self.lossy.includes(node_name, address) {
            Quality::Lossy
        } else {
            Quality::Good
        }
    }
}

/// A handle to the newest result. Clones share it. Without checks, all machines count as reachable.
#[derive(Clone, Debug, Default)]
pub struct Peers(watch::Sender<Unreachable>);

impl Peers {
    pub fn unreachable(&self) -> Unreachable {
        self.0.borrow().clone()
    }

    /// The receiver works as long as a clone of this handle exists.
    pub fn subscribe(&self) -> watch::Receiver<Unreachable> {
        self.0.subscribe()
    }

    /// Wakes the subscribers if the result is new.
    pub fn set(&self, unreachable: Unreachable) {
        self.0.send_if_modified(|current| std::mem::replace(current, unreachable) != *current);
    }
}
