//! The Service `kube-system/kube-dns`, whose endpoints are the nodes' servers or their built-in pods. Charts look up its
//! name, and nodes without a server of their own reach DNS through it.
//!
//! Every API server runs this loop; all want the same. A user's Service with that name or that address stays as it is.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use built_in_pods::{BuiltInPart, DNS_PORT, Pod};
use client::{Cached as _, Client, EventType, Handler, Informer, Informers, Recorder, Store, WatchScope, raw};
use component_helpers::nodes::Node;
use families::{HasFamily as _, PerFamily};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{ConfigMap, Endpoints, Service};
use reachability::NodeNetwork;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};

use crate::nodes::{self, PORT};
use crate::{custom, last_good};

const NAMESPACE: &str = "kube-system";
const NAME: &str = "kube-dns";
const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
const ENDPOINTS: &str = "/api/v1/namespaces/kube-system/endpoints";
pub(crate) const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub(crate) const MANAGER: &str = "coracle";
const PORTS: [(&str, &str); 2] = [("dns", "UDP"), ("dns-tcp", "TCP")];
/// Each change of the endpoints goes to every node, so a large cluster lists only some nodes.
const ENDPOINTS_MAX: usize = 32;
/// Servers wait a random part of this after a change, so that they seldom write at once.
const SPREAD: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct DnsServiceConfig {
    /// Reads Nodes; its client writes the Service and its Endpoints.
    pub informers: Informers,
    pub addresses: PerFamily<IpAddr>,
    pub network: NodeNetwork,
    pub recorder: Recorder,
    /// Receives false while a Service of the user has the name or the address.
    pub is_ours: watch::Sender<Option<bool>>,
}

/// Maintains the Service until the future is dropped.
pub fn run(config: DnsServiceConfig) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let informers = &config.informers;
        let nodes = informers.get::<Node>(WatchScope::all());
        let named = informers.get::<Service>(WatchScope::object(NAMESPACE, NAME));
        let holders = informers
            .get::<Service>(WatchScope::all().fields(&format!("spec.clusterIP={}", config.addresses.primary())));
        let endpoints = informers.get::<Endpoints>(WatchScope::object(NAMESPACE, NAME));
        let changed = Arc::new(Notify::new());
        let [a, b, c, d] = [(); 4].map(|()| changed.clone());
        let _handlers = (
            nodes.handle(move |change| {
                if Node::differs(change) {
                    a.notify_one();
                }
            }),
            named.handle(move |_| b.notify_one()),
            holders.handle(move |_| c.notify_one()),
            endpoints.handle(move |_| d.notify_one()),
        );
        let _complaints = complain(informers, config.recorder.clone());
        tokio::join!(nodes.synced(), named.synced(), holders.synced(), endpoints.synced());
        let pods = matches!(config.network, NodeNetwork::Nodes).then(|| informers.get::<Pod>(BuiltInPart::Dns.pods()));
        let by_pod = changed.clone();
        let _pod_handler = pods.as_ref().map(|pods| pods.handle(move |_| by_pod.notify_one()));
        if let Some(pods) = &pods {
            pods.synced().await;
        }
        let seen = DnsServiceObjects {
            pods: pods.as_ref().map(Informer::store),
            nodes: nodes.store(),
            named: named.store(),
            holders: holders.store(),
            endpoints: endpoints.store(),
        };
        let mut has_failed = false;
        loop {
            changed.notified().await;
            tokio::time::sleep(SPREAD.mul_f32(rand::random())).await;
            let outcome = sync(&config, &seen).await;
            let is_retry = std::mem::replace(&mut has_failed, outcome.is_err());
            if let Err(error) = outcome {
                // Another server was faster. For a new Service, that gives 422 for the address, but only once.
                let code = if let kube::Error::Api(status) = &error { status.code } else { 0 };
                let has_lost_race = code == 409 || (code == 422 && !is_retry);
                if !has_lost_race && client::should_log(NAME) {
                    tracing::warn!(cause = raw::root_cause(&error), "cannot update the Service kube-dns; retrying");
                }
                // The next change or the end of this time, whichever comes first.
                let _ = tokio::time::timeout(RETRY, changed.notified()).await;
                changed.notify_one();
            }
        }
    })
}

/// Reports the parts of `coredns-custom` that the nodes leave out.
fn complain(informers: &Informers, recorder: Recorder) -> Handler<ConfigMap> {
    informers.get::<ConfigMap>(WatchScope::object(custom::NAMESPACE, custom::NAME)).handle(move |change| {
        let Some(map) = &change.new else { return };
        for problem in last_good::rules(map).1 {
            recorder.event(
                &client::recorder::reference(&**map),
                EventType::Warning,
                "UnsupportedConfiguration",
                &problem,
            );
        }
    })
}

/// Deletes the Service of an earlier start, so that another DNS server can have its address.
pub fn remove(client: &Client) -> BoxFuture<'_, Result<(), kube::Error>> {
    Box::pin(async move {
        let path = format!("{SERVICES}/{NAME}");
        if raw::get_object(client, &path).await?.is_some_and(|service| is_ours(&service)) {
            raw::send(client, "DELETE", &path, &json!({})).await?;
        }
        Ok(())
    })
}

