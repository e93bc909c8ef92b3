//! The objects that the loop follows: NetworkPolicies always, the others only while they matter.

use std::sync::Arc;

use client::{Cached, Informer, Informers, ListWatchSource, ObjectChange, Subscription, WatchScope};
use component_helpers::crds::CustomResourceDefinition;
use component_helpers::ingress_classes::IngressClass;
use component_helpers::namespaces::Namespace;
use component_helpers::nodes::{CONTROL_PLANE, Node};

use crate::cluster_policy::ClusterNetworkPolicy;
use crate::types::Pod;

/// All objects of a kind, with their changes.
pub struct FollowedInformer<T: Cached> {
    pub informer: Informer<T>,
    pub changes: Subscription<T>,
}

impl<T: Cached> FollowedInformer<T> {
    pub fn new(informers: &Informers) -> Self {
        Self::at(informers, ListWatchSource::of::<T>(&WatchScope::all()))
    }

    fn at(informers: &Informers, source: ListWatchSource) -> Self {
        let informer = informers.get_at::<T>(source);
        Self { changes: informer.subscribe(), informer }
    }
}

/// The possible peers of policies. Nodes follow them only while there are policies.
pub struct PeerWatches {
    pub pods: FollowedInformer<Pod>,
    pub namespaces: FollowedInformer<Namespace>,
    pub servers: FollowedInformer<Node>,
    /// Nothing waits for their list.
    pub classes: FollowedInformer<IngressClass>,
    /// Whether the state has the complete lists.
    pub is_known: bool,
}

pub enum WatchEvent {
    /// The lists of all peers are complete.
    Peers,
    Pod(ObjectChange<Pod>),
    Namespace(ObjectChange<Namespace>),
    Server(ObjectChange<Node>),
    IngressClass,
}

impl PeerWatches {
    pub fn new(informers: &Informers) -> Self {
        let servers = ListWatchSource::of::<Node>(&WatchScope::all().labels(CONTROL_PLANE));
        let servers = FollowedInformer::at(informers, servers);
        Self {
            pods: FollowedInformer::new(informers),
            namespaces: FollowedInformer::new(informers),
            servers,
            classes: FollowedInformer::new(informers),
            is_known: false,
        }
    }

    /// All pods, with those that represent the gateways.
    pub fn all_pods(&self) -> impl Iterator<Item = Arc<Pod>> {
        let gateways = self.servers.informer.store().list().into_iter().map(|node| Arc::new(Pod::of_gateway(&node)));
        self.pods.informer.store().list().into_iter().chain(gateways)
    }

    pub async fn next(peers: &mut Option<Self>) -> WatchEvent {
        let Some(peers) = peers else { return std::future::pending().await };
        let is_known = peers.is_known;
        let synced = async {
            tokio::join!(
                peers.pods.informer.synced(),
                peers.namespaces.informer.synced(),
                peers.servers.informer.synced()
            );
        };
        tokio::select! {
            () = synced, if !is_known => {
                peers.is_known = true;
                WatchEvent::Peers
            }
            Some(change) = peers.pods.changes.next() => WatchEvent::Pod(change),
            Some(change) = peers.namespaces.changes.next() => WatchEvent::Namespace(change),
            Some(change) = peers.servers.changes.next() => WatchEvent::Server(change),
            Some(_) = peers.classes.changes.next() => WatchEvent::IngressClass,
            // The informers have stopped.
            else => std::future::pending().await,
        }
    }
}

const DEFINITION: &str = "clusternetworkpolicies.policy.networking.k8s.io";
/// The versions that this crate can read, the newest first.
const VERSIONS: [&str; 2] = ["v1beta1", "v1alpha2"];

/// The ClusterNetworkPolicies, while the cluster has their definition.
pub struct ClusterPolicies {
    informers: Informers,
    definition: FollowedInformer<CustomResourceDefinition>,
    version: Option<&'static str>,
    policies: Option<FollowedInformer<ClusterNetworkPolicy>>,
    /// Whether the caller has learnt the complete list.
    is_known: bool,
}

impl ClusterPolicies {
    pub fn new(informers: &Informers) -> Self {
        let definition = ListWatchSource::of::<CustomResourceDefinition>(&WatchScope::object("", DEFINITION));
        Self {
            informers: informers.clone(),
            definition: FollowedInformer::at(informers, definition),
            version: None,
            policies: None,
            is_known: false,
        }
    }

    pub fn is_known(&self) -> bool {
        self.is_known
    }

    /// Returns the complete list after each change.
    pub async fn next(&mut self) -> Vec<ClusterNetworkPolicy> {
        loop {
            let Self { definition, policies, is_known, .. } = self;
            let (listed, changes) = match policies {
                Some(policies) => (Some(&policies.informer), Some(&mut policies.changes)),
                None => (None, None),
            };
            let synced = async {
                definition.informer.synced().await;
                if let Some(policies) = listed {
                    policies.synced().await;
                }
            };
            let changed = async {
                match changes {
                    Some(changes) => changes.next().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                // First, because a changed definition changes what a complete list is.
                biased;
                Some(_) = definition.changes.next() => self.follow(),
                () = synced, if !*is_known => {
                    self.is_known = true;
                    return self.list();
                }
                Some(_) = changed => if self.is_known {
                    return self.list();
                },
                // The informers have stopped.
                else => std::future::pending().await,
            }
        }
    }

    /// Follows the version that the definition serves now.
    fn follow(&mut self) {
        let definition = self.definition.informer.store().get("", DEFINITION);
        let version = definition.and_then(|crd| VERSIONS.into_iter().find(|version| crd.serves(version)));
        if version == self.version {
            return;
        }
        self.version = version;
        self.is_known = false;
        self.policies = version.map(|version| {
            let source = ListWatchSource::at(ClusterNetworkPolicy::GROUP, version, ClusterNetworkPolicy::PLURAL, None);
            FollowedInformer::at(&self.informers, source)
        });
    }

    fn list(&self) -> Vec<ClusterNetworkPolicy> {
        let all = self.policies.as_ref().map(|policies| policies.informer.store().list()).unwrap_or_default();
        crate::saved::copies(&all)
    }
}
