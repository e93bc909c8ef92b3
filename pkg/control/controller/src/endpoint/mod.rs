//! From Services and pods to addresses: EndpointSlices, the older Endpoints, and mirrors of manually maintained
//! Endpoints.

mod auto_hints;
pub mod endpoints;
mod hints;
pub mod mirroring;
mod slice_plan;
pub mod slices;
mod slices_apply;

use std::collections::BTreeMap;
use std::sync::Arc;

use client::{ObjectChange, ObjectKey, Store, WorkQueue};
use failover::spare::SPARE_FOR;
use families::Family;
use k8s_openapi::api::core::v1::{Namespace, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::pod::SlimPod;
use crate::selecting::{ByLabel, BySelector};
use crate::spare_pairs::SparePairs;

/// Label with the name of a slice's service.
pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
const HEADLESS: &str = "service.kubernetes.io/headless";
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";

/// A port of a service as one pod serves it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct ResolvedPort {
    name: String,
    protocol: String,
    port: i32,
    app_protocol: Option<String>,
}

fn selector(service: &Service) -> Option<&BTreeMap<String, String>> {
    let spec = service.spec.as_ref()?;
    let selector = spec.selector.as_ref().filter(|selector| !selector.is_empty());
    // An ExternalName is an alias without addresses of its own.
    if spec.type_.as_deref() == Some("ExternalName") { None } else { selector }
}

fn selects(service: &Service, pod: &SlimPod) -> bool {
    selector(service).is_some_and(|selector| selector.iter().all(|(k, v)| pod.label(k) == Some(v.as_str())))
}

/// The pods behind a service. A ready spare takes the place of its original, which may look ready on a dead machine.
fn selected(service: &Service, pods: &ByLabel) -> Vec<Arc<SlimPod>> {
    let mut pods = pods.candidates(service.metadata.namespace.as_deref().unwrap_or_default(), selector(service));
    pods.retain(|pod| selects(service, pod));
    let pairs = SparePairs::among(&pods);
    pods.retain(|pod| !pairs.is_relieved(pod));
    pods
}

/// The address families of a service, the primary one first. The API server sets them; a service without any has those of
/// its address.
fn families(service: &Service) -> Vec<Family> {
    let spec = service.spec.as_ref();
    let named = spec.and_then(|spec| spec.ip_families.as_ref()).into_iter().flatten();
    let named: Vec<Family> = named.filter_map(|name| Family::from_name(name)).collect();
    if !named.is_empty() {
        return named;
    }
    vec![spec.and_then(|spec| spec.cluster_ip.as_deref()).map_or(Family::V4, Family::of_text)]
}

fn is_headless(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref()) == Some("None")
}

fn publishes_not_ready(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.publish_not_ready_addresses) == Some(true)
}

/// The service's ports as the pod serves them. Named target ports are looked up in the pod, and left out if it does not
/// have them.
fn ports(service: &Service, pod: &SlimPod) -> Vec<ResolvedPort> {
    let spec = service.spec.as_ref();
    let ports = spec.and_then(|spec| spec.ports.as_ref()).into_iter().flatten();
    let mut ports: Vec<ResolvedPort> = ports.filter_map(|port| resolve(port, pod)).collect();
    ports.sort();
    ports
}

fn resolve(port: &ServicePort, pod: &SlimPod) -> Option<ResolvedPort> {
    let protocol = port.protocol.as_deref().unwrap_or("TCP");
    let number = match &port.target_port {
        None => port.port,
        Some(IntOrString::Int(0)) => port.port,
        Some(IntOrString::Int(number)) => *number,
        Some(IntOrString::String(name)) => {
            let of = |p: &&(compact_str::CompactString, i32, compact_str::CompactString)| {
                p.0 == name.as_str() && (p.2 == protocol || (p.2.is_empty() && protocol == "TCP"))
            };
            pod.ports.iter().find(of)?.1
        }
    };
    Some(ResolvedPort {
        name: port.name.clone().unwrap_or_default(),
        protocol: protocol.to_owned(),
        port: number,
        app_protocol: port.app_protocol.clone(),
    })
}

/// Compares the parts of a pod that services depend on.
fn looks_the_same(a: &SlimPod, b: &SlimPod) -> bool {
    a.labels == b.labels
        && a.uid == b.uid
        && (a.annotation(SPARE_FOR), a.controller()) == (b.annotation(SPARE_FOR), b.controller())
        && a.ips == b.ips
        && a.node_name == b.node_name
        && a.is_ready() == b.is_ready()
        && a.is_finished() == b.is_finished()
        && a.is_deleting() == b.is_deleting()
        && (&a.hostname, &a.subdomain) == (&b.hostname, &b.subdomain)
}

/// Whether the service or its namespace is being deleted. Each pod of that namespace would bring another write otherwise.
fn is_ending(service: &Service, namespaces: &Store<Namespace>) -> bool {
    let namespace = namespaces.get("", service.metadata.namespace.as_deref().unwrap_or_default());
    service.metadata.deletion_timestamp.is_some()
        || namespace.is_some_and(|it| it.metadata.deletion_timestamp.is_some())
}

/// Returns the handler that enqueues the services that select a pod, or did.
fn enqueue_services(
    services: &Store<Service>,
    queue: &WorkQueue<ObjectKey>,
) -> impl FnMut(&ObjectChange<SlimPod>) + use<> {
    let (services, queue) = (BySelector::new(services, selector), queue.clone());
    move |change| {
        if change.old.as_ref().zip(change.new.as_ref()).is_some_and(|(old, new)| looks_the_same(old, new)) {
            return;
        }
        for pod in change.old.iter().chain(&change.new) {
            let candidates = services.candidates(pod);
            let selecting = candidates.iter().filter(|service| selects(service, pod));
            selecting.for_each(|service| queue.add(ObjectKey::of(&**service)));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn named_ports_are_the_pods() {
        let service: Service = serde_json::from_value(json!({ "spec": { "ports": [
            { "name": "a", "port": 80, "targetPort": "http" },
            { "name": "b", "port": 81, "targetPort": "missing" },
            { "name": "c", "port": 53, "protocol": "UDP", "targetPort": "http" },
            { "name": "d", "port": 82 },
            { "name": "e", "port": 83, "targetPort": 8083, "appProtocol": "h2c" }
        ] } }))
        .unwrap();
        let pod: SlimPod = serde_json::from_value(json!({ "metadata": {}, "spec": { "containers": [
            { "ports": [{ "name": "http", "containerPort": 8080, "protocol": "TCP" }] }
        ] } }))
        .unwrap();
        let found: Vec<_> = ports(&service, &pod).into_iter().map(|p| (p.name, p.port)).collect();
        assert_eq!(found, [("a".into(), 8080), ("d".into(), 82), ("e".into(), 8083)]);
    }
}
