//! Follows the objects that use ports of this node.

use client::{Informer, ObjectKey, Subscription, WatchScope};
use component_helpers::services::{EndpointSlice, Service};
use futures::FutureExt as _;

use crate::Config;
use crate::ports::{ObjectPorts, Pod, ThisNode};

pub struct PortWatches {
    node: ThisNode,
    services: (Informer<Service>, Subscription<Service>),
    slices: (Informer<EndpointSlice>, Subscription<EndpointSlice>),
    pods: (Informer<Pod>, Subscription<Pod>),
}

fn subscribed<T: client::Cached>(informer: Informer<T>) -> (Informer<T>, Subscription<T>) {
    let changes = informer.subscribe();
    (informer, changes)
}

impl PortWatches {
    pub fn start(config: &Config) -> Self {
        let own_pods = WatchScope::all().fields(&format!("spec.nodeName={}", config.node.name));
        Self {
            node: config.node.clone(),
            services: subscribed(config.services.get(WatchScope::all())),
            slices: subscribed(config.services.get(WatchScope::all())),
            pods: subscribed(config.pods.get(own_pods)),
        }
    }

    pub async fn synced(&self) {
        tokio::join!(self.services.0.synced(), self.slices.0.synced(), self.pods.0.synced());
    }

    /// The next object that has changed, by its kind and name, with its present ports. Safe to cancel.
    pub async fn next(&mut self) -> (String, ObjectPorts) {
        let name = |kind: &str, key: &ObjectKey| format!("{kind} {key}");
        tokio::select! {
            Some(change) = self.services.1.next() => {
                (name("Service", &change.key), change.new.map_or_default(|new| self.node.ports_of_service(&new)))
            }
            Some(change) = self.slices.1.next() => {
                (name("EndpointSlice", &change.key), change.new.map_or_default(|new| self.node.ports_of_slice(&new)))
            }
            Some(change) = self.pods.1.next() => (name("Pod", &change.key), change.new.map_or_default(|new| new.ports())),
            // Only a shutdown ends the changes.
            else => std::future::pending().await,
        }
    }

    /// The same without a wait.
    pub fn next_waiting(&mut self) -> Option<(String, ObjectPorts)> {
        tokio::task::unconstrained(self.next()).now_or_never()
    }
}
