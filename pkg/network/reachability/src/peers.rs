//! The result of the checks, as the loops of a node share it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::watch;

/// The machines that this node cannot reach at one moment. Cheap to clone.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Unreachable {
    names: Arc<BTreeSet<String>>,
    addresses: Arc<BTreeSet<IpAddr>>,
}

impl Unreachable {
    pub fn new(names: impl IntoIterator<Item = String>, addresses: impl IntoIterator<Item = IpAddr>) -> Self {
        Self { names: Arc::new(names.into_iter().collect()), addresses: Arc::new(addresses.into_iter().collect()) }
    }

    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.addresses.is_empty()
    }

    pub fn has_node(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// Whether an endpoint is on such a machine. Some endpoints name no node, such as those of the API servers.
    pub fn includes(&self, node_name: &str, address: IpAddr) -> bool {
        if node_name.is_empty() { self.addresses.contains(&address) } else { self.has_node(node_name) }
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
