//! Runs the backup of a group of volumes, and records its result.

use client::EventType::Warning;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Secret};
use kube::api::ObjectMeta;
use volume_api::backup_objects::BackupOccasion;
use volume_api::backup_request::BackupLifetime;
use volume_api::hand_written::BackupObstacle;
use volume_api::job::{
    BackupPolicy, ClaimName, CopyMethod, FileRoute, JobError, JobOutcome, PRUNE_FAILED, SavePurpose, SaveTask, Task,
    VolumeToSave,
};
use volume_api::record::{BackupDescription, VolumeRecord};
use volume_api::retention::Retention;
use volume_api::room::BACKUPS_FULL;
use volume_api::volume::LocalVolume;
use volume_api::{excerpt, keys};

use super::backup_run::{BackupRun, RunCause};
use super::jobs::{NodeJob, REPORT_OFTEN, REPORT_RARELY, StepError, failed, is_same_intent};
use super::objects::{ChosenObjects, keyed};
use super::rollouts::FinishedBackup;
use super::{VolumeCopyController, group};
use crate::skeleton::Error;

const TURNED_OFF: &str = "backups of volumes are turned off; run `coracle settings set volume-backups=true`";

#[derive(Clone, Copy)]
pub struct BackupAttempt<'a> {
    pub run: &'a BackupRun,
    pub begun: Timestamp,
    pub method: CopyMethod,
    pub occasion: Option<BackupOccasion>,
}

impl BackupAttempt<'_> {
    /// A person's request may have taken the place of the recovery's.
    fn precedes_restore(self, volumes: &[LocalVolume]) -> bool {
        self.occasion == Some(BackupOccasion::BeforeRestore) || volumes.iter().any(|it| it.record.awaits_objects)
    }
}

fn is_retry(volumes: &[LocalVolume]) -> bool {
    volumes.iter().any(|volume| volume.record.backup.failure.is_some())
}

/// The last backup may show the very mistake for which the claim was deleted.
fn is_last(volumes: &[LocalVolume]) -> bool {
    volumes.iter().any(LocalVolume::is_released)
}

impl VolumeCopyController {
    /// If the backup finds no room, it frees what it can and tries once more.
    pub(super) async fn back_up(
        &self,
        node: &str,
        volumes: &[LocalVolume],
        descriptions: &[BackupDescription],
        attempt: BackupAttempt<'_>,
    ) -> Result<JobOutcome, StepError> {
        let retention = self.settings.backups.as_ref().ok_or_else(|| failed(TURNED_OFF))?.retention;
        if let Some(volume) = volumes.iter().find(|volume| self.has_pods_elsewhere(volume)) {
            let obstacle = BackupObstacle::SeveralNodes;
            return Err(failed(format!("PVC {}: {obstacle}; {}", volume.claim, obstacle.remedy(&volume.claim))));
        }

        // The backup that a restore is about to take must not expire.
        let retention = if is_last(volumes) || attempt.precedes_restore(volumes) { Retention::All } else { retention };
        // An attempt can fail after its commit. Quick retries would then push out all older backups.
        let keeps_all = is_retry(volumes) || attempt.occasion.is_some();
        let policy = BackupPolicy {
            retention: if keeps_all { Retention::All } else { retention },
            is_requested: attempt.run.cause.lifetime() == Some(BackupLifetime::UntilDeleted),
            reads_all: volumes.iter().any(|volume| volume.record.backup.reads_all),
            ..BackupPolicy::default()
        };

        let secret = keys::get_or_create(&self.context.client).await.map_err(Error::from)?;
        let backup = GroupBackup { controller: self, node, volumes, descriptions, attempt, policy, secret };
        let outcome = backup.run().await;
        let is_full = matches!(&outcome, Err(StepError::Job(JobError::Failed(why))) if why.contains(BACKUPS_FULL));
        if is_full && backup.free_room(retention).await { backup.run().await } else { outcome }
    }

    pub(super) async fn record_backups(
        &self,
        volumes: &[LocalVolume],
        attempt: BackupAttempt<'_>,
        outcome: Result<JobOutcome, StepError>,
    ) -> Result<(), Error> {
        let BackupAttempt { run, begun, method, occasion } = attempt;
        let is_interrupted = matches!(outcome, Err(StepError::Job(JobError::Interrupted(_))));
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
        let request = run.cause.request();
        let lacks_others = run.cause == RunCause::Retry
            && volumes.first().is_some_and(|it| self.backed_up_in(&it.claim.namespace).len() > volumes.len());
        for (index, then) in volumes.iter().enumerate() {
            let record = |record: &mut VolumeRecord| match &outcome {
                Ok(outcome) => {
                    let was_requested = request.is_some();
                    FinishedBackup { begun, occasion, was_requested, known_upgrade: then.record.upgrades.finished }
                        .note_in(&mut record.upgrades);
                    record.backup.regular = occasion.map(|_| record.backup.last_regular().unwrap_or(begun));
                    record.backup.occasion = occasion;
                    // If the backup of all has failed again, its retry asks for no further one.
                    record.backup.lacks_others = lacks_others && !then.record.backup.lacks_others;
                    record.note_backup(begun, group::complete_copy(outcome, method, volumes, index));
                    record.note_point(outcome.point(index));
                    record.backup.destination = self.destination().map(str::to_owned);
                    record.backup.finished_for = record.backup.destination.clone().filter(|_| then.is_released());
                    record.backup.reads_all &= !volumes.iter().any(|it| it.record.backup.reads_all);
                    record.directory_born = outcome.born.get(index).copied().flatten();
                }
                Err(message) => {
                    record.backup.fail(now, message);
                    record.backup.occasion = occasion;
                    // The node may have met a backup that its directory lacks.
                    record.compared_in.clear();
                }
            };
            self.finish_backup(then, request, record).await?;

            if let Err(message) = &outcome {
                self.tell(then, Warning, "BackupFailed", message);
            }
            for text in outcome.iter().flat_map(|outcome| &outcome.warnings) {
                let reason = if text.starts_with(PRUNE_FAILED) { "BackupPruneFailed" } else { "BackupDamageFound" };
                self.tell(then, Warning, reason, text);
            }
        }
        if is_interrupted || self.settings.backups.is_none() { Ok(()) } else { self.sweep_after_backup(volumes).await }
    }

