//! The known pods, namespaces and policies, and the rules that follow from them for this node.
//!
//! A changed pod costs one comparison with each peer selector in use, however many pods there are. Only a policy that
//! needs a new set looks at all pods, and only for that set.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use component_helpers::ingress_classes::AbsentController;
use component_helpers::namespaces::Namespace;
use families::Family;

use crate::broadcasts::IsolatedPods;
use crate::cluster_policy::ClusterPolicy;
use crate::objects::{ClusterObjects, PodEntry};
use crate::policy::Policy;
use crate::stand_ins;
use crate::table::NftTable;
use crate::types::Pod;

#[derive(Debug)]
pub struct EnforcerState {
    node: String,
    announcements: u64,
    objects: ClusterObjects,
    /// One for each address family of the pods.
    tables: Vec<NftTable>,
}

impl EnforcerState {
    /// `dns` has the addresses of the cluster's DNS server, if this node runs it.
    pub fn new(families: &[Family], node: &str, dns: &[SocketAddr]) -> Self {
        let table = |family: &Family| NftTable::new(*family, dns.iter().copied().find(|dns| family.includes(dns.ip())));
        let mut state = Self {
            node: node.to_owned(),
            announcements: 0,
            objects: ClusterObjects::default(),
            tables: families.iter().map(table).collect(),
        };
        if !dns.is_empty() {
            state.set(DNS_UID, |known| known.listed = Some(Arc::new(dns_pod(dns))));
        }
        state
    }

    /// A pod as the API has it, or `None` if it is gone.
    pub fn set_listed(&mut self, uid: &str, pod: Option<Arc<Pod>>) {
        self.set(uid, |known| known.listed = pod);
    }

    /// A pod as this node's kubelet has it, or `None` if it is gone.
    pub fn set_announced(&mut self, uid: &str, pod: Option<Arc<Pod>>) {
        let current = self.objects.pods.get(uid).and_then(|known| known.announced.as_ref());
        // The gate repeats all pods with each change.
        if current.zip(pod.as_ref()).is_some_and(|(old, new)| Arc::ptr_eq(old, new)) {
            return;
        }
        self.announcements += 1;
        let order = self.announcements;
        self.set(uid, |known| {
            known.order = order;
            known.announced = pod;
        });
    }

    fn set(&mut self, uid: &str, change: impl FnOnce(&mut PodEntry)) {
        let mut known = self.objects.pods.remove(uid).unwrap_or_default();
        let before = known.addresses();
        for address in &before {
            if let Some(uids) = self.objects.by_address.get_mut(address) {
                uids.remove(uid);
                if uids.is_empty() {
                    self.objects.by_address.remove(address);
                }
            }
        }
        self.mark_changed(before);
        let was_local = self.objects.local.remove(uid);
        change(&mut known);
        let Some(pod) = known.pod() else {
            if was_local {
                self.mark_policies();
            }
            return;
        };
        let is_local = known.announced.is_some() || pod.spec.node_name == self.node;
        let now = known.addresses();
        for address in &now {
            self.objects.by_address.entry(*address).or_default().insert(uid.to_owned());
        }
        self.mark_changed(now);
        if is_local {
            self.objects.local.insert(uid.to_owned());
        }
        if is_local || was_local {
            self.mark_policies();
        }
        self.objects.pods.insert(uid.to_owned(), known);
    }

    /// The memberships of these addresses may have changed.
    fn mark_changed(&mut self, addresses: impl IntoIterator<Item = IpAddr>) {
        for address in addresses {
            let of_family = self.tables.iter_mut().filter(|table| table.family.includes(address));
            of_family.for_each(|table| _ = table.changed.insert(address));
        }
    }

    /// The policies, or the pods that they may select, have changed.
    fn mark_policies(&mut self) {
        self.tables.iter_mut().for_each(|table| table.must_compile = true);
    }

    pub fn set_namespace(&mut self, name: &str, namespace: Option<Arc<Namespace>>) {
        let labels = [self.objects.labels_of(name), namespace.as_ref().map(|namespace| &namespace.metadata.labels)];
        let (is_same, moves_pods) = (labels[0] == labels[1], self.tables.iter().any(|table| table.tells_apart(labels)));
        match namespace {
            Some(namespace) => self.objects.namespaces.insert(name.to_owned(), namespace),
            None => self.objects.namespaces.remove(name),
        };
        if is_same {
            return;
        }
        let controllers = &self.objects.absent_controllers;
        if moves_pods || controllers.iter().any(|controller| stand_ins::namespace_of(*controller) == name) {
            let is_inside =
                |known: &&PodEntry| known.pod().is_some_and(|pod| pod.metadata.namespace == name || pod.is_gateway());
            let pods = self.objects.pods.values().filter(is_inside);
            self.mark_changed(pods.flat_map(PodEntry::addresses).collect::<Vec<_>>());
        }
        // They select pods by the labels of namespaces.
        if !self.objects.cluster_policies.is_empty() {
            self.mark_policies();
        }
    }

