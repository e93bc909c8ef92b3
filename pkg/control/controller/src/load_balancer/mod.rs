//! Services of type LoadBalancer get the addresses of the nodes, like those of k3s, or an address from a pool, like those
//! of MetalLB. The proxy of each node translates the addresses in a Service's status. Gateways get addresses from the
//! same pool.
//!
//! Start reading at [`plan()`](plan::plan), which distributes the nodes' ports among all Services at once.

mod gateway;
mod gateway_ports;
mod gateways;
mod host;
mod ingress;
mod plan;
mod pool;
mod service;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use client::{Api, EventType, Index, ObjectChange, Store, WatchScope, WorkQueue};
use component_helpers::gateways::GROUP;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use self::gateway::GatewayAddresses;
use self::gateways::GatewayWatches;
use self::host::LoadBalancerHost;
pub use self::host::{BEHIND_NAT, HostPort};
use self::ingress::Ingress;
use self::plan::{AddressAssignment, LoadBalancerPlan};
use self::pool::AddressRange;
use self::service::Service;
use crate::endpoint::{SERVICE_NAME, slices};
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, each, ignore_not_found, most_urgent};

pub const NAME: &str = "service-lb-controller";
/// The field manager by which a status of this controller is recognized.
const MANAGER: &str = "servicelb";
/// Events expire after an hour, but their causes stay.
const REPEAT_AFTER: Duration = Duration::from_mins(30);

#[derive(Clone, Debug, Default)]
pub struct LoadBalancerSettings {
    /// The ports of the nodes that the cluster itself uses.
    pub reserved: BTreeSet<HostPort>,
    /// The class of the Ingresses that nodes serve themselves.
    pub ingress_class: Option<&'static str>,
    /// Addresses of their own for Services and Gateways, announced by others. Without any, these share those of the
    /// nodes.
    pub pool: Vec<AddressRange>,
}