/// The addresses of the built-in pods, for the Endpoints.
fn pod_addresses(pods: &Store<Pod>) -> Vec<Value> {
    let mut ready = pods.list();
    ready.retain(|pod| pod.is_ready());
    ready.sort_by(|a, b| a.name().cmp(b.name()));

    let mut addresses = Vec::new();
    for pod in ready.iter().take(ENDPOINTS_MAX) {
        let target = json!({ "kind": "Pod", "namespace": NAMESPACE, "name": pod.name(), "uid": pod.metadata.uid });
        addresses
            .extend(pod.addresses().map(|ip| json!({ "ip": ip, "nodeName": pod.node_name(), "targetRef": target })));
    }
    addresses
}

struct DnsServiceObjects {
    /// Only under another network plugin.
    pods: Option<Store<Pod>>,
    nodes: Store<Node>,
    named: Store<Service>,
    /// The Service that has the DNS address, whatever its name.
    holders: Store<Service>,
    endpoints: Store<Endpoints>,
}

async fn sync(config: &DnsServiceConfig, seen: &DnsServiceObjects) -> Result<(), kube::Error> {
    let client = config.informers.client();
    let subsets = subsets(config, seen);
    let named = seen.named.get(NAMESPACE, NAME);
    let has_no_rival = Some(named.iter().chain(&seen.holders.list()).all(|service| is_ours(service)));
    config.is_ours.send_if_modified(|known| std::mem::replace(known, has_no_rival) != has_no_rival);

    match named {
        None if subsets.is_null() || !seen.holders.is_empty() => return Ok(()),
        None => drop(raw::send(client, "POST", SERVICES, &service(&config.addresses)).await?),
        Some(service) if !is_ours(&service) => return Ok(()),
        Some(service) => update_spec(config, &service).await?,
    }
    let Some(current) = seen.endpoints.get(NAMESPACE, NAME) else {
        let new = json!({ "apiVersion": "v1", "kind": "Endpoints", "metadata": metadata(), "subsets": subsets });
        return raw::send(client, "POST", ENDPOINTS, &new).await.map(drop);
    };
    let mut object = json!(*current);
    if object["subsets"] != subsets {
        object["subsets"] = subsets;
        raw::send(client, "PUT", &format!("{ENDPOINTS}/{NAME}"), &object).await?;
    }
    Ok(())
}

/// A cluster can get its second address family later.
async fn update_spec(config: &DnsServiceConfig, current: &Service) -> Result<(), kube::Error> {
    let mut object = json!(current);
    if config.addresses.secondary().is_some() && object["spec"]["clusterIPs"][1].is_null() {
        object["spec"] = service(&config.addresses)["spec"].take();
        raw::send(config.informers.client(), "PUT", &format!("{SERVICES}/{}", current.name()), &object).await?;
    }
    Ok(())
}

/// A manifest that somebody applies over our Service keeps the label, but adds a selector.
fn is_ours(service: &Service) -> bool {
    let manager = service.metadata.labels.as_ref().and_then(|labels| labels.get(MANAGED_BY));
    manager.is_some_and(|manager| manager == MANAGER) && service.spec.iter().all(|spec| spec.selector.is_none())
}

fn metadata() -> Value {
    json!({ "name": NAME, "namespace": NAMESPACE, "labels": { "k8s-app": NAME, MANAGED_BY: MANAGER } })
}

fn service(addresses: &PerFamily<IpAddr>) -> Value {
    let ports = PORTS.map(|(name, protocol)| json!({ "name": name, "protocol": protocol, "port": DNS_PORT }));
    let spec = json!({
        "clusterIP": addresses.primary(),
        "clusterIPs": addresses.iter().collect::<Vec<_>>(),
        "ipFamilies": addresses.iter().map(|address| address.family().name()).collect::<Vec<_>>(),
        "ipFamilyPolicy": if addresses.secondary().is_some() { "RequireDualStack" } else { "SingleStack" },
        "ports": ports,
    });
    json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata(), "spec": spec })
}

/// The subsets of the Endpoints, which a controller mirrors to EndpointSlices; null if no node serves DNS.
fn subsets(config: &DnsServiceConfig, seen: &DnsServiceObjects) -> Value {
    let pods = seen.pods.as_ref().map_or_default(pod_addresses);
    if !pods.is_empty() {
        return subset(&pods, DNS_PORT);
    }

    let nodes = seen.nodes.list();
    let of_family = |family| nodes::serving(&nodes, config.network, family).into_iter().take(ENDPOINTS_MAX);
    let serving = config.addresses.families().flat_map(of_family);
    let addresses: Vec<Value> = serving.map(|(node, ip)| json!({ "ip": ip, "nodeName": node })).collect();
    subset(&addresses, PORT)
}

fn subset(addresses: &[Value], port: u16) -> Value {
    let ports = PORTS.map(|(name, protocol)| json!({ "name": name, "protocol": protocol, "port": port }));
    if addresses.is_empty() { Value::Null } else { json!([{ "addresses": addresses, "ports": ports }]) }
}
