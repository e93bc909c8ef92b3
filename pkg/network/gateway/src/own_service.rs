//! The Service `kube-system/coracle-gateway`, whose endpoints are the servers' nodes. Pods have a name for the gateway,
//! and a load balancer such as MetalLB can give it an address.
//!
//! It appears with the first route and then stays, so that it keeps its address. Every gateway writes it; all want the same.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use client::{Client, Informer, Informers, WatchScope, raw};
use component_helpers::nodes::{CONTROL_PLANE, Node};
use component_helpers::services::{EndpointSlice, INGRESS_ON_AGENTS};
use families::{Family, HasFamily as _};
use gateway_proxy::types::Service;
use gateway_proxy::{HTTP_PORT, HTTPS_PORT};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::writes::{RETRY, StatusWrites};

pub const NAMESPACE: &str = "kube-system";
const NAME: &str = "coracle-gateway";
const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices";

/// A user's Service of that name has a selector, and stays as it is.
pub fn is_own(service: &Service) -> bool {
    service.metadata.name == NAME && service.metadata.namespace == NAMESPACE && service.spec.selector.is_empty()
}

/// The label of a server that runs no gateway. Another program may have its ports, so no client is sent there.
pub const ABSENCE_LABEL: &str = "coracle.io/ingress-disabled";

pub fn gateway_nodes() -> WatchScope {
    WatchScope::all().labels(&format!("{CONTROL_PLANE},!{ABSENCE_LABEL}"))
}

pub fn can_serve(server: &Node) -> bool {
    server.has_condition("Ready", "True")
        && !server.has_condition(failover::node_faults::POD_NETWORK_UNREACHABLE, "True")
}

pub fn informer(informers: &Informers) -> Informer<Service> {
    informers.get(WatchScope::object(NAMESPACE, NAME))
}

/// The addresses that a load balancer has given to the Service.
pub fn balanced_addresses(informer: &Informer<Service>) -> BTreeSet<String> {
    let service = informer.store().get(NAMESPACE, NAME).filter(|service| is_own(service));
    let addresses = service.iter().flat_map(|service| service.status.load_balancer.addresses().flatten());
    addresses.map(|address| address.to_string()).collect()
}

/// Its slices go with it.
pub async fn remove(client: &Client) -> Result<(), kube::Error> {
    let path = format!("{SERVICES}/{NAME}");
    if raw::get_object(client, &path).await?.is_some_and(|service| is_own(&service)) {
        raw::send(client, "DELETE", &path, &json!({})).unread().await?;
    }
    Ok(())
}

/// The ways to the gateway besides the servers' addresses.
#[derive(Clone, Copy)]
pub struct ServiceReach {
    pub is_balanced: bool,
    pub is_on_agents: bool,
}

pub async fn run(
    informers: Informers,
    reach: ServiceReach,
    mut ports: watch::Receiver<Option<Vec<u16>>>,
) -> Result<(), Infallible> {
    let services = informer(&informers);
    services.synced().await;
    let is_needed = |ports: &Vec<u16>| !ports.is_empty() || !services.store().is_empty();
    if ports.wait_for(|ports| ports.as_ref().is_some_and(is_needed)).await.is_err() {
        // The gateway ends, and this task with it.
        return std::future::pending().await;
    }

    let nodes = informers.get::<Node>(gateway_nodes());
    let slices =
        informers.get::<EndpointSlice>(WatchScope::all().labels(&format!("kubernetes.io/service-name={NAME}")));
    let mut changes = (services.subscribe(), nodes.subscribe(), slices.subscribe());
    tokio::join!(nodes.synced(), slices.synced());

    let mut writes = StatusWrites::default();
    loop {
        while changes.0.try_next().is_some() || changes.1.try_next().is_some() || changes.2.try_next().is_some() {}
        let mut wanted = WantedService {
            reach,
            ports: ports.borrow_and_update().clone().unwrap_or_default(),
            nodes: nodes.store().list(),
        };
        // Without routes, no server listens, and load balancers may have the ports. The Service still needs some.
        if wanted.ports.is_empty() {
            wanted.ports = vec![HTTP_PORT, HTTPS_PORT];
            wanted.nodes.clear();
        }
        wanted.nodes.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        let service = services.store().get(NAMESPACE, NAME);

        writes.forget_old();
        let mut is_done = true;
        for (method, path, body) in wanted.writes(service.as_deref(), &slices.store().list_namespace(NAMESPACE)) {
            is_done &= writes.write(&path, &body, raw::send(informers.client(), method, &path, &body).unread()).await;
        }
        tokio::select! {
            _ = changes.0.next() => {}
            _ = changes.1.next() => {}
            _ = changes.2.next() => {}
            Ok(()) = ports.changed() => {}
            () = tokio::time::sleep(RETRY), if !is_done => {}
        }
    }
}