struct LoadBalancerController {
    /// All Services are planned together, so there is one key.
    queue: WorkQueue<()>,
    services: Store<Service>,
    ingresses: Store<Ingress>,
    /// The one that the last plan has used. Younger ones change nothing.
    oldest_ingress: Mutex<Option<Arc<Ingress>>>,
    nodes: Store<Node>,
    /// With a pool, unless another gateway serves them.
    gateways: Option<GatewayWatches>,
    slices: Index<EndpointSlice>,
    settings: LoadBalancerSettings,
    /// When each Event is due again, by the UID of its object and its message.
    reported: Mutex<HashMap<(String, String), Instant>>,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext, settings: LoadBalancerSettings) -> Result<(), Error> {
    let services = context.informers.get::<Service>(WatchScope::all());
    let ingresses = context.informers.get::<Ingress>(WatchScope::all());
    let nodes = context.informers.get::<Node>(WatchScope::all());
    let slices = context.informers.get::<EndpointSlice>(WatchScope::all());
    services.synced().await;
    ingresses.synced().await;
    nodes.synced().await;
    slices.synced().await;
    let queue = WorkQueue::new(NAME);
    let is_pooled = !settings.pool.is_empty() && settings.ingress_class.is_some();
    let controller = Arc::new(LoadBalancerController {
        gateways: is_pooled.then(|| GatewayWatches::new(&context.informers, &queue)),
        queue,
        services: services.store(),
        ingresses: ingresses.store(),
        oldest_ingress: Mutex::default(),
        nodes: nodes.store(),
        slices: slices::by_service(&slices.store()),
        settings,
        reported: Mutex::default(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed_with(&services, &controller, |c, change| {
        if change.old.iter().chain(&change.new).any(|service| service.matters()) {
            c.queue.add(());
        }
    });
    tasks.feed_with(&ingresses, &controller, |c, change| c.on_ingress(change));
    tasks.feed_with(&nodes, &controller, |c, change| {
        if change.old.as_deref().map(LoadBalancerHost::new) != change.new.as_deref().map(LoadBalancerHost::new) {
            c.queue.add(());
        }
    });
    tasks.feed_with(&slices, &controller, |c, change| c.on_slice(change));
    tasks.work_with(NAME, &controller.queue, 1, &controller, |c, ()| async move { c.sync().await });
    tasks.run(&context).await
}

impl LoadBalancerController {
    fn on_ingress(&self, change: &ObjectChange<Ingress>) {
        let oldest = self.oldest_ingress.lock();
        let matters = |ingress: &Arc<Ingress>| oldest.as_ref().is_none_or(|oldest| ingress.age() <= oldest.age());
        if change.old.iter().chain(&change.new).any(matters) {
            self.queue.add(());
        }
    }

    /// The place of endpoints matters only with the traffic policy `Local`, and for the gateway's own Service.
    fn on_slice(&self, change: &ObjectChange<EndpointSlice>) {
        let slices = change.old.iter().chain(&change.new);
        let names = slices.filter_map(|slice| slice.metadata.labels.as_ref()?.get(SERVICE_NAME));
        let mut services = names.filter_map(|name| self.services.get(&change.key.namespace, name));
        let is_of_gateway = change.key.to_string().starts_with(gateway_ports::SERVICE);
        if is_of_gateway || services.any(|service| service.is_balanced() && service.is_local()) {
            self.queue.add(());
        }
    }

    async fn sync(&self) -> SyncResult {
        let gateways = match &self.gateways {
            Some(gateways) => gateways.list().await,
            None => Vec::new(),
        };
        let mut hosts: Vec<_> = self.nodes.list().iter().map(|node| LoadBalancerHost::new(node)).collect();
        let ingress = self.find_oldest_ingress();
        gateway_ports::add_to(&mut hosts, &self.slices.get(gateway_ports::SERVICE), ingress.is_some());
        let places = |service: &Service| self.places(service);
        let plan = plan::plan(self.services.list(), gateways, ingress.as_deref(), &hosts, &self.settings, places);
        self.report(&plan, ingress.as_deref());
        let changed = plan.assignments.iter().filter(|assignment| assignment.is_new());
        let written = each(changed.map(|assignment| self.write(assignment)).collect()).await;
        let moved = plan.reaches.iter().filter(|reach| reach.is_new());
        most_urgent(written, each(moved.map(|reach| self.write_gateway(reach)).collect()).await)?;
        Ok(self.reported.lock().values().min().map(|due| due.saturating_duration_since(Instant::now())))
    }

    fn find_oldest_ingress(&self) -> Option<Arc<Ingress>> {
        let class = self.settings.ingress_class?;
        // A change that the list misses waits for this lock, and is compared with the result.
        let mut oldest = self.oldest_ingress.lock();
        let served = self.ingresses.list().into_iter().filter(|ingress| ingress.is_served(class));
        *oldest = served.min_by(|a, b| a.age().cmp(&b.age()));
        oldest.clone()
    }

    /// The nodes with a ready endpoint of the Service.
    fn places(&self, service: &Service) -> BTreeSet<String> {
        let slices = self.slices.get(&service.metadata.key().to_string());
        let endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
        let ready = endpoints.filter(|e| e.conditions.as_ref().and_then(|c| c.ready) != Some(false));
        ready.filter_map(|endpoint| endpoint.node_name.clone()).collect()
    }

    /// Records an Event for each obstacle and ignored setting that is new or due again.
    fn report(&self, plan: &LoadBalancerPlan, ingress: Option<&Ingress>) {
        let of_ingress = ingress.map(|ingress| ingress.metadata.reference("networking.k8s.io/v1", "Ingress"));
        let of_ingress = of_ingress.zip(plan.ingress_obstacle.as_ref());
        let of_services = plan.assignments.iter().filter_map(|assignment| {
            Some((assignment.service.metadata.reference("v1", "Service"), assignment.obstacle.as_ref()?))
        });
        let of_gateways = plan.reaches.iter().filter_map(|reach| {
            let reference = reach.gateway.metadata.reference(&format!("{GROUP}/v1"), "Gateway");
            Some((reference, reach.obstacle.as_ref()?))
        });
        let obstacles = of_services.chain(of_gateways).chain(of_ingress);
        let obstacles = obstacles.map(|(reference, text)| (reference, "SyncLoadBalancerFailed", text.clone()));
        let services = plan.assignments.iter().map(|assignment| &assignment.service);
        let ignored = services.filter(|service| service.is_balanced()).flat_map(|service| {
            let texts = service.ignored_settings().map(|why| format!("A setting has no effect: {why}"));
            texts.map(|text| (service.metadata.reference("v1", "Service"), "AnnotationIgnored", text))
        });
        let mut reported = self.reported.lock();
        let before = std::mem::take(&mut *reported);
        let now = Instant::now();
        for (reference, reason, message) in obstacles.chain(ignored) {
            let key = (reference.uid.clone().unwrap_or_default(), message);
            let due = before.get(&key).copied().filter(|due| *due > now);
            if due.is_none() {
                self.context.recorder.event(&reference, EventType::Warning, reason, &key.1);
            }
            reported.insert(key, due.unwrap_or(now + REPEAT_AFTER));
        }
    }

    /// Sets the addresses, if the Service still has the version that was planned for.
    async fn write(&self, assignment: &AddressAssignment) -> Result<(), Error> {
        let AddressAssignment { service, addresses, .. } = assignment;
        let metadata = &service.metadata;
        let ingress: Vec<_> = addresses.iter().map(|ip| json!({ "ip": ip, "ipMode": "VIP" })).collect();
        let mut patch = json!({
            "metadata": { "resourceVersion": metadata.resource_version },
            "status": { "loadBalancer": { "ingress": (!ingress.is_empty()).then_some(ingress) } },
        });
        let announced = assignment.announced_locally();
        if service.status.announced_locally() != announced.as_deref() {
            patch["status"]["conditions"] = service.status.conditions_with(announced, Time(self.context.now())).into();
        }
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        // The typed Service cannot be read if one of its conditions has no time.
        let kind = ApiResource::erase::<k8s_openapi::api::core::v1::Service>(&());
        let api: Api<DynamicObject> = Api::namespaced_with(self.context.client.clone(), &metadata.namespace, &kind);
        ignore_not_found(api.patch_status(&metadata.name, &parameters, &Patch::Merge(patch)).unread().await)?;
        Ok(())
    }

    async fn write_gateway(&self, reach: &GatewayAddresses) -> Result<(), Error> {
        let metadata = &reach.gateway.metadata;
        let kind = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, "v1", "Gateway"));
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        let api: Api<DynamicObject> = Api::namespaced_with(self.context.client.clone(), &metadata.namespace, &kind);
        ignore_not_found(api.patch_status(&metadata.name, &parameters, &Patch::Merge(reach.patch())).unread().await)?;
        Ok(())
    }
}
