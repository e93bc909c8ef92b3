//! EndpointSlices of services with a selector. Follows `k8s.io/kubernetes/pkg/controller/endpointslice`.

use std::sync::Arc;

use client::{Cached as _, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::core::v1::{Namespace, Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::auto_hints::{self, zone};
use super::hints::hints;
use super::slice_plan::{self, DesiredEndpoints, OfPod};
use super::{HEADLESS, MANAGED_BY, SERVICE_NAME, enqueue_services, families, is_headless, selector};
use crate::expectations::Expectations;
use crate::pod::SlimPod;
use crate::selecting::ByLabel;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult};
use crate::template;

const NAME: &str = "endpoint_slice";
const WORKERS: usize = 5;
const MANAGER: &str = "endpointslice-controller.k8s.io";

struct EndpointSliceController {
    queue: WorkQueue<ObjectKey>,
    expectations: Expectations<ObjectKey>,
    services: Store<Service>,
    pods: ByLabel,
    nodes: Store<Node>,
    namespaces: Store<Namespace>,
    slices: Index<EndpointSlice>,
    context: ControllerContext,
}

/// Slices by `namespace/service`.
pub(crate) fn by_service(slices: &Store<EndpointSlice>) -> Index<EndpointSlice> {
    slices.index("service", |slice| {
        let service = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_NAME));
        service.map(|service| format!("{}/{service}", slice.namespace()).into()).into_iter().collect()
    })
}

pub(super) fn is_managed_by(slice: &EndpointSlice, manager: &str) -> bool {
    let labels = slice.metadata.labels.as_ref();
    labels.and_then(|labels| labels.get(MANAGED_BY)).is_some_and(|by| by == manager)
}

/// Enqueues the service of a slice that somebody else changed; our own writes only settle expectations.
pub(super) fn on_slice(
    expectations: &Expectations<ObjectKey>,
    queue: &WorkQueue<ObjectKey>,
    manager: &str,
    change: &ObjectChange<EndpointSlice>,
) {
    if let Some(owner) = expectations.created(&change.key) {
        queue.add(owner);
    }
    if let Some(slice) = change.latest()
        && is_managed_by(slice, manager)
        && let Some(service) = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_NAME))
    {
        queue.add(ObjectKey::new(&change.key.namespace, service));
    }
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let services = context.informers.get::<Service>(WatchScope::all());
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    let nodes = context.informers.get::<Node>(WatchScope::all());
    let slices = context.informers.get::<EndpointSlice>(WatchScope::all());
    services.synced().await;
    pods.synced().await;
    nodes.synced().await;
    slices.synced().await;
    let queue = WorkQueue::new(NAME);
    let controller = Arc::new(EndpointSliceController {
        queue: queue.clone(),
        expectations: Expectations::new(&queue),
        services: services.store(),
        pods: ByLabel::new(pods.store()),
        nodes: nodes.store(),
        namespaces: context.informers.get(WatchScope::all()).store(),
        slices: by_service(&slices.store()),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed(&services, crate::skeleton::enqueue(&controller.queue));
    tasks.feed(&pods, enqueue_services(&controller.services, &controller.queue));
    tasks.feed_with(&slices, &controller, |c, change| on_slice(&c.expectations, &c.queue, MANAGER, change));
    tasks.feed_with(&nodes, &controller, |c, change| c.on_node(change));
    tasks.work_with(NAME, &controller.queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.run(&context).await
}

impl EndpointSliceController {
    /// A pod's endpoints include the zone of its node, which is often seen later than the pod.
    fn on_node(&self, change: &ObjectChange<Node>) {
        let old = change.old.as_deref();
        let new = change.new.as_deref();
        let has_moved = old.map(zone) != new.map(zone);
        if !has_moved && old.and_then(auto_hints::weight) == new.and_then(auto_hints::weight) {
            return;
        }
        for service in self.services.list().iter().filter(|service| has_moved || auto_hints::is_wanted(service)) {
            self.queue.add(ObjectKey::of(&**service));
        }
    }

    /// Gives the endpoints the hints of `topology-mode: Auto`, or says in an Event why they get none.
    fn add_auto_hints(&self, service: &Service, family: &str, wanted: &mut DesiredEndpoints) {
        let endpoints =
            wanted.groups.iter_mut().filter(|((of, _), _)| of == family).flat_map(|(_, endpoints)| endpoints);
        if let Err(why) = auto_hints::zones(&self.nodes.list()).and_then(|zones| auto_hints::assign(&zones, endpoints))
        {
            let about = client::recorder::reference(service);
            let text = format!("{why}, addressType: {family}");
            self.context.recorder.event(&about, client::EventType::Warning, "TopologyAwareHintsDisabled", &text);
        }
    }

    async fn sync(&self, key: ObjectKey) -> SyncResult {
        let Some(service) = self.services.get_key(&key) else {
            // The slices are deleted with their owner.
            self.expectations.forget(&key);
            return Ok(None);
        };
        if selector(&service).is_none() || super::is_ending(&service, &self.namespaces) {
            return Ok(None);
        }
        if !self.expectations.satisfied(&key) {
            return Ok(None);
        }
        let mut existing = self.slices.get(&key.to_string());
        existing.retain(|slice| is_managed_by(slice, MANAGER) && slice.metadata.deletion_timestamp.is_none());
        let pods = super::selected(&service, &self.pods);
        let wanted = self.wanted(&service, &pods);
        let plan = slice_plan::plan(&wanted, &existing, &blank(&service));
        let prefix = format!("{}-", key.name);
        super::slices_apply::apply(&self.context, &self.expectations, &key, &prefix, plan).await?;
        Ok(None)
    }

    fn wanted(&self, service: &Service, pods: &[Arc<SlimPod>]) -> DesiredEndpoints {
        let mut wanted = DesiredEndpoints::default();
        let is_auto = auto_hints::is_wanted(service);
        for family in families(service) {
            let mut any = false;
            for pod in pods {
                let node = self.nodes.get("", &pod.node_name);
                // The pods of a deleted node look ready until they are collected.
                if node.is_none() && !pod.node_name.is_empty() && !super::publishes_not_ready(service) {
                    continue;
                }

                let of_pod = OfPod {
                    pod,
                    publish_not_ready: super::publishes_not_ready(service),
                    service_name: service.name(),
                    zone: node.as_deref().and_then(zone).cloned(),
                };
                let Some(mut endpoint) = of_pod.endpoint(family) else { continue };
                endpoint.hints = hints(service, &endpoint).filter(|_| !is_auto);
                let group = (family.name().to_owned(), super::ports(service, pod));
                wanted.groups.entry(group).or_default().push(endpoint);
                any = true;
            }
            if !any {
                wanted.groups.insert((family.name().to_owned(), Vec::new()), Vec::new());
            } else if is_auto {
                self.add_auto_hints(service, family.name(), &mut wanted);
            }
        }
        wanted
    }
}

/// A slice of the service without endpoints.
fn blank(service: &Service) -> EndpointSlice {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    labels.insert(SERVICE_NAME.into(), service.name().into());
    labels.insert(MANAGED_BY.into(), MANAGER.into());
    if is_headless(service) {
        labels.insert(HEADLESS.into(), String::new());
    }
    EndpointSlice {
        metadata: ObjectMeta {
            namespace: service.metadata.namespace.clone(),
            labels: Some(labels),
            owner_references: Some(vec![template::controller_ref(service)]),
            ..ObjectMeta::default()
        },
        ..EndpointSlice::default()
    }
}
