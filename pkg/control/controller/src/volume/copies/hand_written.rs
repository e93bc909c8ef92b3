//! Finds the node and the directory of a hand-written volume, so that it gets backups, or notes why it gets none.

use std::time::Duration;

use client::{Api, Cached as _};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use kube::api::{ListParams, PostParams};
use volume_api::hand_written::{BackupObstacle, OBSTACLE};
use volume_api::inventory::{self, DataRole, InventoryRequest};
use volume_api::stamp::DataVersion;
use volume_api::volume::{LocalVolume, affinity_to};
use volume_plan::ClusterFacts;
use volume_plan::hand_written::{backup_node, candidate, newest_backup};

use super::VolumeCopyController;
use super::jobs::StepError;
use crate::skeleton::{Error, SyncResult};

/// No event tells of a new directory.
const RECHECK: Duration = Duration::from_secs(60);

impl VolumeCopyController {
    /// For a volume that is no [`LocalVolume`] yet.
    pub(super) async fn sync_adoption(&self, name: &str) -> SyncResult {
        let Some(object) = self.volumes.get("", name) else { return Ok(None) };
        if self.settings.backups.is_none() {
            return Ok(None);
        }

        let Some(volume) = candidate(&object).filter(LocalVolume::is_bound) else { return Ok(None) };
        let Some(claim) = self.claim_of(&volume).await? else { return Ok(None) };

        // The cache has no mounts.
        let pods: Api<Pod> = Api::namespaced(self.context.client.clone(), claim.namespace());
        let is_used = !self.pods_by_claim.get(&volume.claim.to_string()).is_empty();
        let pods = if is_used { pods.list(&ListParams::default()).await?.items } else { Vec::new() };
        let is_pinned_to = |node: &Node| volume.affinity() == Some(&affinity_to(node));
        let pinned = self.nodes.list().into_iter().find(|node| is_pinned_to(node));
        let outcome = match backup_node(&object, &claim, &pods, pinned.as_ref().map(|node| node.name())) {
            Ok(node) => self.with_directory(LocalVolume { node: node.to_owned(), ..volume }).await,
            Err(obstacle) => Err(obstacle),
        };

        let mut wanted = (*object).clone();
        match &outcome {
            Ok(volume) => wanted = self.with_earlier_directory(volume.clone()).await?.to_object()?,
            Err(why) => {
                drop(wanted.metadata.annotations.get_or_insert_default().insert(OBSTACLE.into(), format!("{why:?}")))
            }
        }
        if wanted != *object {
            let volumes: Api<PersistentVolume> = Api::all(self.context.client.clone());
            volumes.replace(name, &PostParams::default(), &wanted).unread().await?;
        }
        Ok(matches!(outcome, Err(BackupObstacle::NoDirectory | BackupObstacle::SharedDirectory)).then_some(RECHECK))
    }

    /// Asks the node whether the volume's path is a directory there.
    async fn with_directory(&self, mut volume: LocalVolume) -> Result<LocalVolume, BackupObstacle> {
        let others = self.volumes.list();
        if others.iter().filter_map(|it| self.cached(it.name())).any(|other| other.shares_directory_with(&volume)) {
            return Err(BackupObstacle::SharedDirectory);
        }

        let request = InventoryRequest { volumes: vec![volume.location()], with_others: false };
        let report = inventory::read(&self.context.client, &volume.node, &request).await.unwrap_or_default();
        let held = report.held.iter().find(|held| held.role == DataRole::Live).ok_or(BackupObstacle::NoDirectory)?;
        volume.record.directory_born = held.born;
        volume.record.version = Some(DataVersion::after([], &self.settings.cluster, volume.epoch()));
        volume.record.backup.is_expected = true;
        Ok(volume)
    }

    /// If the volume has backups of another directory, the next one fails until a person decides. Otherwise those of a blank
    /// directory would push them out.
    async fn with_earlier_directory(&self, mut volume: LocalVolume) -> Result<LocalVolume, Error> {
        let mut facts = ClusterFacts::default();
        match self.add_backups(&mut facts, std::slice::from_ref(&volume.claim)).await {
            Ok(()) => {}
            Err(StepError::Api(error)) => return Err(error),
            Err(StepError::Outdated) => return Err(Error::Wait("the volume has changed")),
            Err(StepError::Job(error)) => {
                let text = format!("Cannot look for earlier backups: {error}");
                self.tell(&volume, client::EventType::Warning, "BackupFailed", &text);
                return Err(Error::Wait("the backups cannot be listed"));
            }
        }

        let earlier = newest_backup(&volume, &facts.backups.entries).and_then(|backup| backup.description.born);
        volume.record.directory_born = earlier.or(volume.record.directory_born);
        Ok(volume)
    }

    /// Nothing ties a `hostPath` volume without an affinity to its node. Returns the other node that its pods now run on.
    /// The next backup there fails, because the directory is another one.
    pub(super) fn node_after_drift(&self, volume: &LocalVolume) -> Option<String> {
        if !volume.is_hand_written() || volume.operation().is_some() || !volume.is_confirmed_by(&self.settings.cluster)
        {
            return None;
        }

        let mut pods = self.pods_of(volume);
        pods.retain(|pod| pod.phase == "Running" && !pod.is_deleting());
        let node = &pods.first()?.node_name;
        (*node != volume.node && pods.iter().all(|pod| pod.node_name == *node)).then(|| node.to_string())
    }

    pub(super) fn has_pods_elsewhere(&self, volume: &LocalVolume) -> bool {
        volume.is_hand_written()
            && self.pods_of(volume).iter().any(|it| it.node_name != volume.node && !it.is_deleting())
    }
}
