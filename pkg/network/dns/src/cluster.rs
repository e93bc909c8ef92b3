//! The cluster's Services and endpoints from the informers' caches.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use client::{Handler, Index, Informer, Informers, Store, WatchScope};
use component_helpers::nodes::Node;
use component_helpers::services::{EndpointSlice, Service};
use tokio::sync::Notify;

use crate::zone::ClusterData;

/// Reads the shared caches through indexes, so that a query touches only the objects that it is about.
#[derive(Clone)]
pub struct WatchedCluster {
    /// Stays true when the informers stop: the server still answers its last queries then.
    is_synced: Arc<AtomicBool>,
    services: Informer<Service>,
    slices: Informer<EndpointSlice>,
    store: Store<Service>,
    nodes: Store<Node>,
    services_by_address: Index<Service>,
    slices_by_service: Index<EndpointSlice>,
    slices_by_address: Index<EndpointSlice>,
}

impl WatchedCluster {
    pub fn new(informers: &Informers, nodes: Store<Node>) -> Self {
        let services = informers.get::<Service>(WatchScope::all());
        let slices = informers.get::<EndpointSlice>(WatchScope::all());
        let store = services.store();
        let services_by_address = store.index("address", |service: &Service| {
            service.addresses().iter().map(|address| address.to_string().into()).collect()
        });
        let slices_by_service = slices.store().index("service", |slice: &EndpointSlice| {
            let name = slice.service().map(|name| format!("{}/{name}", slice.metadata.namespace).into());
            name.into_iter().collect()
        });
        let slices_by_address = slices.store().index("address", |slice: &EndpointSlice| {
            slice.endpoints.iter().flat_map(|e| e.addresses().map(|a| a.to_string().into())).collect()
        });
        Self {
            is_synced: Arc::default(),
            services,
            slices,
            store,
            nodes,
            services_by_address,
            slices_by_service,
            slices_by_address,
        }
    }

    /// Notifies `changed` of changes to the Service with one of these addresses, and to its slices, until the result is dropped.
    pub fn follow_service_at(
        &self,
        addresses: &[IpAddr],
        changed: &Arc<Notify>,
    ) -> (Handler<Service>, Handler<EndpointSlice>) {
        let addresses = addresses.to_vec();
        let has_address = move |service: &Arc<Service>| service.addresses().iter().any(|it| addresses.contains(it));
        let is_holder = has_address.clone();
        let store = self.store.clone();
        let service_of = move |slice: &Arc<EndpointSlice>| store.get(&slice.metadata.namespace, slice.service()?);

        let [by_service, by_slice] = [changed.clone(), changed.clone()];
        let services = self.services.handle(move |change| {
            if change.old.iter().chain(&change.new).any(&has_address) {
                by_service.notify_one();
            }
        });
        let slices = self.slices.handle(move |change| {
            if change.old.iter().chain(&change.new).filter_map(&service_of).any(|service| is_holder(&service)) {
                by_slice.notify_one();
            }
        });
        (services, slices)
    }

    /// Waits for complete caches. Names have answers only after that.
    pub async fn synced(&self) {
        tokio::join!(self.services.synced(), self.slices.synced());
        self.is_synced.store(true, Ordering::Release);
    }
}

impl ClusterData for WatchedCluster {
    fn node(&self, name: &str) -> Option<Vec<IpAddr>> {
        Some(self.nodes.get("", name)?.internal_addresses().collect())
    }

    fn is_synced(&self) -> bool {
        self.is_synced.load(Ordering::Acquire)
    }

    fn service(&self, namespace: &str, name: &str) -> Option<Arc<Service>> {
        self.store.get(namespace, name)
    }

    fn slices(&self, namespace: &str, service: &str) -> Vec<Arc<EndpointSlice>> {
        self.slices_by_service.get(&format!("{namespace}/{service}"))
    }

    fn has_services(&self, namespace: &str) -> bool {
        !self.store.list_namespace(namespace).is_empty()
    }

    fn services_at(&self, address: IpAddr) -> Vec<Arc<Service>> {
        self.services_by_address.get(&address.to_string())
    }

    fn slices_at(&self, address: IpAddr) -> Vec<Arc<EndpointSlice>> {
        self.slices_by_address.get(&address.to_string())
    }
}
