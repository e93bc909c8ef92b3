//! The known pods, namespaces and policies.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use component_helpers::ingress_classes::AbsentController;
use component_helpers::namespaces::Namespace;
use families::Family;

use crate::cluster_policy::ClusterPolicy;
use crate::compile::{IsolatedAddress, SetMembers};
use crate::policy::{PeerPods, Policy};
use crate::stand_ins;
use crate::types::{Labels, Pod};

/// A pod, from the API and from this node's kubelet. The kubelet knows the address first.
#[derive(Clone, Debug, Default)]
pub struct PodEntry {
    pub listed: Option<Arc<Pod>>,
    pub announced: Option<Arc<Pod>>,
    /// Increases with each announcement: an address belongs to the pod that got it last.
    pub order: u64,
}

impl PodEntry {
    pub fn pod(&self) -> Option<&Arc<Pod>> {
        self.listed.as_ref().or(self.announced.as_ref())
    }

    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        let announced = self.announced.as_ref().filter(|_| !self.listed.as_ref().is_some_and(|pod| pod.has_ended()));
        let both = self.listed.iter().chain(announced);
        both.flat_map(|pod| pod.addresses()).collect()
    }
}

/// What an address adds to the set with this number. In a set of pods, the port is 0.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct SetElement {
    pub set: u64,
    pub port: u16,
}

#[derive(Debug, Default)]
pub struct ClusterObjects {
    /// By UID.
    pub pods: HashMap<String, PodEntry>,
    pub by_address: HashMap<IpAddr, BTreeSet<String>>,
    /// The UIDs of this node's pods.
    pub local: BTreeSet<String>,
    pub namespaces: HashMap<String, Arc<Namespace>>,
    pub policies: BTreeMap<(String, String), Policy>,
    /// In the order of their precedence.
    pub cluster_policies: Vec<ClusterPolicy>,
    /// The ingress controllers that the gateway stands in for.
    pub absent_controllers: Vec<AbsentController>,
}

impl ClusterObjects {
    pub fn labels_of(&self, namespace: &str) -> Option<&Labels> {
        self.namespaces.get(namespace).map(|namespace| &namespace.metadata.labels)
    }

    /// This node's addresses of one family that policies select.
    pub fn isolated(&self, family: Family) -> Vec<IsolatedAddress<'_>> {
        let mut by_address: BTreeMap<IpAddr, &PodEntry> = BTreeMap::new();
        for known in self.local.iter().filter_map(|uid| self.pods.get(uid)) {
            for address in known.addresses().into_iter().filter(|address| family.includes(*address)) {
                let owner = by_address.entry(address).or_insert(known);
                if known.order > owner.order {
                    *owner = known;
                }
            }
        }
        let mut isolated = Vec::new();
        for (address, known) in by_address {
            let Some(pod) = known.pod() else { continue };
            let namespace = &pod.metadata.namespace;
            let of_namespace = self.policies.range((namespace.clone(), String::new())..);
            let of_namespace = of_namespace.take_while(|((of, _), _)| of == namespace).map(|(_, policy)| policy);
            let selecting: Vec<&Policy> = of_namespace.filter(|p| p.selects(namespace, &pod.metadata.labels)).collect();
            let labels = self.labels_of(namespace);
            let is_subject = |policy: &&ClusterPolicy| policy.subject.matches(namespace, labels, &pod.metadata.labels);
            let cluster_policies: Vec<&ClusterPolicy> = self.cluster_policies.iter().filter(is_subject).collect();
            if !selecting.is_empty() || !cluster_policies.is_empty() {
                isolated.push(IsolatedAddress { address, policies: selecting, cluster_policies });
            }
        }
        isolated
    }

    fn names_absent_controller(&self, peer: &PeerPods) -> bool {
        let labels = |controller| self.labels_of(stand_ins::namespace_of(controller));
        self.absent_controllers.iter().any(|controller| stand_ins::is_named_by(*controller, peer, labels(*controller)))
    }

    /// The elements of an address in sets with these members, in order.
    pub fn elements_of(&self, address: IpAddr, sets: &BTreeMap<u64, SetMembers>) -> Vec<SetElement> {
        let mut elements = Vec::new();
        let uids = self.by_address.get(&address).into_iter().flatten();
        for pod in uids.filter_map(|uid| self.pods.get(uid)?.pod()) {
            let namespace = &pod.metadata.namespace;
            let namespace_labels = self.labels_of(namespace);
            for (&set, members) in sets {
                match members {
                    SetMembers::Pods(peer) => {
                        if peer.matches(namespace, namespace_labels, &pod.metadata.labels)
                            || (pod.is_gateway() && self.names_absent_controller(peer))
                        {
                            elements.push(SetElement { set, port: 0 });
                        }
                    }
                    SetMembers::Ports(protocol, name) => {
                        elements.extend(pod.ports(name, *protocol).map(|port| SetElement { set, port }));
                    }
                }
            }
        }
        elements.sort_unstable();
        elements.dedup();
        elements
    }
}
