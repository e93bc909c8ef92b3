//! Runs the upkeep of a volume, and shows its record on its claim and in metrics.

use std::time::Duration;

use client::EventType::Warning;
use client::{Api, Cached as _};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use volume_api::job::JobError;
use volume_api::record::Beginning;
use volume_api::volume::{LocalVolume, VolumeError};
use volume_api::{data_report, report};
use volume_plan::disks::timelines;
use volume_plan::{ClusterFacts, Effect, upkeep};

use super::VolumeCopyController;
use super::jobs::StepError;
use crate::skeleton::{Error, SyncResult};

const RETRY: Duration = Duration::from_secs(60);
/// Pods may wait for the job.
const RETRY_INTERRUPTED: Duration = Duration::from_secs(2);

impl VolumeCopyController {
    pub(super) async fn sync_upkeep(&self, name: &str) -> SyncResult {
        let Some(object) = self.volumes.get("", name) else {
            self.metrics.forget(name);
            return Ok(None);
        };
        if let Err(error) = LocalVolume::of((*object).clone()) {
            if matches!(error, VolumeError::Record(..)) {
                self.context.recorder.event(
                    &client::recorder::reference(&*object),
                    Warning,
                    "InvalidRecord",
                    &error.to_string(),
                );
            }
            return Ok(None);
        }

        let Some(volume) = self.live(name).await? else { return Ok(None) };
        self.metrics.show(&volume);
        if let Some(time) = report::next_overdue(&volume, self.context.now()) {
            self.queues.upkeep.add_after(name.into(), self.time_until(time));
        }

        let facts = self.facts_for_upkeep(&volume).await?;
        if timelines::needs_comparison(&facts, &volume) {
            self.queues.comparisons.add(name.into());
        }

        // The claim shows a doubt before a stamp lets its pods start. A team's policy that refuses this holds up nothing.
        let shown = match facts.claim_of(&volume) {
            Some(claim) if volume.is_bound() => self.show_conditions(&volume, claim).await,
            _ => Ok(()),
        };

        let delay = self.run_upkeep(&volume, upkeep::next(&facts, &volume)).await?;
        shown.map(|()| delay)
    }

    async fn facts_for_upkeep(&self, volume: &LocalVolume) -> Result<ClusterFacts, Error> {
        let mut volumes = vec![volume.clone()];
        volumes.extend(self.partners_of(volume).iter().filter_map(|name| self.cached(name)));
        let mut facts = self.facts_of(volumes).await?;

        // The cache may have an earlier operation of the same name.
        match volume.operation_key() {
            Some(key) => facts.operations.extend(self.operations_in(&key.namespace).get_opt(&key.name).await?),
            None => self.add_reports(&mut facts, false).await?,
        }
        let own = self.operations.list_namespace(&upkeep::address(volume).namespace);
        facts.operations.extend(own.iter().filter(|it| it.name().ends_with(&volume.name)).map(|it| (**it).clone()));

        if upkeep::awaits_scheduler(&facts, volume) {
            self.add_misfits(&mut facts, &volume.claim, volume.claim.clone()).await?;
        }
        Ok(facts)
    }

    async fn run_upkeep(&self, volume: &LocalVolume, effects: Vec<Effect>) -> SyncResult {
        let mut delays = Vec::new();
        for effect in effects {
            let Effect::Job(job) = effect else {
                delays.extend(self.apply(effect).await?);
                continue;
            };
            match self.run_planned(&job, Default::default()).await {
                // The job may change no object.
                Ok(_) => delays.push(RETRY_INTERRUPTED),
                Err(StepError::Outdated) => return Ok(None),
                Err(StepError::Api(error)) => return Err(error),
                Err(StepError::Job(error)) => {
                    self.tell(volume, Warning, "VolumeCleanupFailed", &error.to_string());
                    delays.push(if matches!(error, JobError::Interrupted(_)) { RETRY_INTERRUPTED } else { RETRY });
                    break;
                }
            }
        }
        Ok(delays.into_iter().min())
    }

    /// Looks for the backups of earlier claims of a new volume's name. It has its own workers, because a bucket can be slow.
    pub(super) async fn sync_beginning(&self, name: &str) -> SyncResult {
        let Some(volume) = self.live(name).await?.filter(|it| it.record.beginning == Beginning::Unchecked) else {
            return Ok(None);
        };
        if self.awaits_backup_of_predecessor(&volume) {
            return Err(Error::Wait("an earlier PVC of this name is getting its only backup"));
        }

        let mut facts = ClusterFacts::default();
        if self.settings.backups.is_some() {
            match self.add_backups(&mut facts, std::slice::from_ref(&volume.claim)).await {
                Err(StepError::Api(error)) => return Err(error),
                Err(StepError::Job(error)) => {
                    self.tell(&volume, Warning, "BackupFailed", &format!("Cannot look for earlier backups: {error}"));
                    return Ok(Some(RETRY));
                }
                Ok(()) | Err(StepError::Outdated) => {}
            }
        }

        let beginning = upkeep::beginning(&facts, &volume);
        let settle = |volume: &mut LocalVolume| {
            if volume.record.beginning == Beginning::Unchecked {
                volume.record.beginning = beginning.clone();
            }
            data_report::earlier_backup(volume, None)
        };
        if let Some(text) = self.update(name, settle).await? {
            self.tell(&volume, Warning, "BackupAvailable", &text);
        }
        Ok(None)
    }

    async fn show_conditions(&self, volume: &LocalVolume, claim: &PersistentVolumeClaim) -> Result<(), Error> {
        let present = claim.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
        let (ours, mut all): (Vec<_>, Vec<_>) = present
            .into_iter()
            .partition(|it| [report::CONDITIONS, data_report::CONDITIONS].as_flattened().contains(&&*it.type_));
        let wanted = report::conditions(volume, self.context.now());
        if ours != wanted {
            all.extend(wanted);
            let patch =
                json!({"metadata": {"resourceVersion": claim.resource_version()}, "status": {"conditions": all}});
            let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.context.client.clone(), claim.namespace());
            claims.patch_status(claim.name(), &PatchParams::default(), &Patch::Merge(&patch)).unread().await?;
        }
        Ok(())
    }
}
