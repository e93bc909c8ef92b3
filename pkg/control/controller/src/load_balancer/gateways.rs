//! Follows Gateways. Users install their definitions at any time, or never.

use std::sync::Arc;
use std::time::Duration;

use client::{Cached, Handler, Informer, Informers, WatchScope, WorkQueue};
use component_helpers::crds::CustomResourceDefinition;
use component_helpers::gateways::{CONTROLLER, GROUP, Gateway, GatewayClass};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::timeout;

/// A server that does not know the pool yet publishes other addresses. Two of them must not flood the API.
const PAUSE: Duration = Duration::from_millis(200);
/// How long Services wait for Gateways, whose definitions may be unusable.
const LOADING_MAX: Duration = Duration::from_secs(10);

/// A list whose changes lead to a new plan.
struct FollowedInformer<T> {
    informer: Informer<T>,
    _handler: Handler<T>,
}

impl<T: Cached> FollowedInformer<T> {
    fn new(informers: &Informers, scope: WatchScope, queue: &WorkQueue<()>) -> Self {
        let informer = informers.get::<T>(scope);
        let queue = queue.clone();
        let handler = informer.handle(move |_| queue.add_after((), PAUSE));
        Self { informer, _handler: handler }
    }
}

struct GatewayObjects {
    gateways: FollowedInformer<Gateway>,
    classes: FollowedInformer<GatewayClass>,
}

pub struct GatewayWatches {
    informers: Informers,
    queue: WorkQueue<()>,
    definitions: [FollowedInformer<CustomResourceDefinition>; 2],
    /// Only while both kinds are defined.
    objects: Mutex<Option<Arc<GatewayObjects>>>,
}

impl GatewayWatches {
    pub fn new(informers: &Informers, queue: &WorkQueue<()>) -> Self {
        let definitions = [Gateway::PLURAL, GatewayClass::PLURAL].map(|plural| {
            FollowedInformer::new(informers, WatchScope::object("", &format!("{plural}.{GROUP}")), queue)
        });
        Self { informers: informers.clone(), queue: queue.clone(), definitions, objects: Mutex::default() }
    }

    /// The Gateways that the cluster's own gateway serves.
    pub async fn list(&self) -> Vec<Arc<Gateway>> {
        join_all(self.definitions.iter().map(|definition| definition.informer.synced())).await;
        if self.definitions.iter().any(|definition| definition.informer.store().is_empty()) {
            *self.objects.lock() = None;
            return Vec::new();
        }
        let objects = self.objects.lock().get_or_insert_with(|| Arc::new(self.follow())).clone();
        let GatewayObjects { gateways, classes } = &*objects;
        let loading = async { tokio::join!(gateways.informer.synced(), classes.informer.synced()) };
        if timeout(LOADING_MAX, loading).await.is_err() {
            return Vec::new();
        }
        let classes = classes.informer.store();
        let is_own = |gateway: &Arc<Gateway>| {
            let class = classes.get("", &gateway.spec.gateway_class_name);
            class.is_some_and(|class| class.spec.controller_name == CONTROLLER)
        };
        gateways.informer.store().list().into_iter().filter(is_own).collect()
    }

    fn follow(&self) -> GatewayObjects {
        GatewayObjects {
            gateways: FollowedInformer::new(&self.informers, WatchScope::all(), &self.queue),
            classes: FollowedInformer::new(&self.informers, WatchScope::all(), &self.queue),
        }
    }
}
