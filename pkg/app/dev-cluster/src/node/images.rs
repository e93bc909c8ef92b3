//! Imports archives on a node, and follows the cluster's [`image_ledger`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use component_base::backoff::Backoff;
use component_base::durable;
use cri::ImageService as _;
use kubelet_images::import::command::NodeImageStore;
use tokio::sync::Mutex;

use super::settings::ServiceFacts;
use crate::driver::root_fs::{NODE_STATE, SHARED};
use crate::image_ledger::{self, ImageEvent};
use crate::record;

/// After a boot, containerd starts only when the node has joined.
const RUNTIME_LIMIT: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct NodeImages {
    /// The order of the changes decides which image wins.
    turn: Mutex<()>,
}

impl NodeImages {
    /// Returns the names of the images. The command adds the archive to the ledger afterwards.
    pub async fn import(&self, facts: &ServiceFacts, archive: PathBuf) -> anyhow::Result<Vec<String>> {
        if !facts.has_kubelet {
            return Ok(Vec::new());
        }
        self.catch_up(facts).await?;

        let _turn = self.turn.lock().await;
        let names = import(&store(facts)?, &archive).await?;
        note_seen(ImageEvent::Load(archive))?;
        Ok(names)
    }

    pub async fn catch_up(&self, facts: &ServiceFacts) -> anyhow::Result<()> {
        let _turn = self.turn.lock().await;
        let seen: Vec<ImageEvent> = record::read_or_default(&seen_file())?;
        let mut entries = image_ledger::read(SHARED.as_ref())?;
        entries.retain(|entry| !seen.contains(&entry.event));
        if entries.is_empty() || !facts.has_kubelet {
            return Ok(());
        }

        let store = store(facts)?;
        let deadline = Instant::now() + RUNTIME_LIMIT;
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(100));
        while (store.runtime.list_images().await.is_err() || !store.root_dir.exists()) && Instant::now() < deadline {
            backoff.wait().await;
        }
        for entry in entries {
            match &entry.event {
                ImageEvent::Load(archive) => drop(import(&store, archive).await?),
                ImageEvent::Push(_) => store.forget(&entry.names).await?,
            }
            note_seen(entry.event)?;
        }
        Ok(())
    }
}

/// The name and the size of each image.
pub(super) async fn list(facts: &ServiceFacts) -> anyhow::Result<Vec<(String, u64)>> {
    let images = if facts.has_kubelet { store(facts)?.runtime.list_images().await? } else { Vec::new() };
    Ok(images.iter().flat_map(|image| image.repo_tags.iter().map(|name| (name.clone(), image.size))).collect())
}

fn store(facts: &ServiceFacts) -> anyhow::Result<NodeImageStore> {
    Ok(NodeImageStore {
        runtime: cri::RemoteRuntime::new(&format!("unix://{}/containerd/containerd.sock", facts.run_dir.display()))?,
        root_dir: facts.data_dir.join("agent/kubelet"),
        adds_short_names: true,
    })
}

async fn import(store: &NodeImageStore, archive: &Path) -> anyhow::Result<Vec<String>> {
    let names = store.import(&Path::new(SHARED).join(archive), Arc::new(|_, _| {})).await?;
    store.remove_replaced(&names).await?;
    Ok(names)
}

fn seen_file() -> PathBuf {
    Path::new(NODE_STATE).join("images.json")
}

fn note_seen(event: ImageEvent) -> anyhow::Result<()> {
    let entries = image_ledger::read(SHARED.as_ref())?;
    let mut seen: Vec<ImageEvent> = record::read_or_default(&seen_file())?;
    seen.retain(|known| match known {
        ImageEvent::Load(archive) => Path::new(SHARED).join(archive).exists(),
        ImageEvent::Push(_) => entries.iter().any(|entry| entry.event == *known),
    });
    seen.push(event);
    Ok(durable::write_private(&seen_file(), &serde_json::to_vec(&seen)?)?)
}
