//! Recreates deleted objects that the cluster needs: the `kubernetes` Service and its endpoints, `kube-node-lease`, and
//! the ConfigMap for extension API servers.

use std::sync::Arc;

use apimachinery::ApiResult;
use apimachinery::watch::EventType;
use component_base::task::supervise;
use futures::StreamExt as _;
use registry::{SelectionPredicate, WatchEvent, WatchQuery};

use super::bootstrap;
use crate::state::ServerState;

/// Group, resource, namespace, name. The other system namespaces cannot be deleted.
type Kept = (&'static str, &'static str, Option<&'static str>, &'static str);

const KEPT: [Kept; 5] = [
    ("", "services", Some("default"), "kubernetes"),
    ("", "endpoints", Some("default"), "kubernetes"),
    ("discovery.k8s.io", "endpointslices", Some("default"), "kubernetes"),
    ("", "namespaces", None, "kube-node-lease"),
    ("", "configmaps", Some("kube-system"), "extension-apiserver-authentication"),
];

/// Watches these objects until shutdown.
pub fn start(server: &Arc<ServerState>) {
    let publishing = server.clone();
    supervise("client-authorities", &server.shutdown, move || publish_authorities(publishing.clone()));
    // There are no endpoints if this server only has a loopback address.
    let reachable = !server.config.advertised().is_loopback();
    for kept in KEPT.into_iter().filter(|(_, plural, ..)| reachable || !plural.starts_with("endpoint")) {
        let server = server.clone();
        let shutdown = server.shutdown.clone();
        supervise("bootstrap-upkeep", &shutdown, move || {
            let server = server.clone();
            async move { keep(&server, kept).await }
        });
    }
}

/// Updates the ConfigMap for extension API servers when the CAs are replaced.
async fn publish_authorities(server: Arc<ServerState>) -> ApiResult<()> {
    let authorities = &server.config.client_authorities;
    let mut clients = authorities.clients.roots().changes();
    let mut proxies = authorities.request_header.changes();
    loop {
        bootstrap::publish_authorities(&server).await?;
        tokio::select! {
            _ = clients.changed() => {}
            _ = proxies.changed() => {}
        }
    }
}

async fn keep(server: &ServerState, (group, plural, namespace, name): Kept) -> ApiResult<()> {
    let registry = &*server.config.registry;
    let Some(found) = registry.built_in().newest(group, plural) else { return Ok(()) };
    let selection = SelectionPredicate::parse(found.resource, "", &format!("metadata.name={name}"))?;
    // Starts at the newest revision: startup, or the restore below, has written everything up to then.
    let from = registry.revision();
    let query = WatchQuery { selection, resource_version: from.to_string(), ..WatchQuery::default() };
    let mut watch = registry.watch(found.resource, namespace, query)?;
    if registry.read(group, plural, namespace.unwrap_or(""), name).is_none() {
        bootstrap::restore(server).await?;
    }
    while let Some(event) = watch.next().await {
        if matches!(event?, WatchEvent::Change { kind: EventType::Deleted, .. }) {
            bootstrap::restore(server).await?;
        }
    }
    Ok(())
}
