//! Runs the backup of a group of volumes, and records its result.

use client::EventType::Warning;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::ObjectMeta;
use volume_api::hand_written::BackupObstacle;
use volume_api::job::{
    BackupPolicy, ClaimName, CopyMethod, FileRoute, JobOutcome, PRUNE_FAILED, SavePurpose, SaveTask, Task, VolumeToSave,
};
use volume_api::keys;
use volume_api::record::{BackupDescription, VolumeRecord};
use volume_api::retention::Retention;
use volume_api::volume::LocalVolume;

use super::backup::open_request;
use super::jobs::{NodeJob, REPORT_OFTEN, REPORT_RARELY, StepError, failed, is_same_intent};
use super::{VolumeCopyController, group};
use crate::skeleton::Error;

/// Keeps the description of a backup small.
const NEIGHBOURS_MAX: usize = 256;
const TURNED_OFF: &str = "backups of volumes are turned off; run `coracle settings set volume-backups=true`";

impl VolumeCopyController {
    pub(super) async fn back_up(
        &self,
        node: &str,
        volumes: &[LocalVolume],
        descriptions: Vec<BackupDescription>,
        method: CopyMethod,
    ) -> Result<JobOutcome, StepError> {
        let retention = self.settings.backups.as_ref().ok_or_else(|| failed(TURNED_OFF))?.retention;
        if let Some(volume) = volumes.iter().find(|volume| self.has_pods_elsewhere(volume)) {
            let obstacle = BackupObstacle::SeveralNodes;
            return Err(failed(format!("PVC {}: {obstacle}; {}", volume.claim, obstacle.remedy(&volume.claim))));
        }

        // The last backup may show the very mistake for which the claim was deleted.
        let is_last = volumes.iter().any(LocalVolume::is_released);
        // An attempt can fail after its commit. Quick retries would then push out all older backups.
        let is_retry = volumes.iter().any(|volume| volume.record.backup.failure.is_some());
        let policy = BackupPolicy {
            retention: if is_retry || is_last { Retention::All } else { retention },
            is_requested: volumes.iter().any(|volume| volume.record.wants_lasting_backup()),
            reads_all: volumes.iter().any(|volume| volume.record.backup.reads_all),
            ..BackupPolicy::default()
        };
        let is_watched = volumes.iter().any(|volume| open_request(volume).is_some());
        let reports = if is_watched { REPORT_OFTEN } else { REPORT_RARELY };

        let counter = Some(self.count_backup(volumes).await?);
        let secret = keys::get_or_create(&self.context.client).await.map_err(Error::from)?;
        let to_save = |(volume, description): (&LocalVolume, BackupDescription)| {
            let description = BackupDescription { counter, ..description };
            // The pods of a later claim of this name get no freeze and no hooks.
            let name = format!("{}{}", volume.claim.name, if is_last { ", deleted" } else { "" });
            Ok::<_, StepError>(VolumeToSave {
                claim: ClaimName { name, ..volume.claim_name() },
                repository: volume.repository().to_string(),
                password: keys::password(&secret, &volume.repository()).map_err(failed)?,
                description: serde_json::to_string(&description).map_err(Error::from)?,
                ..volume.to_send()
            })
        };
        let purpose = SavePurpose::Backup { retention: 0, policy: Some(policy.into()) };
        let task = SaveTask {
            purpose,
            method,
            volumes: volumes.iter().zip(descriptions).map(to_save).collect::<Result<_, _>>()?,
        };
        self.run_job(NodeJob { volumes, node, task: Task::Save(task), files: FileRoute::Backups, reports }).await
    }

    fn neighbours_of(&self, volume: &LocalVolume) -> Option<Vec<String>> {
        let claims = self.claims.list_namespace(&volume.claim.namespace);
        let is_neighbour =
            |it: &LocalVolume| it.is_bound() && it.claim.namespace == volume.claim.namespace && it.name != volume.name;
        let others = claims.iter().filter_map(|claim| self.cached(&claim.volume)).filter(is_neighbour);
        let names: Vec<String> = others.map(|other| other.name).take(NEIGHBOURS_MAX + 1).collect();
        (names.len() <= NEIGHBOURS_MAX).then_some(names)
    }

