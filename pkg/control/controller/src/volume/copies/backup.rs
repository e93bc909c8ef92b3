//! Backs up the volumes of one node, on the schedule or on request.

use std::time::Duration;

use client::EventType::Warning;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::ObjectMeta;
use volume_api::job::{CopyMethod, FileRoute, JobOutcome, SavePurpose, SaveTask, Task, VolumeToSave};
use volume_api::keys;
use volume_api::record::{BackupDescription, VolumeRecord};
use volume_api::volume::LocalVolume;

use super::VolumeCopyController;
use super::group::{self, NextCopy};
use super::jobs::{NodeJob, REPORT_OFTEN, REPORT_RARELY, StepError, failed, is_same_intent};
use crate::skeleton::{Error, SyncResult};
use crate::volume::local::location;

const RETRY_MAX: Duration = Duration::from_secs(30 * 60);
const TURNED_OFF: &str = "backups of volumes are turned off; give every server --volume-backups";

impl VolumeCopyController {
    /// A new volume waits for the schedule. An empty backup could otherwise hide the last one of a claim that was deleted
    /// by mistake and created again.
    fn backup_due(&self, volume: &LocalVolume) -> Option<Timestamp> {
        if volume.record.backup_request.is_some() {
            return Some(Timestamp::MIN);
        }
        let schedule = self.settings.backups.as_ref()?;
        let created = volume.object.metadata.creation_timestamp.as_ref().map(|time| time.0);
        group::due(&volume.record.backup, RETRY_MAX, self.context.now(), |last| (schedule.next_time)(last.or(created)?))
    }

    pub(super) async fn sync_backups(&self, node: &str) -> SyncResult {
        let candidates = match self.next_copy(node, |volume| self.backup_due(volume), |_| true).await? {
            NextCopy::Wait(delay) => return Ok(delay),
            NextCopy::Group(group) => group,
        };
        let begun = self.context.now();
        let mut volumes = Vec::new();
        let mut claims = Vec::new();
        let mut method = CopyMethod::Live;
        for volume in candidates {
            let claim = self.claim_of(&volume).await?;
            let Some((wanted, claim)) = claim.and_then(|claim| Some((self.method_of(&volume, &claim)?, claim))) else {
                let skip = |record: &mut VolumeRecord| {
                    record.backup.attempted = Some(begun);
                    record.backup.failure = None;
                };
                self.finish_backup(&volume, true, skip).await?;
                continue;
            };
            method = if wanted == CopyMethod::Frozen { wanted } else { method };
            volumes.push(volume);
            claims.push(claim);
        }
        if !volumes.is_empty() {
            let outcome = self.back_up(node, &volumes, claims, method).await;
            self.record_backups(&volumes, begun, method, outcome).await?;
        }
        // The changes of the records bring the next sync.
        Ok(None)
    }

    async fn back_up(
        &self,
        node: &str,
        volumes: &[LocalVolume],
        claims: Vec<PersistentVolumeClaim>,
        method: CopyMethod,
    ) -> Result<JobOutcome, StepError> {
        let retention = self.settings.backups.as_ref().ok_or_else(|| failed(TURNED_OFF))?.retention;
        // An attempt can fail after its commit. Quick retries would then push out all older backups.
        let is_retry = volumes.iter().any(|volume| volume.record.backup.failure.is_some());
        let retention = if is_retry { 0 } else { retention };
        let secret = keys::get_or_create(&self.context.client).await.map_err(Error::from)?;
        let to_save = |(volume, claim): (&LocalVolume, PersistentVolumeClaim)| {
            Ok::<_, StepError>(VolumeToSave {
                location: location(volume),
                claim: volume.claim_name(),
                repository: volume.repository().to_string(),
                password: keys::password(&secret, &volume.repository()).map_err(failed)?,
                description: serde_json::to_string(&describe(volume, claim, volumes)).map_err(Error::from)?,
                born: volume.expected_birth(),
            })
        };
        let purpose = SavePurpose::Backup { retention };
        let task =
            SaveTask { purpose, method, volumes: volumes.iter().zip(claims).map(to_save).collect::<Result<_, _>>()? };
        let is_requested = volumes.iter().any(|volume| volume.record.backup_request.is_some());
        let reports = if is_requested { REPORT_OFTEN } else { REPORT_RARELY };
        self.run_job(NodeJob { volumes, node, task: Task::Save(task), files: FileRoute::Backups, reports }).await
    }

    async fn record_backups(
        &self,
        volumes: &[LocalVolume],
        begun: Timestamp,
        method: CopyMethod,
        outcome: Result<JobOutcome, StepError>,
    ) -> Result<(), Error> {
        let outcome = match outcome {
            Ok(outcome) => Ok(outcome),
            Err(StepError::Job(error)) => Err(error.to_string()),
            Err(StepError::Outdated) => return Ok(()),
            Err(StepError::Api(error)) => return Err(error),
        };
        let now = self.context.now();
        for (index, volume) in volumes.iter().enumerate() {
            let record = |record: &mut VolumeRecord| match &outcome {
                Ok(outcome) => {
                    record.backup.succeed(begun, group::complete_copy(outcome, method, volumes, index));
                    record.directory_born = outcome.born.get(index).copied().flatten();
                }
                Err(message) => record.backup.fail(now, message),
            };
            self.finish_backup(volume, false, record).await?;
            match &outcome {
                Ok(outcome) => {
                    outcome.warnings.iter().for_each(|text| self.tell(volume, Warning, "BackupPruneFailed", text))
                }
                Err(message) => self.tell(volume, Warning, "BackupFailed", message),
            }
        }
        Ok(())
    }

    /// A request that came while the backup ran gets a backup of its own.
    async fn finish_backup(
        &self,
        then: &LocalVolume,
        is_excluded: bool,
        change: impl Fn(&mut VolumeRecord),
    ) -> Result<(), Error> {
        self.update(&then.name, |now| {
            if is_same_intent(then, now) {
                change(&mut now.record);
                now.record.is_excluded = is_excluded;
                now.record.progress = None;
                now.record.backup_request.take_if(|request| Some(&*request) == then.record.backup_request.as_ref());
            }
        })
        .await
    }
}

/// Only the fields that a new volume and a new claim need.
fn describe(volume: &LocalVolume, claim: PersistentVolumeClaim, all: &[LocalVolume]) -> BackupDescription {
    let lasting = |ObjectMeta { labels, annotations, .. }| ObjectMeta { labels, annotations, ..ObjectMeta::default() };
    let mut metadata = lasting(volume.object.metadata.clone());
    metadata.annotations.get_or_insert_default().remove(volume_binding::COPIES);
    BackupDescription {
        node: volume.node.clone(),
        location: location(volume),
        volume: PersistentVolume { metadata, spec: volume.object.spec.clone(), status: None },
        claim: PersistentVolumeClaim { metadata: lasting(claim.metadata), spec: claim.spec, status: None },
        with: all.iter().filter(|it| it.name != volume.name).map(|it| it.claim.name.to_string()).collect(),
    }
}