/// Method, path and body.
type Write = (&'static str, String, Value);

fn write(collection: &str, name: &str, exists: bool, body: Value) -> Write {
    if exists { ("PATCH", format!("{collection}/{name}"), body) } else { ("POST", collection.to_owned(), body) }
}

struct WantedService {
    reach: ServiceReach,
    ports: Vec<u16>,
    nodes: Vec<Arc<Node>>,
}

impl WantedService {
    fn writes(&self, service: Option<&Service>, slices: &[Arc<EndpointSlice>]) -> Vec<Write> {
        if service.is_some_and(|service| !is_own(service)) {
            return Vec::new();
        }
        let kind = if self.reach.is_balanced { "LoadBalancer" } else { "ClusterIP" };
        if let Some(service) = service
            && service.spec.kind == kind
            && service.spec.ports.iter().map(|port| &port.port).eq(&self.ports)
        {
            return Family::BOTH.into_iter().filter_map(|family| self.slice_write(family, service, slices)).collect();
        }

        let mut spec = json!({"type": kind, "ports": self.port_list(), "ipFamilyPolicy": "PreferDualStack"});
        if self.reach.is_balanced {
            // Address lists need the addresses of the clients.
            spec["externalTrafficPolicy"] = "Local".into();
            spec["allocateLoadBalancerNodePorts"] = false.into();
        }
        let labels = json!({"app.kubernetes.io/name": NAME, "app.kubernetes.io/managed-by": "coracle"});
        let body = json!({"metadata": {"name": NAME, "namespace": NAMESPACE, "labels": labels}, "spec": spec});
        vec![write(SERVICES, NAME, service.is_some(), body)]
    }

    fn slice_write(&self, family: Family, service: &Service, slices: &[Arc<EndpointSlice>]) -> Option<Write> {
        let name = format!("{NAME}-{}", family.name().to_ascii_lowercase());
        let current = slices.iter().find(|slice| slice.metadata.name == name);
        let wanted = self.nodes.iter().filter_map(|node| {
            let address =
                node.internal_addresses().find(|address| address.family() == family && !address.is_loopback())?;
            Some((address, &node.metadata.name, can_serve(node)))
        });
        let listed = current.iter().flat_map(|slice| &slice.endpoints);
        let listed =
            listed.filter_map(|endpoint| Some((endpoint.address()?, &endpoint.node_name, endpoint.is_ready())));
        let has_ports = current.is_none_or(|slice| slice.ports.iter().flat_map(|port| &port.port).eq(&self.ports));
        let is_on_agents = self.reach.is_on_agents;
        let has_label =
            current.is_none_or(|slice| slice.metadata.labels.contains_key(INGRESS_ON_AGENTS) == is_on_agents);
        if has_ports && has_label && listed.eq(wanted.clone()) {
            return None;
        }

        let endpoints: Vec<_> = wanted
            .map(|(ip, node, is_ready)| json!({"addresses": [ip.to_string()], "nodeName": node, "conditions": {"ready": is_ready}}))
            .collect();
        let mut labels = json!({"kubernetes.io/service-name": NAME, "endpointslice.kubernetes.io/managed-by": NAME});
        if is_on_agents || !has_label {
            // In a patch, null removes the label.
            labels[INGRESS_ON_AGENTS] = is_on_agents.then_some("true").into();
        }
        let owner = json!({"apiVersion": "v1", "kind": "Service", "name": NAME, "uid": service.metadata.uid});
        let body = json!({
            "metadata": {"name": name, "namespace": NAMESPACE, "labels": labels, "ownerReferences": [owner]},
            "addressType": family.name(),
            "endpoints": endpoints,
            "ports": self.port_list(),
        });
        Some(write(SLICES, &name, current.is_some(), body))
    }

    fn port_list(&self) -> Value {
        let name = |port| match port {
            HTTP_PORT => "http".to_owned(),
            HTTPS_PORT => "https".to_owned(),
            other => format!("port-{other}"),
        };
        self.ports.iter().map(|port| json!({"name": name(*port), "port": port})).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_follows_the_ports_and_the_servers() {
        let node = json!({"metadata": {"name": "a"}, "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
        let nodes = vec![Arc::new(serde_json::from_value(node).unwrap())];
        let reach = ServiceReach { is_balanced: true, is_on_agents: true };
        let mut wanted = WantedService { reach, ports: vec![80, 443], nodes };
        let mut service: Service = serde_json::from_value(wanted.writes(None, &[]).remove(0).2).unwrap();
        assert_eq!(service.spec.external_traffic_policy, "Local");
        let slices = [Arc::new(serde_json::from_value(wanted.writes(Some(&service), &[]).remove(0).2).unwrap())];
        assert_eq!(wanted.writes(Some(&service), &slices), []);

        wanted.reach.is_on_agents = false;
        let labels = &wanted.writes(Some(&service), &slices)[0].2["metadata"]["labels"];
        assert_eq!(labels.get(INGRESS_ON_AGENTS), Some(&Value::Null));
        wanted.reach.is_on_agents = true;

        wanted.nodes.clear();
        assert_eq!(wanted.writes(Some(&service), &slices)[0].1, format!("{SLICES}/{NAME}-ipv4"));
        wanted.ports.push(8080);
        assert_eq!(wanted.writes(Some(&service), &slices)[0].1, format!("{SERVICES}/{NAME}"));
        service.spec.selector.insert("app".to_owned(), "other".to_owned());
        assert_eq!(wanted.writes(Some(&service), &slices), []);
    }
}
