//! A reset is the administrator's word that the servers which stay silent are off. The reset leaves their names in a file,
//! and the next start deletes their Nodes and pods. A machine that answers keeps everything.
//!
//! Their PVCs are the business of `coracle recover`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use backup::presence::Presence;
use client::{Api, Cached as _, Client};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_base::task::spawn_blocking;
use failover::suspicion::is_server;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{DeleteParams, ListParams, Preconditions};
use serde::{Deserialize, Serialize};
use storage::Storage;

use crate::error::Error;
use crate::{files, inheritance};

const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// A server that a reset has dropped, and whose machine was silent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DroppedServer {
    pub name: String,
    /// Where it listened for the other servers.
    pub address: String,
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("server/dropped.json")
}

/// Notes the servers that a reset has dropped, beside those of an earlier one that no start has dealt with.
pub fn request(data_dir: &Path, mut dropped: Vec<DroppedServer>) -> Result<(), Error> {
    if dropped.is_empty() {
        return Ok(());
    }
    dropped.extend(files::read::<Vec<DroppedServer>>(&path(data_dir))?.unwrap_or_default());
    files::write(&path(data_dir), &dropped)
}

/// Whether the start after a reset has yet to deal with the dropped servers.
pub fn is_pending(data_dir: &Path) -> bool {
    path(data_dir).exists()
}

/// Takes the work of the dropped servers in the background, if a reset has left any, and awaits their return.
pub fn start(client: Client, storage: Storage, data_dir: PathBuf, shutdown: &Shutdown) {
    inheritance::start(client.clone(), shutdown);
    if !is_pending(&data_dir) {
        return;
    }
    shutdown.spawn_until_triggered(async move {
        let mut pauses = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
        while let Err(error) = run(&client, &storage, &data_dir).await {
            tracing::warn!(%error, "cannot take the work of the servers that the reset has dropped; retrying");
            pauses.wait().await;
        }
    });
}

async fn run(client: &Client, storage: &Storage, data_dir: &Path) -> Result<(), Error> {
    let dropped: Vec<DroppedServer> = files::read(&path(data_dir))?.unwrap_or_default();
    for DroppedServer { name, address } in dropped {
        if is_machine_on(address).await {
            tracing::warn!(server = name, "the machine of a dropped server is on; leaving its work to it");
            continue;
        }
        let node = Api::<Node>::all(client.clone()).get_opt(&name).await?;
        if is_gone(&name, node.as_ref(), &member_names(storage).await) {
            tracing::warn!(server = name, "deleting the Node and the pods of a server that the reset has dropped");
            retire(client, &name).await?;
        }
    }
    files::remove(&path(data_dir))
}

/// Whether a dropped server has not joined again, as a server or as an agent.
fn is_gone(name: &str, node: Option<&Node>, members: &[String]) -> bool {
    node.is_none_or(is_server) && !members.iter().any(|member| member == name)
}

/// Whether anything answers at `address`, if only with a refusal.
pub async fn is_machine_on(address: String) -> bool {
    spawn_blocking(move || Presence::at(&address).is_machine_on()).await.unwrap_or(true)
}

async fn member_names(storage: &Storage) -> Vec<String> {
    storage.members().await.into_iter().map(|member| member.name).collect()
}

/// Deletes the Node and the pods of a machine that is off. If it returns, it gets its labels and taints again.
pub async fn retire(client: &Client, node: &str) -> kube::Result<()> {
    // A webhook whose pod was on that machine may refuse the write until the pod is replaced.
    if let Some(object) = Api::<Node>::all(client.clone()).get_opt(node).await?
        && let Err(error) = inheritance::remember(client, &object).await
    {
        tracing::warn!(node, %error, labels = ?object.metadata.labels, "cannot keep the labels and taints of a Node");
    }
    unless_gone(Api::<Node>::all(client.clone()).delete(node, &DeleteParams::default()).await)?;

    let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
    for pod in Api::<Pod>::all(client.clone()).list(&on_node).await? {
        // Its replacement may have the same name.
        let only_this = Preconditions { uid: pod.metadata.uid.clone(), resource_version: None };
        let at_once = DeleteParams::default().grace_period(0).preconditions(only_this);
        unless_gone(Api::<Pod>::namespaced(client.clone(), pod.namespace()).delete(pod.name(), &at_once).await)?;
    }
    Ok(())
}

fn unless_gone(outcome: kube::Result<()>) -> kube::Result<()> {
    match outcome {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_machine_that_has_joined_again_keeps_its_node() {
        let server: Node =
            from_value(json!({"metadata": {"labels": {failover::suspicion::SERVER_LABEL: "true"}}})).unwrap();
        let members = ["b".to_owned()];
        assert!(is_gone("a", Some(&server), &members) && is_gone("a", None, &members));
        assert!(!is_gone("b", Some(&server), &members) && !is_gone("a", Some(&Node::default()), &members));
    }
}
