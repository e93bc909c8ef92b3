//! Finds the ports that the nodes serve: NodePorts, LoadBalancers, Ingresses, Gateways and the host ports of pods.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use client::{Cached, Informer, Informers, WatchScope};
use component_base::Shutdown;
use component_base::watcher::PathWatcher;
use component_helpers::meta::ObjectMeta;
use component_helpers::services::Service;
use config::dev::PortProtocol;
use k8s_openapi::api::networking::v1::Ingress;
use serde::Deserialize;
use tokio::sync::{Notify, watch};

/// A view of its own: the shared one has no listeners.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct GatewayListeners {
    metadata: ObjectMeta,
    spec: GatewayListenersSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct GatewayListenersSpec {
    listeners: Vec<GatewayListener>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct GatewayListener {
    port: u16,
    protocol: String,
}

client::cached!(GatewayListeners, "gateway.networking.k8s.io", "v1", "gateways", at metadata);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PodPorts {
    metadata: ObjectMeta,
    spec: PodPortsSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodPortsSpec {
    node_name: String,
    containers: Vec<ContainerPorts>,
    init_containers: Vec<ContainerPorts>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerPorts {
    ports: Vec<ContainerHostPort>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerHostPort {
    host_port: u16,
    protocol: String,
}

client::cached!(PodPorts, "", "v1", "pods", at metadata);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PortUsers {
    /// Such as `Service default/web`.
    pub objects: BTreeSet<String>,
    /// The nodes of the pods that have it as a host port.
    pub nodes: BTreeSet<String>,
}

pub(super) type WantedPorts = BTreeMap<(u16, PortProtocol), PortUsers>;

/// Follows the cluster with each new kubeconfig. The first one appears during the cluster's first start.
pub(super) async fn follow(kubeconfig: &Path, publisher: watch::Sender<WantedPorts>) -> anyhow::Result<()> {
    let watcher = PathWatcher::new([kubeconfig])?;
    loop {
        let Ok(client) = client::from_kubeconfig(kubeconfig).await else {
            watcher.changed().await?;
            continue;
        };
        let term = Shutdown::new();
        let informers = Informers::new(client, term.clone());
        tokio::select! {
            changed = watcher.changed() => changed?,
            () = publish(&informers, &publisher) => {}
        }
        term.trigger();
    }
}

async fn publish(informers: &Informers, publisher: &watch::Sender<WantedPorts>) {
    fn notifying<T: Cached>(informer: &Informer<T>, changed: &Arc<Notify>) -> client::Handler<T> {
        let changed = changed.clone();
        informer.handle(move |_| changed.notify_one())
    }
    let services = informers.get::<Service>(WatchScope::all());
    let ingresses = informers.get::<Ingress>(WatchScope::all());
    let gateways = informers.get::<GatewayListeners>(WatchScope::all());
    let pods = informers.get::<PodPorts>(WatchScope::all().fields("status.phase=Running"));
    let changed = Arc::new(Notify::new());
    let _handlers = (
        notifying(&services, &changed),
        notifying(&ingresses, &changed),
        notifying(&gateways, &changed),
        notifying(&pods, &changed),
    );
    tokio::join!(services.synced(), ingresses.synced(), gateways.synced_if_served(), pods.synced());

    loop {
        let wanted = wanted_ports(
            &services.store().list(),
            &ingresses.store().list(),
            &gateways.store().list(),
            &pods.store().list(),
        );
        if *publisher.borrow() != wanted {
            publisher.send_replace(wanted);
        }
        changed.notified().await;
    }
}

fn wanted_ports(
    services: &[Arc<Service>],
    ingresses: &[Arc<Ingress>],
    gateways: &[Arc<GatewayListeners>],
    pods: &[Arc<PodPorts>],
) -> WantedPorts {
    fn named(kind: &str, object: &impl Cached) -> String {
        format!("{kind} {}/{}", object.namespace(), object.name())
    }
    let mut wanted = WantedPorts::new();
    let mut add = |port: u16, protocol: &str, object: String, node: Option<&String>| {
        // A listener of a Gateway names a protocol above TCP.
        let protocol =
            if protocol == "SCTP" { PortProtocol::Sctp } else { protocol.parse().unwrap_or(PortProtocol::Tcp) };
        if port != 0 {
            let users = wanted.entry((port, protocol)).or_default();
            users.objects.insert(object);
            users.nodes.extend(node.cloned());
        }
    };

    for service in services {
        // A load balancer without an address waits for a port that another one has.
        let is_balanced = service.spec.kind == "LoadBalancer" && !service.status.load_balancer.ingress.is_empty();
        for port in &service.spec.ports {
            for number in [port.node_port].into_iter().chain(is_balanced.then_some(port.port)) {
                add(number, &port.protocol, named("Service", &**service), None);
            }
        }
    }
    for ingress in ingresses {
        for port in [80, 443] {
            add(port, "TCP", named("Ingress", &**ingress), None);
        }
    }
    for gateway in gateways {
        for listener in &gateway.spec.listeners {
            add(listener.port, &listener.protocol, named("Gateway", &**gateway), None);
        }
    }
    for pod in pods {
        for port in pod.spec.containers.iter().chain(&pod.spec.init_containers).flat_map(|container| &container.ports) {
            add(port.host_port, &port.protocol, named("Pod", &**pod), Some(&pod.spec.node_name));
        }
    }
    wanted
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_nodes_ports_are_wanted() {
        let service = |kind: &str, port: u16, node_port: u16, protocol: &str, addresses: &[&str]| {
            let spec = json!({"type": kind, "ports": [{"port": port, "nodePort": node_port, "protocol": protocol}]});
            let ingress: Vec<_> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
            let object = json!({"spec": spec, "status": {"loadBalancer": {"ingress": ingress}}});
            Arc::new(serde_json::from_value(object).unwrap())
        };
        let services = [
            service("ClusterIP", 1000, 0, "TCP", &[]),
            service("NodePort", 2000, 30002, "UDP", &[]),
            service("LoadBalancer", 3000, 30003, "TCP", &[]),
            service("LoadBalancer", 4000, 0, "TCP", &["192.0.2.1"]),
        ];
        let pod = json!({"spec": {"nodeName": "a", "containers": [{"ports": [{"hostPort": 9099}, {}]}]}});
        let wanted = wanted_ports(&services, &[Arc::default()], &[], &[Arc::new(serde_json::from_value(pod).unwrap())]);
        let found: Vec<_> = wanted.keys().map(|(port, protocol)| format!("{port}/{protocol}")).collect();
        assert_eq!(found, ["80/TCP", "443/TCP", "4000/TCP", "9099/TCP", "30002/UDP", "30003/TCP"]);
    }
}
