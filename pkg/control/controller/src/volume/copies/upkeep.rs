//! Keeps a volume's claim, its metrics and the directories on other nodes in line with its record.

use std::time::Duration;

use client::Api;
use client::Cached as _;
use client::EventType::Warning;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use volume_api::job::Task;
use volume_api::record::{CopyState, OldDirectory, VolumeRecord};
use volume_api::report;
use volume_api::volume::{LocalVolume, VolumeError};

use super::VolumeCopyController;
use super::jobs::{NodeJob, StepError, is_same_intent};
use crate::skeleton::{Error, SyncResult};
use crate::volume::local::location;

/// Keeps a volume until its copies on other nodes are removed.
const FINALIZER: &str = "coracle.io/volume-copies";
const RETRY: Duration = Duration::from_secs(60);

/// Work on a node that no operation waits for.
#[derive(Clone, Debug, PartialEq)]
enum Chore {
    PutBack(String),
    SetAside(OldDirectory),
    RemoveSetAside(OldDirectory),
    RemoveCopies(String),
}

impl Chore {
    fn node<'a>(&'a self, volume: &'a LocalVolume) -> &'a str {
        match self {
            Self::PutBack(_) => &volume.node,
            Self::SetAside(old) | Self::RemoveSetAside(old) => &old.node,
            Self::RemoveCopies(node) => node,
        }
    }

    fn task(&self, volume: &LocalVolume) -> Task {
        let location = location(volume);
        match self {
            Self::PutBack(id) => Task::PutBack { location, id: id.clone() },
            Self::SetAside(old) => Task::SetAside { location, id: old.id.clone(), claim: volume.claim_name() },
            Self::RemoveSetAside(old) => Task::RemoveSetAside { location, id: old.id.clone() },
            Self::RemoveCopies(_) => Task::RemoveCopies(location),
        }
    }

    /// `found` is the job's answer.
    fn strike_off(&self, record: &mut VolumeRecord, found: bool) {
        match self {
            Self::PutBack(id) => drop(record.put_back.take_if(|own| own == id)),
            Self::SetAside(done) if found => {
                record.old_directories.iter_mut().filter(|old| *old == done).for_each(|old| old.is_set_aside = true);
            }
            Self::SetAside(done) | Self::RemoveSetAside(done) => record.old_directories.retain(|old| old != done),
            Self::RemoveCopies(node) => drop(record.copies_on.remove(node)),
        }
    }
}

/// All chores of a volume, each with the time from which it may run. An operation may need every directory.
fn chores(volume: &LocalVolume) -> Vec<(Chore, Option<jiff::Timestamp>)> {
    let record = &volume.record;
    if record.operation.is_some() {
        return Vec::new();
    }
    let mut chores: Vec<_> = record.put_back.iter().map(|id| (Chore::PutBack(id.clone()), None)).collect();
    for old in &record.old_directories {
        match old.remove_at {
            _ if !old.is_set_aside => {
                chores.extend((old.node != volume.node).then(|| (Chore::SetAside(old.clone()), None)))
            }
            Some(time) => chores.push((Chore::RemoveSetAside(old.clone()), Some(time).filter(|_| !volume.is_ending()))),
            None => {}
        }
    }
    let is_needed = |node: &String| {
        let has_last = record.standby.last.as_ref().is_some_and(|copy| copy.node == *node);
        !volume.is_ending() && (has_last || record.standby_node.as_ref() == Some(node))
    };
    chores.extend(
        record.copies_on.iter().filter(|node| !is_needed(node)).map(|node| (Chore::RemoveCopies(node.clone()), None)),
    );
    chores
}

impl VolumeCopyController {
    pub(super) async fn sync_upkeep(&self, name: &str) -> SyncResult {
        let Some(object) = self.volumes.get("", name) else {
            self.metrics.forget(name);
            return Ok(None);
        };
        let cached = match LocalVolume::of((*object).clone()) {
            Err(error @ VolumeError::Record(..)) => {
                self.context.recorder.event(
                    &client::recorder::reference(&*object),
                    Warning,
                    "InvalidRecord",
                    &error.to_string(),
                );
                return Ok(None);
            }
            Err(_) => return Ok(None),
            Ok(volume) => volume,
        };
        self.metrics.show(&cached);
        let mut tidied = cached.clone();
        self.tidy(&mut tidied);
        if tidied != cached {
            self.update(name, |volume| self.tidy(volume)).await?;
            self.show_conditions(&tidied).await?;
            return Ok(None);
        }
        if cached.record == VolumeRecord::default() {
            return Ok(None);
        }
        self.show_conditions(&cached).await?;
        let promotion = self.promote_if_allowed(&cached).await?;
        let forgetting = self.backups_forgotten_at(&cached).map(|time| self.time_until(time));
        Ok([self.run_chores(&cached).await?, promotion, forgetting].into_iter().flatten().min())
    }

    /// While backups are off, their state raises no alert. The command that has asked for one sees its failure first.
    fn backups_forgotten_at(&self, volume: &LocalVolume) -> Option<jiff::Timestamp> {
        let state = Some(&volume.record.backup).filter(|_| self.settings.backups.is_none())?;
        state.failure.as_ref().map(|failure| failure.time).or(state.attempted)?.checked_add(RETRY).ok()
    }

