//! A backup is one run over a namespace: one ID and one listing of the objects, for all its volumes.
//!
//! The volume that is due first begins the run, and enters it for the others. Each pod's volumes then take their turn with
//! their own worker.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use volume_api::backup_objects::BackupOccasion;
use volume_api::backup_request::{BackupLifetime, backup_id, random_backup_id};
use volume_api::volume::LocalVolume;

use super::object_listing::ListedObjects;
use super::rollouts::NamespaceRollouts;

/// The runs that wait for one slow volume. Each holds the objects of its namespace in memory.
const PENDING_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunCause {
    /// `request` is as the record of a volume has it.
    Request {
        request: String,
        lifetime: BackupLifetime,
    },
    Schedule,
    /// A new volume, an upgrade or a restore.
    Change(BackupOccasion),
    Retry,
    /// The last backup of deleted PVCs.
    Deletion,
}

impl RunCause {
    pub fn requested_for(volume: &LocalVolume) -> Option<Self> {
        let request = volume.record.open_backup_request()?.clone();
        Some(Self::Request { request, lifetime: volume.record.requested_lifetime()? })
    }

    pub fn request(&self) -> Option<&String> {
        if let Self::Request { request, .. } = self { Some(request) } else { None }
    }

    pub fn lifetime(&self) -> Option<BackupLifetime> {
        if let Self::Request { lifetime, .. } = self { Some(*lifetime) } else { None }
    }

    /// The occasion for a volume that is not due by itself. With one, the backup pushes out no other and shifts no schedule.
    pub fn occasion(&self) -> Option<BackupOccasion> {
        match self {
            Self::Request { lifetime: BackupLifetime::BeforeRestore, .. } => Some(BackupOccasion::BeforeRestore),
            Self::Request { .. } | Self::Schedule | Self::Deletion => None,
            Self::Change(occasion) => Some(*occasion),
            Self::Retry => Some(BackupOccasion::AfterUpgrade),
        }
    }

    /// A restore asks for just the volumes that it replaces. A failing volume must not have the others backed up again and again.
    fn covers_namespace(&self) -> bool {
        !matches!(self, Self::Request { lifetime: BackupLifetime::BeforeRestore, .. } | Self::Retry | Self::Deletion)
    }
}

pub struct BackupRun {
    pub id: String,
    pub cause: RunCause,
    /// The first volume that needs them lists them.
    pub objects: OnceCell<RunObjects>,
}

pub struct RunObjects {
    pub listed: ListedObjects,
    /// As they were just before the listing.
    pub rollouts: NamespaceRollouts,
}

impl BackupRun {
    pub fn new(namespace: &str, cause: RunCause) -> Self {
        let id = cause.request().map_or_else(random_backup_id, |request| backup_id(namespace, request));
        Self { id, cause, objects: OnceCell::new() }
    }
}

/// The runs whose backup a volume has yet to record, by its name and the oldest first.
#[derive(Default)]
pub struct PendingRuns(Mutex<HashMap<String, VecDeque<Arc<BackupRun>>>>);

impl PendingRuns {
    /// Keeps those of a volume's runs in which it still takes part, and returns whether any is left.
    pub fn retain(&self, volume: &str, takes_part: impl Fn(&BackupRun) -> bool) -> bool {
        let mut all = self.0.lock();
        let Some(runs) = all.get_mut(volume) else { return false };
        runs.retain(|run| takes_part(run));
        let is_any_left = !runs.is_empty();
        if !is_any_left {
            all.remove(volume);
        }
        is_any_left
    }

    /// Returns the run in which a volume gets its next backup, and the other volumes that have newly got a run.
    ///
    /// `own` is the run that the volume wants, if it is due. That begins unless a pending one serves as well, and `others` then
    /// names the volumes that take part. One lock covers both, so volumes that are due together share a run.
    pub fn join(
        &self,
        volume: &str,
        own: Option<BackupRun>,
        others: impl FnOnce(&BackupRun) -> Vec<String>,
    ) -> Option<(Arc<BackupRun>, Vec<String>)> {
        let mut all = self.0.lock();
        let mut entered = Vec::new();
        if let Some(run) = own.map(Arc::new)
            && (run.cause.request().is_some() || !all.contains_key(volume))
            && enter(all.entry(volume.to_owned()).or_default(), &run)
            && run.cause.covers_namespace()
        {
            entered = others(&run);
            entered.retain(|name| enter(all.entry(name.clone()).or_default(), &run));
        }
        Some((all.get(volume)?.front()?.clone(), entered))
    }
}

/// Returns whether the volume has got the run. A person waits for a requested run, so no other takes its place.
fn enter(pending: &mut VecDeque<Arc<BackupRun>>, run: &Arc<BackupRun>) -> bool {
    if run.cause.request().is_some() && pending.iter().any(|other| other.cause == run.cause) {
        return false;
    }

    pending.retain(|other| other.cause.request().is_some());
    if pending.len() == PENDING_MAX {
        pending.pop_front();
    }
    pending.push_back(run.clone());
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(id: &str, lifetime: BackupLifetime) -> RunCause {
        RunCause::Request { request: id.to_owned(), lifetime }
    }

    /// The namespace has the volumes `a` and `b`.
    fn join(runs: &PendingRuns, volume: &str, cause: Option<RunCause>) -> Option<String> {
        let other = if volume == "a" { "b" } else { "a" };
        let own = cause.map(|cause| BackupRun::new("shop", cause));
        runs.join(volume, own, |_| vec![other.to_owned()]).map(|(run, _)| run.id.clone())
    }

    #[test]
    fn volumes_share_a_run_however_late_their_turn_comes() {
        for cause in [RunCause::Schedule, request("1", BackupLifetime::UntilDeleted)] {
            let runs = PendingRuns::default();
            let id = join(&runs, "a", Some(cause.clone()));
            assert!(!runs.retain("a", |_| false));

            assert_eq!(join(&runs, "b", None), id);
            assert_eq!(join(&runs, "b", Some(cause)), id);
            assert_eq!(join(&runs, "a", None), None);
        }
    }

    #[test]
    fn a_retry_and_a_backup_before_a_restore_run_alone() {
        for cause in [RunCause::Retry, request("1", BackupLifetime::BeforeRestore)] {
            let runs = PendingRuns::default();
            assert!(join(&runs, "a", Some(cause)).is_some());
            assert_eq!(join(&runs, "b", None), None);
        }
    }

    #[test]
    fn a_slow_volume_skips_only_runs_that_nobody_has_requested() {
        let runs = PendingRuns::default();
        let causes =
            [RunCause::Schedule, request("1", BackupLifetime::ByRetention), RunCause::Schedule, RunCause::Schedule];
        let [_, requested, _, newest] = causes.map(|cause| {
            runs.retain("a", |_| false);
            join(&runs, "a", Some(cause))
        });
        assert_eq!(requested, Some(backup_id("shop", "1")));

        for expected in [requested, newest, None] {
            assert_eq!(join(&runs, "b", None), expected);
            runs.retain("b", |run| Some(&run.id) != expected.as_ref());
        }
    }
}