    async fn sweep_after_backup(&self, volumes: &[LocalVolume]) -> Result<(), Error> {
        let secret = keys::get_or_create(&self.context.client).await?;
        for then in volumes {
            let recorded = self.live(&then.name).await?.and_then(|volume| volume.record.objects);
            self.sweep_objects(keyed(then, &secret), recorded).await;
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
            run: None,
            label: None,
            is_last: volume.is_released(),
            is_fallback: false,
            counter: None,
            point: None,
            objects: None,
            occasion: None,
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

/// One backup of the volumes of a pod.
struct GroupBackup<'a> {
    controller: &'a VolumeCopyController,
    node: &'a str,
    volumes: &'a [LocalVolume],
    descriptions: &'a [BackupDescription],
    attempt: BackupAttempt<'a>,
    policy: BackupPolicy,
    secret: Secret,
}

impl GroupBackup<'_> {
    /// Saves the objects, and then the data. The data gets its backup also if the objects get none.
    async fn run(&self) -> Result<JobOutcome, StepError> {
        let Self { controller, volumes, secret, .. } = self;
        controller.reachable(self.node)?;
        let Some(namespace) = volumes.first().map(|it| &it.claim.namespace) else { return Err(StepError::Outdated) };
        let run = self.attempt.run;
        let wants_present = self.attempt.precedes_restore(volumes);
        let (objects, mut failure) = match controller.objects_for_backup(run, volumes, wants_present, secret).await {
            Ok(objects) => (objects, None),
            // A bucket that is out of reach takes no data either. The retry does not rely on that.
            Err(StepError::Job(error)) if is_retry(volumes) || matches!(error, JobError::Failed(_)) => {
                (Vec::new(), Some(error))
            }
            Err(error) => return Err(error),
        };

        let outcome = self.save_data(&objects).await?;
        if controller.has_changed_since(run, namespace) {
            failure = failure.or(self.mark_objects_changed(&objects).await.err());
        }
        self.report_objects(failure).await?;
        Ok(outcome)
    }

    async fn save_data(&self, objects: &[Option<ChosenObjects>]) -> Result<JobOutcome, StepError> {
        let Self { controller, node, volumes, attempt, .. } = self;
        let counter = Some(controller.count_backup(volumes).await?);
        let mut to_save = Vec::new();
        for (index, (volume, description)) in volumes.iter().zip(self.descriptions).enumerate() {
            let description = BackupDescription {
                run: Some(attempt.run.id.clone()),
                counter,
                objects: objects.get(index).and_then(|chosen| Some(chosen.as_ref()?.id.clone())),
                occasion: attempt.occasion,
                // It has the data that a person is rejecting.
                is_fallback: description.is_fallback || attempt.occasion == Some(BackupOccasion::BeforeRestore),
                ..description.clone()
            };
            // The pods of a later claim of this name get no freeze and no hooks.
            let name = format!("{}{}", volume.claim.name, if is_last(volumes) { ", deleted" } else { "" });
            to_save.push(VolumeToSave {
                claim: ClaimName { name, ..volume.claim_name() },
                repository: volume.repository().to_string(),
                password: keys::password(&self.secret, &volume.repository()).map_err(failed)?,
                description: serde_json::to_string(&description).map_err(Error::from)?,
                ..volume.to_send()
            });
        }

        let reports = if attempt.run.cause.request().is_some() { REPORT_OFTEN } else { REPORT_RARELY };
        let purpose = SavePurpose::backup(self.policy.clone());
        let task = Task::Save(SaveTask { purpose, method: attempt.method, volumes: to_save });
        controller.run_job(NodeJob { volumes, node, task, files: FileRoute::Backups, reports }).await
    }

    async fn mark_objects_changed(&self, objects: &[Option<ChosenObjects>]) -> Result<(), JobError> {
        for (volume, chosen) in self.volumes.iter().zip(objects) {
            if let Some(ChosenObjects { id, are_fresh: true }) = chosen {
                self.controller.settings.upkeep.mark_objects_changed(keyed(volume, &self.secret), id.clone()).await?;
            }
        }
        Ok(())
    }

    async fn report_objects(&self, failure: Option<JobError>) -> Result<(), Error> {
        let failure = failure.map(|error| excerpt(&error.to_string(), 500));
        for volume in self.volumes {
            if let Some(why) = &failure {
                let text = format!("The backup has the data, but not the objects of the namespace: {why}");
                self.controller.tell(volume, Warning, "BackupLacksObjects", &text);
            }
            if volume.record.objects_state.failure != failure {
                self.controller
                    .update(&volume.name, |now| now.record.objects_state.failure.clone_from(&failure))
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns whether it has freed anything. The backup reports the lack of room, and no failure of this.
    async fn free_room(&self, retention: Retention) -> bool {
        let mut freed = 0;
        for volume in self.volumes {
            let last = volume.record.backup.last.as_ref().map(|copy| copy.time).unwrap_or_default();
            match self.controller.settings.upkeep.free_room(keyed(volume, &self.secret), retention, last).await {
                Ok(bytes) => freed += bytes,
                Err(error) => tracing::debug!(%error, volume = volume.name, "cannot free room for a backup"),
            }
        }
        freed > 0
    }
}
