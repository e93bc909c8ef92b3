//! The addresses of the pool that Services and Gateways have.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use client::{Handler, Informer, Informers, ObjectChange, WatchScope, null_as_empty};
use component_helpers::crds::CustomResourceDefinition;
use component_helpers::gateways::Gateway;
use component_helpers::meta::{Condition, ObjectMeta};
use component_helpers::services::{ANNOUNCED_LOCALLY, LoadBalancer};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::Notify;

use crate::AddressRange;
use crate::schedule::ArpResponder;

/// A second view of Services: it needs no spec, and in the shared view its conditions would wake the gateway.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Service {
    pub metadata: ObjectMeta,
    status: ServiceStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ServiceStatus {
    load_balancer: LoadBalancer,
    #[serde(deserialize_with = "null_as_empty")]
    conditions: Vec<Condition>,
}

client::cached!(Service, "", "v1", "services", at metadata);

impl Service {
    /// The addresses that a node with a pod answers for. Another controller may have replaced the addresses and left
    /// the condition, so both must agree.
    pub fn local_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let conditions = self.status.conditions.iter().filter(|condition| condition.kind == ANNOUNCED_LOCALLY);
        let named = conditions.flat_map(|condition| condition.message.split(','));
        let given = &self.status.load_balancer.ingress;
        named.filter(|text| given.iter().any(|address| address.ip == *text)).filter_map(|text| text.parse().ok())
    }
}

/// An object with addresses in its status that a server answers for.
trait AddressOwner: client::Cached {
    fn addresses(&self) -> impl Iterator<Item = IpAddr>;
}

impl AddressOwner for Service {
    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let is_local = self.local_addresses().next().is_some();
        self.status.load_balancer.addresses().flatten().filter(move |_| !is_local)
    }
}

impl AddressOwner for Gateway {
    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.assigned_addresses().flatten()
    }
}

fn in_pool(pool: &[AddressRange], holder: &impl AddressOwner) -> BTreeSet<IpAddr> {
    holder.addresses().filter(|address| pool.iter().any(|range| range.contains(address))).collect()
}

/// The objects of one kind.
struct FollowedInformer<T> {
    informer: Informer<T>,
    _handler: Handler<T>,
}

impl<T: AddressOwner> FollowedInformer<T> {
    fn new(informers: &Informers, pool: &Arc<[AddressRange]>, changed: &Arc<Notify>) -> Self {
        let informer = informers.get::<T>(WatchScope::all());
        let pool = pool.clone();
        let changed = changed.clone();
        let handler = informer.handle(move |change: &ObjectChange<T>| {
            let [old, new] =
                [&change.old, &change.new].map(|side| side.as_ref().map(|holder| in_pool(&pool, &**holder)));
            if old.unwrap_or_default() != new.unwrap_or_default() {
                changed.notify_one();
            }
        });
        Self { informer, _handler: handler }
    }
}

/// Follows the kinds whose objects have addresses of the pool.
pub struct AddressOwners {
    pool: Arc<[AddressRange]>,
    services: FollowedInformer<Service>,
    /// Only while the kind is defined: users install the Gateway API at any time, or never.
    gateways: Arc<Mutex<Option<FollowedInformer<Gateway>>>>,
    changed: Arc<Notify>,
    _definition: Handler<CustomResourceDefinition>,
}

impl AddressOwners {
    pub fn new(informers: &Informers, pool: &[AddressRange]) -> Self {
        let pool: Arc<[_]> = pool.into();
        let changed = Arc::new(Notify::new());
        let gateways = Arc::new(Mutex::new(None));
        let definition = informers.get(WatchScope::object("", "gateways.gateway.networking.k8s.io")).handle({
            let informers = informers.clone();
            let pool = pool.clone();
            let changed = changed.clone();
            let gateways = gateways.clone();
            move |change: &ObjectChange<CustomResourceDefinition>| {
                let mut gateways = gateways.lock();
                match change.new {
                    Some(_) => drop(gateways.get_or_insert_with(|| FollowedInformer::new(&informers, &pool, &changed))),
                    None => *gateways = None,
                }
                changed.notify_one();
            }
        });
        let services = FollowedInformer::new(informers, &pool, &changed);
        Self { pool, services, gateways, changed, _definition: definition }
    }

    /// Waits until somebody has other addresses.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The addresses that somebody has, and who answers questions about them. The rules of the proxy take the packets
    /// for a Service. A Gateway's connections end on this machine, so its address must be on the interface.
    pub fn addresses(&self) -> BTreeMap<IpAddr, ArpResponder> {
        let gateways = self.gateways.lock().as_ref().map(|gateways| gateways.informer.store().list());
        let of_gateways = gateways.iter().flatten().flat_map(|gateway| in_pool(&self.pool, &**gateway));
        let services = self.services.informer.store().list();
        // Behind a Gateway of another controller there is a Service with the same address, which comes later here.
        let of_services = services.iter().flat_map(|service| in_pool(&self.pool, &**service));
        let all = of_gateways.map(|address| (address, ArpResponder::Kernel));
        all.chain(of_services.map(|address| (address, ArpResponder::Us))).collect()
    }
}
