//! Brings `flannel-backend` and `pod-mtu` to running nodes: see `overlay::transport`.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use apimachinery::json;
use apimachinery::meta::ObjectExt as _;
use client::{Api, Client, Informers, WatchScope};
use cluster_settings::STORE_KEY;
use component_base::Shutdown;
use config::NodeOptions;
use config::cluster_wide::RULES;
use futures::FutureExt as _;
use kube::api::{Patch, PatchParams};
use overlay::orders;
use overlay::peer::Node;
use overlay::transport::{ClusterTransport, ORDER};
use storage::{ListOptions, NewObject, SelectorAttributes, Storage, StoredObject, UpdateChange};

use super::stored;

pub const KEYS: [&str; 2] = ["flannel-backend", "pod-mtu"];
const NODES: &str = "/registry/core/nodes/";
const RETRY: Duration = Duration::from_secs(1);

/// Fails with all nodes that cannot follow `options`.
pub fn check_nodes(storage: &Storage, options: &NodeOptions) -> anyhow::Result<()> {
    let Ok(backend) = options.flannel_backend().parse() else { return Ok(()) };
    let mut obstacles = Vec::new();
    for node in &storage.list(NODES, &ListOptions::default())?.items {
        obstacles.extend(orders::obstacle(&json::from_slice(node.body())?, backend));
    }

    ensure!(obstacles.is_empty(), "not all nodes can use that pod network. {}", obstacles.join(". "));
    Ok(())
}

/// Nodes would give WireGuard's packets to a Service or a pod with its port, such as the user's own VPN.
pub fn check_port(storage: &Storage, options: &NodeOptions) -> anyhow::Result<()> {
    if options.flannel_backend() != overlay::Backend::WireGuard.as_str() {
        return Ok(());
    }

    let port = options.wireguard_port;
    for service in storage.list("/registry/core/services/", &ListOptions::default())?.items.iter().map(|it| it.decode())
    {
        let is_balancer = service.str_at("spec/type") == "LoadBalancer";
        let mut udp = service.array_at("spec/ports").iter().filter(|entry| entry["protocol"] == "UDP");
        ensure!(
            !udp.any(|entry| entry["nodePort"] == port || is_balancer && entry["port"] == port),
            "the Service {}/{} has UDP {port}; change that, or give all machines another wireguard-port",
            service.str_at("metadata/namespace"),
            service.name()
        );
    }

    for pod in storage.list("/registry/core/pods/", &ListOptions::default())?.items.iter().map(|it| it.decode()) {
        let mut ports = pod.array_at("spec/containers").iter().flat_map(|container| container.array_at("ports"));
        ensure!(
            !ports.any(|entry| entry["protocol"] == "UDP" && entry["hostPort"] == port),
            "the pod {}/{} has the host port UDP {port}; change that, or give all machines another wireguard-port",
            pod.str_at("metadata/namespace"),
            pod.name()
        );
    }
    Ok(())
}

/// A snapshot can have orders from before the change to WireGuard, and nodes would obey them. A restored server removes them
/// before it serves the API, and does not start if that fails.
pub async fn drop_clear_orders(options: &NodeOptions, storage: &Storage) -> anyhow::Result<()> {
    if options.flannel_backend() != overlay::Backend::WireGuard.as_str() {
        return Ok(());
    }

    for stored in &storage.list(NODES, &ListOptions::default())?.items {
        let node: Node = json::from_slice(stored.body())?;
        if node.order().is_some_and(|order| order.backend != overlay::Backend::WireGuard) {
            let updating = storage.guaranteed_update(stored.key(), |current| {
                let change = UpdateChange::Put(without_order(current.as_ref().unwrap_or(stored)));
                std::future::ready(Ok::<_, Infallible>(change)).boxed()
            });
            updating.await.with_context(|| format!("cannot remove {ORDER} from the Node {}", node.metadata.name))?;
        }
    }
    Ok(())
}

/// This keeps the Node's attributes for selectors itself, because the registry does not exist yet.
fn without_order(stored: &StoredObject) -> NewObject {
    let mut node = stored.decode();
    if let Some(annotations) = node["metadata"]["annotations"].as_object_mut() {
        annotations.remove(ORDER);
    }

    let before = stored.attributes();
    let labels =
        node.labels().into_iter().flatten().filter_map(|(key, _)| Some((key.into(), before.label(key)?.into())));
    let fields = ["spec.unschedulable"].into_iter().filter_map(|path| Some((path.into(), before.field(path)?.into())));
    NewObject::encode(&node, SelectorAttributes { labels: labels.collect(), fields: fields.collect() })
}

/// Every server runs this, and writes only while its own values are those of the store. So two never contradict each other.
pub fn start_orders(options: &NodeOptions, storage: Storage, client: Client, shutdown: &Shutdown) {
    let Ok(backend) = options.flannel_backend().parse() else { return };
    let goal = ClusterTransport { backend, mtu: options.pod_mtu };
    shutdown.spawn_until_triggered(keep_orders(goal, storage, Informers::new(client, shutdown.clone())));
}

async fn keep_orders(goal: ClusterTransport, storage: Storage, informers: Informers) {
    let nodes = informers.get::<Node>(WatchScope::all());
    let mut changes = nodes.subscribe();
    loop {
        let seen = storage.revision().get();
        let mut has_failed = false;
        for node in nodes.store().list() {
            if orders::needs_order(&node, goal) && stored_goal(&storage) == Some(goal) {
                has_failed |= !write_order(informers.client(), &node, goal).await;
            }
        }

        let differing_node = async {
            while !changes.next().await?.new.is_some_and(|node| orders::needs_order(&node, goal)) {}
            Some(())
        };
        tokio::select! {
            Some(()) = differing_node => {}
            () = stored::changed(&storage, STORE_KEY, seen) => {}
            () = tokio::time::sleep(RETRY), if has_failed => {}
        }
    }
}

fn stored_goal(storage: &Storage) -> Option<ClusterTransport> {
    let values = stored::read(storage).1.ok()?.values(&RULES);
    let [backend, mtu] = KEYS.map(|key| values.get(key).map(|value| value.joined()));
    Some(ClusterTransport {
        backend: backend.map(|text| text.parse()).transpose().ok()?.unwrap_or_default(),
        mtu: mtu.and_then(|text| text.parse().ok()),
    })
}

/// The version keeps a server that lags from replacing a later order. Returns whether the order is written.
async fn write_order(client: &Client, node: &Node, goal: ClusterTransport) -> bool {
    let order = serde_json::to_string(&goal).unwrap_or_default();
    let version = &node.metadata.resource_version;
    let patch = serde_json::json!({"metadata": {"resourceVersion": version, "annotations": {ORDER: order}}});

    let nodes: Api<k8s_openapi::api::core::v1::Node> = Api::all(client.clone());
    let outcome = nodes.patch(&node.metadata.name, &PatchParams::default(), &Patch::Merge(&patch)).unread().await;
    if let Err(error) = &outcome {
        tracing::debug!(%error, node = node.metadata.name, "cannot write the pod network's settings; retrying");
    }
    outcome.is_ok()
}
