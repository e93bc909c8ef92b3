//! Asks the agents to follow the servers' keys, by an annotation on their Nodes. An agent that is away finds it later.

use std::time::Duration;

use client::{Api, Client, Informers, WatchScope};
use component_base::Shutdown;
use join::protocol::{KEYS_KNOWN, KEYS_WANTED};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::time::Instant;

/// How long to wait for the next agent to follow. A change of the controllers' leader fits in.
const PATIENCE: Duration = Duration::from_secs(45);

fn annotation<'a>(node: &'a Node, key: &str) -> Option<&'a String> {
    node.metadata.annotations.as_ref()?.get(key)
}

/// Returns the names of the nodes that have not followed to `generation`.
pub(crate) async fn follow(admin: &Client, generation: u64, servers: &[String]) -> Result<Vec<String>, kube::Error> {
    let stop = Shutdown::new();
    let _stop = stop.token().drop_guard();
    let nodes = Informers::new(admin.clone(), stop).get::<Node>(WatchScope::all());
    let mut changes = nodes.subscribe();
    let api = Api::<Node>::all(admin.clone());
    let wanted = generation.to_string();
    nodes.synced().await;
    let mut fewest = usize::MAX;
    let mut deadline = Instant::now();
    let mut asked = std::collections::HashSet::new();
    loop {
        while changes.try_next().is_some() {}
        let mut behind = Vec::new();
        for node in nodes.store().list().iter().filter(|node| annotation(node, KEYS_KNOWN) != Some(&wanted)) {
            let Some(name) = node.metadata.name.clone().filter(|name| !servers.contains(name)) else { continue };
            if annotation(node, KEYS_WANTED) != Some(&wanted)
                && asked.insert((name.clone(), node.metadata.resource_version.clone()))
            {
                let patch = Patch::Merge(json!({ "metadata": { "annotations": { KEYS_WANTED: wanted } } }));
                match api.patch(&name, &PatchParams::default(), &patch).await {
                    Err(kube::Error::Api(status)) if status.code == 404 => continue,
                    patched => drop(patched?),
                }
            }
            behind.push(name);
        }
        if behind.len() < fewest {
            (fewest, deadline) = (behind.len(), Instant::now() + PATIENCE);
        }
        if behind.is_empty() || tokio::time::timeout_at(deadline, changes.next()).await.is_err() {
            behind.sort();
            return Ok(behind);
        }
    }
}