    /// The changes of a volume that need no node.
    fn tidy(&self, volume: &mut LocalVolume) {
        volume.record.loss = self.observed_loss(volume);
        if self.backups_forgotten_at(volume).is_some_and(|time| time <= self.context.now()) {
            volume.record.backup = CopyState::default();
        }
        let has_standby = volume.standby_settings().is_some();
        let is_bound = volume.is_bound();
        let record = &mut volume.record;
        if !has_standby {
            record.standby = CopyState::default();
            record.standby_node = None;
        }
        if !is_bound && record.operation.is_none() {
            record.backup_request = None;
        }
        let exists = |node: &str| self.nodes.get("", node).is_some();
        let old_nodes = record.old_directories.iter().filter(|old| !old.is_set_aside || old.remove_at.is_some());
        let has_work = record.operation.is_some()
            || record.copies_on.iter().chain(old_nodes.map(|old| &old.node)).any(|node| exists(node));
        let metadata = &mut volume.object.metadata;
        let is_held = metadata.finalizers.iter().flatten().any(|name| name == FINALIZER);
        if has_work && !is_held && metadata.deletion_timestamp.is_none() {
            metadata.finalizers.get_or_insert_default().push(FINALIZER.to_owned());
        } else if !has_work && is_held {
            metadata.finalizers.iter_mut().for_each(|all| all.retain(|name| name != FINALIZER));
        }
    }

    async fn show_conditions(&self, volume: &LocalVolume) -> Result<(), Error> {
        let Some(claim) = (if volume.is_bound() { self.claim_of(volume).await? } else { None }) else { return Ok(()) };
        let present = claim.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
        let (ours, mut all): (Vec<_>, Vec<_>) =
            present.into_iter().partition(|it| report::CONDITIONS.contains(&&*it.type_));
        let wanted = report::conditions(volume);
        if ours != wanted {
            all.extend(wanted);
            let patch =
                json!({"metadata": {"resourceVersion": claim.resource_version()}, "status": {"conditions": all}});
            let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.context.client.clone(), claim.namespace());
            claims.patch_status(claim.name(), &PatchParams::default(), &Patch::Merge(&patch)).unread().await?;
        }
        Ok(())
    }

    /// The return of a node brings another sync.
    async fn run_chores(&self, cached: &LocalVolume) -> SyncResult {
        let now = self.context.now();
        let mut all = chores(cached);
        all.retain(|(chore, _)| self.reachable(chore.node(cached)).is_ok());
        // While the new node of a move is lost, the original may be the only data left.
        if self.reachable(&cached.node).is_err() && !cached.is_ending() {
            all.retain(|(chore, _)| !matches!(chore, Chore::RemoveSetAside(_)));
        }
        let Some((chore, _)) = all.iter().find(|(_, time)| time.is_none_or(|time| time <= now)) else {
            return Ok(all.iter().filter_map(|(_, time)| Some(self.time_until((*time)?))).min());
        };
        let live = self.live(&cached.name).await?.filter(|live| chores(live).iter().any(|(it, _)| it == chore));
        let Some(volume) = live else { return Ok(None) };
        let found = match self.run_job(NodeJob::plain(&volume, chore.node(&volume), chore.task(&volume))).await {
            Ok(outcome) => outcome.found,
            Err(StepError::Outdated) => return Ok(None),
            Err(StepError::Api(error)) => return Err(error),
            Err(StepError::Job(error)) => {
                self.tell(&volume, Warning, "VolumeCleanupFailed", &error.to_string());
                return Ok(Some(RETRY));
            }
        };
        // A node that was chosen again meanwhile stays listed.
        let is_still_due =
            |now: &LocalVolume| is_same_intent(&volume, now) && chores(now).iter().any(|(it, _)| it == chore);
        self.update(&volume.name, |now| is_still_due(now).then(|| chore.strike_off(&mut now.record, found))).await?;
        if let (Chore::SetAside(old), true) = (chore, found) {
            let text = format!(
                "The old directory on {} is now {}. It stays until you remove it",
                old.node,
                old.path.display()
            );
            self.tell(&volume, Warning, "VolumeSetAside", &text);
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use volume_api::operation::{Operation, OperationKind};
    use volume_api::record::CompleteCopy;
    use volume_api::volume::NODE;
    use volume_binding::{LOCAL_PATH, PROVISIONED_BY};

    use super::*;

    #[test]
    fn no_chore_touches_a_directory_that_is_needed() {
        let object = json!({"metadata": {"annotations": {PROVISIONED_BY: LOCAL_PATH, NODE: "a"}}, "spec": {"local": {"path": "/s/v"}}});
        let mut volume = LocalVolume::of(serde_json::from_value(object).unwrap()).unwrap();
        let old = |node: &str, is_set_aside| OldDirectory {
            node: node.into(),
            id: "1".into(),
            path: "/s/_set-aside/v-1".into(),
            is_set_aside,
            remove_at: None,
        };
        volume.record.old_directories = vec![old("a", false), old("b", true), old("c", false)];
        volume.record.copies_on = ["b", "c", "d"].map(String::from).into();
        volume.record.standby_node = Some("b".into());
        volume.record.standby.last = Some(CompleteCopy { node: "c".into(), ..CompleteCopy::default() });
        assert_eq!(
            chores(&volume),
            [(Chore::SetAside(old("c", false)), None), (Chore::RemoveCopies("d".into()), None)]
        );
        volume.record.operation = Some(Operation::new("2".into(), OperationKind::Move, "d", Default::default()));
        assert_eq!(chores(&volume), []);
    }
}
