//! A reset is the administrator's word that the servers which stay silent are off. So their Nodes and pods are deleted, and
//! their claims start from copies if their classes or a person allow that. A machine that answers keeps everything.
//!
//! [`forecast`] tells before the reset what each claim would get. The reset leaves the agreed part in a file, which the next
//! start works off. `plan` has the decisions of that start.

pub mod forecast;
mod plan;

use std::path::{Path, PathBuf};
use std::time::Duration;

use backup::presence::Presence;
use client::{Api, Cached as _, Client};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_base::task::spawn_blocking;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{DeleteParams, ListParams, PostParams, Preconditions};
use storage::Storage;
use volume_api::volume_operation::VolumeOperation;
use volume_plan::{observe, survey};

pub use self::plan::DroppedServer;
use crate::error::Error;
use crate::{files, inheritance};

const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// The nodes with the copies have about five minutes to report them. A much later promotion would be a surprise.
const ROUNDS_MAX: usize = 25;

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

/// Takes the work of the dropped servers in the background, if a reset has left any, and awaits their return.
pub fn start(client: Client, storage: Storage, data_dir: PathBuf, shutdown: &Shutdown) {
    inheritance::start(client.clone(), shutdown);
    if !path(&data_dir).exists() {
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
    let mut dropped: Vec<DroppedServer> = files::read(&path(data_dir))?.unwrap_or_default();
    dropped = still_silent(dropped).await;
    for server in &dropped {
        let node = Api::<Node>::all(client.clone()).get_opt(&server.name).await?;
        if plan::is_gone(&server.name, node.as_ref(), &member_names(storage).await) {
            tracing::warn!(
                server = server.name,
                "deleting the Node and the pods of a server that the reset has dropped"
            );
            retire(client, &server.name).await?;
        }
    }

    let mut pauses = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
    for _ in 0..ROUNDS_MAX {
        let members = member_names(storage).await;
        dropped.retain(|server| !members.contains(&server.name));
        if !promote_copies(client, &dropped).await? {
            break;
        }
        pauses.wait().await;
        dropped = still_silent(dropped).await;
    }
    files::remove(&path(data_dir))
}

/// Leaves out the servers whose machines have been switched on since the reset.
async fn still_silent(dropped: Vec<DroppedServer>) -> Vec<DroppedServer> {
    let mut silent = Vec::new();
    for server in dropped {
        if is_machine_on(server.address.clone()).await {
            tracing::warn!(server = server.name, "the machine of a dropped server is on; leaving its work to it");
        } else {
            silent.push(server);
        }
    }
    silent
}

/// Whether anything answers at `address`, if only with a refusal.
pub async fn is_machine_on(address: String) -> bool {
    spawn_blocking(move || Presence::at(&address).is_machine_on()).await.unwrap_or(true)
}

async fn member_names(storage: &Storage) -> Vec<String> {
    storage.members().await.into_iter().map(|member| member.name).collect()
}

/// Returns whether volumes still wait.
async fn promote_copies(client: &Client, dropped: &[DroppedServer]) -> kube::Result<bool> {
    // In this order, an operation that ends in between is not repeated.
    let operations = survey::running_operations(client).await?;
    let mut facts = observe::read(client, None).await?;
    facts.operations = operations;

    let plan = plan::promotions(&facts, dropped);
    for operation in &plan.operations {
        let namespace = operation.namespace();
        tracing::warn!(
            namespace,
            claims = operation.spec.claims.join(", "),
            "starting PVCs from their copies after the reset"
        );
        Api::<VolumeOperation>::namespaced(client.clone(), namespace).create(&PostParams::default(), operation).await?;
    }
    Ok(plan.is_unfinished)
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
