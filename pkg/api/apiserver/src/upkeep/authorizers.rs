//! Keeps the data of the authorizers up to date: roles, bindings, pods and volumes, through watches in this process.

use std::sync::Arc;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use apimachinery::watch::EventType;
use auth::node::{Kind, NodeGraph};
use auth::rbac::Policy;
use component_base::task::supervise;
use futures::StreamExt as _;
use model::Resource;
use registry::{ListPage, ListQuery, Registry, StoredObject, WatchEvent, WatchQuery};
use serde_json::Value;

use super::bootstrap;
use crate::state::State;

/// Receives the changes of one resource.
type Sink = Arc<dyn Fn(&Resource, EventType, &StoredObject) + Send + Sync>;

const RBAC: &str = "rbac.authorization.k8s.io";
const RBAC_KINDS: [&str; 4] = ["clusterroles", "roles", "clusterrolebindings", "rolebindings"];
/// The kinds in the node authorizer's graph.
const NODE_KINDS: [(&str, &str, Kind); 4] = [
    ("", "pods", Kind::Pod),
    ("", "persistentvolumes", Kind::Volume),
    ("storage.k8s.io", "volumeattachments", Kind::VolumeAttachment),
    ("resource.k8s.io", "resourceslices", Kind::ResourceSlice),
];

/// Loads all objects once, then follows changes until shutdown.
pub async fn start(server: &Arc<State>) -> ApiResult<()> {
    let registry = &server.config.registry;
    let policy = server.config.policy.clone();
    let changed = server.roles_changed.clone();
    let follow_policy: Sink = Arc::new(move |_, kind, stored| {
        let object = stored.decode();
        feed_policy(&policy, kind, &object);
        if object.kind() == "ClusterRole" {
            changed.notify_one();
        }
    });
    let graph = server.config.node_graph.clone();
    let follow_graph: Sink = Arc::new(move |resource, kind, stored| feed_graph(&graph, resource, kind, stored));
    let roles = RBAC_KINDS.map(|plural| (RBAC, plural, &follow_policy));
    let nodes = NODE_KINDS.map(|(group, plural, _)| (group, plural, &follow_graph));
    for (group, plural, sink) in roles.into_iter().chain(nodes) {
        if registry.built_in().newest(group, plural).is_none() {
            continue;
        }
        let mut first = load(registry, group, plural, sink)?;
        let (server, sink) = (server.clone(), sink.clone());
        let shutdown = server.shutdown.clone();
        supervise("authorizer-feed", &shutdown, move || {
            let (server, sink) = (server.clone(), sink.clone());
            let page = first.take();
            async move { follow(&server, group, plural, &sink, page).await }
        });
    }
    let aggregating = server.clone();
    supervise("clusterrole-aggregation", &server.shutdown, move || {
        let server = aggregating.clone();
        async move { aggregate(&server).await }
    });
    Ok(())
}

/// Writes the effective rules into every aggregating ClusterRole whenever ClusterRoles change.
async fn aggregate(server: &State) -> ApiResult<()> {
    loop {
        bootstrap::write_aggregated(server).await?;
        server.roles_changed.notified().await;
    }
}

/// Passes on all current objects.
fn load(registry: &Registry, group: &str, plural: &str, sink: &Sink) -> ApiResult<Option<ListPage>> {
    let Some(found) = registry.built_in().newest(group, plural) else { return Ok(None) };
    let page = registry.list(found.resource, None, &ListQuery::default())?;
    for stored in &page.items {
        sink(found.resource, EventType::Added, stored);
    }
    Ok(Some(page))
}

/// Replaces all objects after a watch fell behind: permissions that were revoked in the meantime must not remain.
fn reload(server: &State, group: &str, plural: &str, sink: &Sink) -> ApiResult<Option<ListPage>> {
    let registry = &*server.config.registry;
    if group == RBAC {
        let all = RBAC_KINDS.iter().flat_map(|plural| registry.read_all(RBAC, plural, ""));
        server.config.policy.replace(all.map(|stored| stored.decode()));
    }
    let Some(page) = load(registry, group, plural, sink)? else { return Ok(None) };
    let node_kind = NODE_KINDS.iter().find(|kind| (kind.0, kind.1) == (group, plural));
    if let (Some((_, _, kind)), Some(found)) = (node_kind, registry.built_in().newest(group, plural)) {
        let live = page.items.iter().map(|stored| registry::split_key(found.resource, stored.key()));
        server.config.node_graph.retain(*kind, &live.collect());
    }
    Ok(Some(page))
}

async fn follow(server: &State, group: &str, plural: &str, sink: &Sink, first: Option<ListPage>) -> ApiResult<()> {
    let registry = &*server.config.registry;
    let Some(found) = registry.built_in().newest(group, plural) else { return Ok(()) };
    let page = match first {
        Some(page) => Some(page),
        None => reload(server, group, plural, sink)?,
    };
    let Some(revision) = page.map(|page| page.revision) else { return Ok(()) };
    let query = WatchQuery { resource_version: revision.to_string(), ..WatchQuery::default() };
    let mut watch = registry.watch(found.resource, None, query)?;
    while let Some(event) = watch.next().await {
        if let WatchEvent::Change { kind, object } = event? {
            sink(found.resource, kind, &object);
        }
    }
    Ok(())
}

fn feed_policy(policy: &Policy, kind: EventType, object: &Value) {
    match kind {
        EventType::Deleted => policy.delete(object),
        _ => policy.upsert(object),
    }
}

fn feed_graph(graph: &NodeGraph, resource: &Resource, kind: EventType, stored: &StoredObject) {
    let (namespace, name) = registry::split_key(resource, stored.key());
    match (resource.kind, kind == EventType::Deleted) {
        ("Pod", false) => {
            let node = stored.attributes().field("spec.nodeName").unwrap_or_default();
            let pod = stored.clone();
            graph.upsert_pod((namespace, name), node, move || pod.decode());
        }
        ("Pod", true) => graph.delete_pod(namespace, name),
        ("PersistentVolume", false) => graph.upsert_volume(&stored.decode()),
        ("PersistentVolume", true) => graph.delete_volume(name),
        ("VolumeAttachment", false) => graph.upsert_volume_attachment(&stored.decode()),
        ("VolumeAttachment", true) => graph.delete_volume_attachment(name),
        ("ResourceSlice", false) => graph.upsert_resource_slice(&stored.decode()),
        ("ResourceSlice", true) => graph.delete_resource_slice(name),
        _ => {}
    }
}