    pub fn set_absent_controllers(&mut self, controllers: Vec<AbsentController>) {
        self.objects.absent_controllers = controllers;
        let gateways = self.objects.pods.values().filter(|known| known.pod().is_some_and(|pod| pod.is_gateway()));
        self.mark_changed(gateways.flat_map(PodEntry::addresses).collect::<Vec<_>>());
    }

    pub fn absent_controllers(&self) -> &[AbsentController] {
        &self.objects.absent_controllers
    }

    /// Replaces all ClusterNetworkPolicies.
    pub fn set_cluster_policies(&mut self, mut policies: Vec<ClusterPolicy>) {
        if policies.is_empty() && self.objects.cluster_policies.is_empty() {
            return;
        }
        policies.sort_by(|a, b| (a.tier, a.priority, &a.name).cmp(&(b.tier, b.priority, &b.name)));
        self.objects.cluster_policies = policies;
        self.mark_policies();
    }

    pub fn set_policy(&mut self, namespace: &str, name: &str, policy: Option<Policy>) {
        let key = (namespace.to_owned(), name.to_owned());
        match policy {
            Some(policy) => self.objects.policies.insert(key, policy),
            None => self.objects.policies.remove(&key),
        };
        self.mark_policies();
    }

    pub fn clear_policies(&mut self) {
        self.objects.policies.clear();
        self.mark_policies();
    }

    /// The UIDs of the pods that are in a set or on this node.
    pub fn peers(&self) -> BTreeSet<&str> {
        let addresses = self.tables.iter().flat_map(NftTable::peers);
        let in_sets = addresses.filter_map(|address| self.objects.by_address.get(address)).flatten();
        in_sets.chain(&self.objects.local).map(String::as_str).collect()
    }

    /// Whether each pod of this node that may need an address has one.
    pub fn has_local_addresses(&self) -> bool {
        let needs_none = |pod: &Arc<Pod>| pod.spec.host_network || pod.has_ended();
        let mut local = self.objects.local.iter().filter_map(|uid| self.objects.pods.get(uid));
        local.all(|known| known.pod().is_none_or(needs_none) || !known.addresses().is_empty())
    }

    /// Whether this version of a pod can change which policies select an address of this node.
    pub fn is_local_news(&self, pod: &Pod) -> bool {
        let listed = self.objects.pods.get(&pod.metadata.uid).and_then(|known| known.listed.as_ref());
        let is_alike =
            |old: &Arc<Pod>| old.metadata.labels == pod.metadata.labels && old.addresses().eq(pod.addresses());
        pod.spec.node_name == self.node && pod.addresses().next().is_some() && !listed.is_some_and(is_alike)
    }

    pub fn has_policies(&self) -> bool {
        !self.objects.policies.is_empty() || !self.objects.cluster_policies.is_empty()
    }

    /// The pods that the last script has isolated, by their addresses of the first family.
    pub fn isolated(&self) -> Option<&IsolatedPods> {
        self.tables.first().map(NftTable::isolated)
    }

    /// Forgets the state of the kernel, so that the next script recreates the tables.
    pub fn forget_applied(&mut self) {
        self.tables.iter_mut().for_each(|table| table.is_applied = false);
    }

    /// Returns the script with all changes since the last call, or `None` if there are none.
    pub fn take_script(&mut self) -> Option<String> {
        let objects = &self.objects;
        let script: String = self.tables.iter_mut().filter_map(|table| table.take_script(objects)).collect();
        (!script.is_empty()).then_some(script)
    }
}

const DNS_UID: &str = "coracle-dns";

/// Policies that allow DNS name the pods of kube-dns. Here each node runs the server, so a made-up pod represents it.
fn dns_pod(addresses: &[SocketAddr]) -> Pod {
    let port = |name: &str, protocol: &str| crate::types::ContainerPort {
        name: name.to_owned(),
        protocol: protocol.to_owned(),
        container_port: 53,
    };
    let mut pod = Pod::default();
    pod.metadata.namespace = "kube-system".to_owned();
    pod.metadata.labels.insert("k8s-app".to_owned(), "kube-dns".to_owned());
    pod.spec.containers.push(crate::types::Container { ports: vec![port("dns", "UDP"), port("dns-tcp", "TCP")] });
    pod.status.pod_ips.extend(addresses.iter().map(|address| crate::types::PodIp { ip: address.ip() }));
    pod
}
