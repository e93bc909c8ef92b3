//! Opens a port on localhost for each port that the nodes serve: NodePorts, LoadBalancers, Ingresses and Gateways.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use client::{Cached, Informer, Informers, WatchScope};
use component_base::Shutdown;
use component_base::task::spawn;
use component_base::watcher::PathWatcher;
use component_helpers::meta::ObjectMeta;
use component_helpers::services::Service;
use k8s_openapi::api::networking::v1::Ingress;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

use super::relay::{self, NodeDialer};
use crate::record::DevCluster;

/// A privileged port gives way to this one higher, as 80 to 8080. A taken one gives way to one a step higher.
const ABOVE_PRIVILEGED: u16 = 8000;
const STEP: usize = 10_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ForwardedPort {
    /// On 127.0.0.1; `None` for a protocol other than TCP.
    pub local: Option<u16>,
    /// On the nodes.
    pub port: u16,
    pub protocol: String,
    /// Such as `Service default/web`.
    pub users: BTreeSet<String>,
}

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

/// The users of each port and protocol.
type WantedPorts = BTreeMap<(u16, String), BTreeSet<String>>;

/// The listeners by the port on the nodes, each with its own port.
type OpenPorts = BTreeMap<u16, (u16, AbortOnDropHandle<()>)>;

/// Follows the cluster with each new kubeconfig. The first one appears during the cluster's first start.
pub(super) async fn follow(cluster: &DevCluster, publisher: &watch::Sender<Vec<ForwardedPort>>) -> anyhow::Result<()> {
    let file = cluster.own_kubeconfig();
    let watcher = PathWatcher::new([&file])?;
    let mut open = OpenPorts::new();
    loop {
        let Ok(client) = client::from_kubeconfig(&file).await else {
            watcher.changed().await?;
            continue;
        };
        let term = Shutdown::new();
        let informers = Informers::new(client, term.clone());
        tokio::select! {
            changed = watcher.changed() => changed?,
            () = maintain(cluster, &informers, &mut open, publisher) => {}
        }
        term.trigger();
    }
}

async fn maintain(
    cluster: &DevCluster,
    informers: &Informers,
    open: &mut OpenPorts,
    publisher: &watch::Sender<Vec<ForwardedPort>>,
) {
    fn notifying<T: Cached>(informer: &Informer<T>, changed: &Arc<Notify>) -> client::Handler<T> {
        let changed = changed.clone();
        informer.handle(move |_| changed.notify_one())
    }
    let services = informers.get::<Service>(WatchScope::all());
    let ingresses = informers.get::<Ingress>(WatchScope::all());
    let gateways = informers.get::<GatewayListeners>(WatchScope::all());
    let changed = Arc::new(Notify::new());
    let _handlers = (notifying(&services, &changed), notifying(&ingresses, &changed), notifying(&gateways, &changed));
    tokio::join!(services.synced(), ingresses.synced(), gateways.synced_if_served());
    loop {
        let wanted = wanted_ports(&services.store().list(), &ingresses.store().list(), &gateways.store().list());
        open.retain(|port, _| wanted.contains_key(&(*port, "TCP".to_owned())));
        let mut forwarded = Vec::new();
        for ((port, protocol), users) in wanted {
            if protocol == "TCP" && !open.contains_key(&port) {
                open.extend(forward(cluster, port).await.map(|listening| (port, listening)));
            }
            let local = open.get(&port).filter(|_| protocol == "TCP").map(|(local, _)| *local);
            forwarded.push(ForwardedPort { local, port, protocol, users });
        }
        publisher.send_replace(forwarded);
        changed.notified().await;
    }
}

async fn forward(cluster: &DevCluster, port: u16) -> Option<(u16, AbortOnDropHandle<()>)> {
    // Those of a stopped cluster must stay free too.
    let reserved: Vec<u16> =
        DevCluster::all().iter().flatten().flat_map(|it| [it.api_port, it.registry_port]).collect();
    for local in candidates(port).filter(|local| !reserved.contains(local)) {
        let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, local)).await else { continue };
        let local = listener.local_addr().ok()?.port();
        let nodes = NodeDialer::new(cluster.nodes().iter().map(|node| node.address), port);
        return Some((local, AbortOnDropHandle::new(spawn(relay::serve(listener, nodes)))));
    }
    None
}

/// The last one lets the kernel choose.
fn candidates(port: u16) -> impl Iterator<Item = u16> {
    let unprivileged = if port < 1024 { port + ABOVE_PRIVILEGED } else { port };
    std::iter::once(port).chain((unprivileged..=u16::MAX).step_by(STEP)).chain([0])
}

fn wanted_ports(
    services: &[Arc<Service>],
    ingresses: &[Arc<Ingress>],
    gateways: &[Arc<GatewayListeners>],
) -> WantedPorts {
    fn named(kind: &str, object: &impl Cached) -> String {
        format!("{kind} {}/{}", object.namespace(), object.name())
    }
    let mut wanted = WantedPorts::new();
    let mut add = |port: u16, protocol: &str, user: String| {
        let protocol = if matches!(protocol, "UDP" | "SCTP") { protocol } else { "TCP" };
        if port != 0 {
            wanted.entry((port, protocol.to_owned())).or_default().insert(user);
        }
    };
    for service in services {
        // A load balancer without an address waits for a port that another one has.
        let is_balanced = service.spec.kind == "LoadBalancer" && !service.status.load_balancer.ingress.is_empty();
        for port in &service.spec.ports {
            for number in [port.node_port].into_iter().chain(is_balanced.then_some(port.port)) {
                add(number, &port.protocol, named("Service", &**service));
            }
        }
    }
    for ingress in ingresses {
        [80, 443].into_iter().for_each(|port| add(port, "TCP", named("Ingress", &**ingress)));
    }
    for gateway in gateways {
        gateway.spec.listeners.iter().for_each(|it| add(it.port, &it.protocol, named("Gateway", &**gateway)));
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
        let wanted = wanted_ports(&services, &[Arc::default()], &[]);
        let found: Vec<_> = wanted.keys().map(|(port, protocol)| format!("{port}/{protocol}")).collect();
        assert_eq!(found, ["80/TCP", "443/TCP", "4000/TCP", "30002/UDP", "30003/TCP"]);
    }

    #[test]
    fn a_taken_port_gives_way_to_a_similar_one() {
        assert_eq!(candidates(80).take(3).collect::<Vec<_>>(), [80, 8080, 18080]);
        assert_eq!(candidates(50080).collect::<Vec<_>>(), [50080, 50080, 60080, 0]);
    }
}
