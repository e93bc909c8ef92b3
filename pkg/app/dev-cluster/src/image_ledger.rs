//! The latest load or push of each image, in order. A node replays the entries that it has not seen, so the latest image
//! wins also on a node that was off or is added later.

use std::fs;
use std::path::{Path, PathBuf};

use component_base::durable;
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::control::{self, NodeRequest};
use crate::record::{self, DevCluster, DevNode};

/// Tools such as Tilt push each build under a new tag.
const PUSHES_MAX: usize = 500;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ImageEvent {
    /// The archive is alone in a directory within the cluster's.
    Load(PathBuf),
    /// The number is random.
    Push(u64),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LedgerEntry {
    pub event: ImageEvent,
    /// The names that no later entry has.
    pub names: Vec<String>,
}

pub(crate) fn read(directory: &Path) -> anyhow::Result<Vec<LedgerEntry>> {
    record::read_or_default(&directory.join("images/ledger.json"))
}

fn append(directory: &Path, new: LedgerEntry) -> anyhow::Result<()> {
    fs::create_dir_all(directory.join("images"))?;
    let _turn = record::lock(&directory.join("images"))?;
    let mut entries = read(directory)?;
    for entry in &mut entries {
        entry.names.retain(|name| !new.names.contains(name));
    }
    let pushes = entries.iter_mut().rev().filter(|entry| matches!(entry.event, ImageEvent::Push(_)));
    for entry in pushes.skip(PUSHES_MAX) {
        entry.names.clear();
    }

    let (outdated, kept): (Vec<_>, Vec<_>) = entries.into_iter().chain([new]).partition(|entry| entry.names.is_empty());
    durable::write_private(&directory.join("images/ledger.json"), &serde_json::to_vec(&kept)?)?;
    for entry in outdated {
        if let ImageEvent::Load(archive) = entry.event {
            // What stays by mistake goes with the cluster.
            let archive = directory.join(archive);
            let _ = fs::remove_file(&archive).and_then(|()| archive.parent().map_or(Ok(()), fs::remove_dir));
        }
    }
    Ok(())
}

pub(crate) fn note_load(directory: &Path, archive: &Path, names: Vec<String>) -> anyhow::Result<()> {
    append(directory, LedgerEntry { event: ImageEvent::Load(archive.to_owned()), names })
}

/// Returns when the running nodes have dropped their copies of `image`, which is a repository with a tag.
pub(crate) async fn note_push(directory: PathBuf, image: &str) -> anyhow::Result<()> {
    let cluster = DevCluster::read(directory)?;
    let names = cluster.registry_hosts().iter().map(|host| format!("{host}/{image}")).collect();
    append(&cluster.directory, LedgerEntry { event: ImageEvent::Push(rand::random()), names })?;
    sync(&cluster, &cluster.nodes()).await;
    Ok(())
}

/// Waits until those of these nodes that run have caught up.
pub(crate) async fn sync(cluster: &DevCluster, nodes: &[DevNode]) {
    async fn sync_node(cluster: &DevCluster, node: &DevNode) {
        if cluster.status(node).await.is_some_and(|status| status.is_running && status.has_kubelet)
            && let Err(error) =
                control::call::<()>(&cluster.directory, &node.name, &NodeRequest::SyncImages, control::IMPORT_LIMIT)
                    .await
        {
            tracing::warn!("{} lacks the latest images: {error:#}", node.name);
        }
    }
    join_all(nodes.iter().map(|node| sync_node(cluster, node))).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_archive_stays_until_all_its_images_are_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let directory = crate::record::tests::example(directory.path()).directory;
        let archive = Path::new("load/image.tar");
        fs::create_dir(directory.join("load")).unwrap();
        fs::write(directory.join(archive), "").unwrap();
        note_load(&directory, archive, vec!["localhost:5001/a:1".into(), "localhost:5001/b:1".into()]).unwrap();

        note_push(directory.clone(), "a:1").await.unwrap();
        assert_eq!(read(&directory).unwrap()[0].names, ["localhost:5001/b:1"]);
        assert!(directory.join(archive).exists());
        note_push(directory.clone(), "b:1").await.unwrap();
        assert!(!directory.join("load").exists());
    }
}
