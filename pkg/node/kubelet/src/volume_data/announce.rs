//! Changes the Node's annotation [`CHANGED`], so that the controller asks for a new report. A node that never had a volume
//! writes nothing.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::{Api, Client};
use component_base::backoff::Backoff;
use component_base::watcher::{DirectoryWatcher, WatchFlags};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kubelet_base::failures::in_time;
use kubelet_base::warn_once;
use serde_json::json;
use volume_api::inventory::{CHANGED, announcement};
use volume_copy::holdings;

use crate::followed_cluster::ClusterError;
use crate::kubelet::Kubelet;
use crate::volume_disks::VolumeDisks;

/// The least time between two writes, and between two searches for directories to watch.
const PAUSE: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(8);
/// For each root. A machine has few inotify instances; a job or a mount notices the loss of a further directory.
const WATCHES_MAX: usize = 8;

/// Runs until dropped.
pub async fn run(kubelet: Arc<Kubelet>) {
    let (Some(client), Some(node)) = (&kubelet.config.client, &kubelet.node) else {
        return std::future::pending().await;
    };
    let announcing = async {
        let mut changes = node.subscribe();
        let mut mark: u32 = rand::random();
        loop {
            tokio::select! {
                () = kubelet.volume_disks.changed.notified() => mark = mark.wrapping_add(1),
                // The change may be a restore.
                Some(_) = changes.next() => {}
            }
            let mut backoff = Backoff::new(PAUSE, RETRY_MAX);
            while let Err(error) = announce(&kubelet, client, mark).await {
                tracing::debug!(%error, "cannot announce a change of the volumes' data, retrying");
                backoff.wait().await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::join!(announcing, watch_disks(&kubelet.volume_disks));
}

async fn announce(kubelet: &Kubelet, client: &Client, mark: u32) -> Result<(), ClusterError> {
    let Some(node) = kubelet.own_node() else { return Ok(()) };
    let present = node.metadata.annotations.as_ref().and_then(|all| all.get(CHANGED));
    // A reinstalled machine knows no root, but its Node has the annotation.
    if present.is_none() && kubelet.volume_disks.roots().is_empty() {
        return Ok(());
    }

    let wanted = announcement(&kubelet.cluster.id().await?.unwrap_or_default(), mark, &kubelet.volume_disks.run);
    if present != Some(&wanted) {
        let nodes: Api<Node> = Api::all(client.clone());
        let patch = Patch::Merge(json!({"metadata": {"annotations": {CHANGED: wanted}}}));
        in_time(nodes.patch(&kubelet.config.node_name, &PatchParams::default(), &patch).unread()).await?;
    }
    Ok(())
}

/// Notices that a volume's directory is deleted or renamed, or that its disk is unmounted.
async fn watch_disks(disks: &VolumeDisks) {
    let mut watches = Vec::new();
    let mut has_changed = false;
    loop {
        // The old watches cover the time until the new ones exist.
        let roots = disks.roots();
        let renewed = join_all(roots.iter().map(|root| watch_root(disks, root))).await.into_iter().flatten().collect();
        let old: Vec<DirectoryWatcher> = std::mem::replace(&mut watches, renewed);
        if has_changed || old.len() != watches.len() || tokio::time::timeout(PAUSE, any_event(&old)).await.is_ok() {
            disks.changed.notify_one();
        }
        drop(old);

        has_changed = tokio::select! {
            () = any_event(&watches) => true,
            () = disks.grown.notified() => false,
        };
        tokio::time::sleep(PAUSE).await;
    }
}

async fn any_event(watches: &[DirectoryWatcher]) {
    let mut events: FuturesUnordered<_> = watches.iter().map(DirectoryWatcher::changed).collect();
    if events.next().await.is_none() {
        std::future::pending().await
    }
}

/// Watches the root, and the parents of the volumes that a `pathPattern` puts deeper.
async fn watch_root(disks: &VolumeDisks, root: &Path) -> Vec<DirectoryWatcher> {
    let path = root.to_owned();
    let watching = disks.on_root(root, move || {
        let mut parents: Vec<PathBuf> = vec![path.clone()];
        for location in holdings::volumes_in(&path, Path::new(""))? {
            let parent = path.join(location.split().0);
            if parents.len() < WATCHES_MAX && !parents.contains(&parent) {
                parents.push(parent);
            }
        }
        let events = WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::DELETE_SELF | WatchFlags::MOVE_SELF;
        parents.iter().filter(|parent| parent.is_dir()).map(|parent| DirectoryWatcher::new(parent, events)).collect()
    });
    watching.await.unwrap_or_else(|error: io::Error| {
        warn_once!((), error, "cannot watch the directories of volumes");
        Vec::new()
    })
}