    pub(super) async fn record_backups(
        &self,
        volumes: &[LocalVolume],
        begun: Timestamp,
        method: CopyMethod,
        outcome: Result<JobOutcome, StepError>,
    ) -> Result<(), Error> {
        let outcome = match outcome {
            Ok(outcome) => Ok(outcome),
            Err(StepError::Job(error)) => Err(error.to_string()),
            Err(StepError::Outdated) => return Err(Error::Wait("a volume has changed during its backup")),
            Err(StepError::Api(error)) => return Err(error),
        };

        if outcome.is_ok() {
            self.backed_up.notify_one();
        }

        let now = self.context.now();
        let request = volumes.iter().find_map(open_request);
        for (index, then) in volumes.iter().enumerate() {
            let record = |record: &mut VolumeRecord| match &outcome {
                Ok(outcome) => {
                    record.note_backup(begun, group::complete_copy(outcome, method, volumes, index));
                    record.note_point(outcome.point(index));
                    record.backup.destination = self.destination().map(str::to_owned);
                    record.backup.finished_for = record.backup.destination.clone().filter(|_| then.is_released());
                    record.backup.reads_all &= !volumes.iter().any(|it| it.record.backup.reads_all);
                    record.directory_born = outcome.born.get(index).copied().flatten();
                }
                Err(message) => {
                    record.backup.fail(now, message);
                    // The node may have met a backup that its directory lacks.
                    record.compared_in.clear();
                }
            };
            self.finish_backup(then, open_request(then).or(request), record).await?;

            if let Err(message) = &outcome {
                self.tell(then, Warning, "BackupFailed", message);
            }
            for text in outcome.iter().flat_map(|outcome| &outcome.warnings) {
                let reason = if text.starts_with(PRUNE_FAILED) { "BackupPruneFailed" } else { "BackupDamageFound" };
                self.tell(then, Warning, reason, text);
            }
        }
        Ok(())
    }

    /// Another request that came while the backup ran gets a backup of its own.
    async fn finish_backup(
        &self,
        then: &LocalVolume,
        served: Option<&String>,
        change: impl Fn(&mut VolumeRecord),
    ) -> Result<(), Error> {
        self.update(&then.name, |now| {
            if is_same_intent(then, now) {
                change(&mut now.record);
                now.record.progress = None;
                now.record.backup.served = served.cloned();
                if now.is_released() {
                    self.settle_last_backup(now);
                } else {
                    self.settle_backup(&mut now.record, true);
                }
            }
        })
        .await
    }

    /// Only the fields that a new volume and a new claim need.
    pub(super) fn describe(
        &self,
        volume: &LocalVolume,
        claim: PersistentVolumeClaim,
        all: &[LocalVolume],
    ) -> BackupDescription {
        let lasting =
            |ObjectMeta { labels, annotations, .. }| ObjectMeta { labels, annotations, ..ObjectMeta::default() };
        let mut metadata = lasting(volume.object.metadata.clone());
        let is_own = |key: &str| [volume_binding::COPIES, volume_binding::DATA_NODE].contains(&key);
        metadata.annotations.get_or_insert_default().retain(|key, _| !is_own(key));
        BackupDescription {
            neighbours: self.neighbours_of(volume),
            is_last: volume.is_released(),
            is_fallback: false,
            counter: None,
            point: None,
            born: volume.record.directory_born,
            node: volume.node.clone(),
            location: volume.location(),
            volume: PersistentVolume { metadata, spec: volume.object.spec.clone(), status: None },
            claim: PersistentVolumeClaim { metadata: lasting(claim.metadata), spec: claim.spec, status: None },
            with: all.iter().filter(|it| it.name != volume.name).map(|it| it.claim.name.to_string()).collect(),
            version: volume.record.version.clone(),
            beginning: volume.record.beginning.clone(),
        }
    }
}
