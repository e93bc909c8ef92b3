//! Decides who may ask at the address for other nodes: the cluster's pods and nodes. A node is no open resolver.

use std::net::IpAddr;
use std::sync::OnceLock;

use client::{Index, Informers, Store, WatchScope};
use component_helpers::nodes::Node;
use families::PerFamily;
use ipnet::IpNet;

use crate::types::Pod;

pub struct ClientFilter {
    cluster_cidr: PerFamily<IpNet>,
    nodes: Index<Node>,
    informers: Option<Informers>,
    /// Pods are many, so the node follows them only once an unknown client has asked.
    pods: OnceLock<(Store<Pod>, Index<Pod>)>,
}

impl ClientFilter {
    /// `informers` read the pods, if another network plugin may give them addresses outside of `cluster_cidr`.
    pub fn new(cluster_cidr: PerFamily<IpNet>, nodes: &Store<Node>, informers: Option<Informers>) -> Self {
        let nodes = nodes.index("address", |node: &Node| node.addresses().map(|ip| ip.to_string().into()).collect());
        Self { cluster_cidr, nodes, informers, pods: OnceLock::new() }
    }

    pub fn include(&self, address: IpAddr) -> bool {
        if self.cluster_cidr.iter().any(|range| range.contains(&address)) {
            return true;
        }
        let address = address.to_string();
        let is_known = self.nodes.count(&address) > 0 || self.pods().is_some_and(|pods| pods.count(&address) > 0);
        if !is_known && client::should_log("unknown DNS client") {
            tracing::info!(address, "DNS ignores a client that is no known pod or node of the cluster");
        }
        is_known
    }

    fn pods(&self) -> Option<&Index<Pod>> {
        let informers = self.informers.as_ref()?;
        let (_, index) = self.pods.get_or_init(|| {
            let store = informers.get::<Pod>(WatchScope::all()).store();
            let index = store.index("address", |pod: &Pod| pod.addresses().map(Into::into).collect());
            (store, index)
        });
        Some(index)
    }
}
