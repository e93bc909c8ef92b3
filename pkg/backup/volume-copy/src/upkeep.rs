//! The work on a repository before and after a copy: it checks the old data, marks damaged copies, and deletes old ones.

use jiff::Timestamp;
use rustic_core::repofile::SnapshotFile;
use rustic_core::{LimitOption, PruneOptions};
use volume_api::files::{FileAction, FileKind};
use volume_api::job::BackupPolicy;

use crate::error::{Error, Result};
use crate::mend::{MendReport, mend};
use crate::meter::Meter;
use crate::repository::{DAMAGED, VolumeRepository, dated};
use crate::share::CheckedShare;
use crate::trees::TreeSurvey;

/// The start of the tag with the time at which the check before a copy began.
const CHECKED: &str = "checked=";

pub(crate) fn checked_tag(time: Timestamp) -> String {
    format!("{CHECKED}{time:.0}")
}

impl VolumeRepository {
    /// Reads back the share of the data that has become due since the last check, and drops the damaged parts.
    pub(crate) fn check(&self, reads_all: bool, meter: &Meter) -> Result<MendReport> {
        let now = Timestamp::now();
        let snapshots = self.snapshots()?;
        let checks = snapshots.iter().flat_map(|it| it.tags.iter()).filter_map(|tag| tag.strip_prefix(CHECKED));
        let last = checks.filter_map(|time| time.parse().ok()).filter(|time| *time <= now).max();
        let last = last.or(snapshots.last().map(|newest| newest.time.timestamp()));
        mend(self.raw(), if reads_all { CheckedShare::ALL } else { CheckedShare::since(last, now) }, meter)
    }

    /// The copy with which the next one compares its files: the newest, if possible of this timeline. It must have all its
    /// trees, because rustic does not store an unchanged tree again.
    pub(crate) fn parent(&self, timeline: Option<&str>) -> Result<Option<SnapshotFile>> {
        let is_own =
            |snapshot: &SnapshotFile| dated(snapshot).timeline().map(|timeline| timeline.id.as_str()) == timeline;
        let Some(newest) = self.snapshots()?.into_iter().max_by_key(is_own) else { return Ok(None) };
        Ok(self.has_all_trees(&newest)?.then_some(newest))
    }

    /// Tags the copies that lack data, and clears the tag of healed ones. Returns the times of the newly damaged ones.
    pub(crate) fn mark_damage(&self) -> Result<Vec<Timestamp>> {
        let mut survey = TreeSurvey::new(self)?;
        let mut found = Vec::new();
        for mut snapshot in self.snapshots()? {
            let is_damaged = !survey.is_whole(snapshot.tree)?;
            if is_damaged == snapshot.tags.contains(DAMAGED) {
                continue;
            }

            if is_damaged {
                snapshot.tags.add(DAMAGED.to_owned());
                found.push(snapshot.time.timestamp());
            } else {
                snapshot.remove_tags(&[DAMAGED.parse().map_err(|_| Error::Encoding)?]);
            }
            self.commit(snapshot.clone())?;
            self.forget(&snapshot)?;
        }
        Ok(found)
    }

    /// Asks the server to keep all other programs out until the job ends.
    pub(crate) fn lock_exclusively(&self) -> Result<()> {
        self.raw().request(FileKind::Lock, "", FileAction::Write).map(drop)
    }

    /// Applies the retention after the backup of `own`. Data is deleted by the first prune that finds it unused for
    /// 23 hours. That protects readers, whose lock may have lapsed.
    pub(crate) fn expire(&self, policy: &BackupPolicy, own: Timestamp) -> Result<()> {
        let snapshots = self.snapshots()?;
        let backups: Vec<_> = snapshots.iter().map(dated).collect();
        let expired = policy.retention.expired(&policy.timelines, &backups, own);
        for (snapshot, backup) in snapshots.iter().zip(&backups) {
            // Somebody has made a snapshot without a description with restic.
            if expired.contains(&backup) && snapshot.description.is_some() {
                self.forget(snapshot)?;
            }
        }
        self.prune(&PruneOptions::default())
    }

    /// For a repository on this node, which has no other writers. Checks it, and deletes all other data at once.
    pub(crate) fn keep_only(&self, times: &[Timestamp]) -> Result<()> {
        if let Some(error) = self.check(false, &Meter::default())?.unread {
            return Err(error);
        }

        for snapshot in self.snapshots()?.iter().filter(|snapshot| !times.contains(&snapshot.time.timestamp())) {
            self.forget(snapshot)?;
        }

        let options = PruneOptions::default().instant_delete(true).max_unused(LimitOption::Percentage(25));
        self.prune(&options.max_repack(LimitOption::Unlimited).no_resize(true).fast_repack(true))
    }

    /// On a full disk, only the packs go that are wholly unused.
    pub(crate) fn prune(&self, options: &PruneOptions) -> Result<()> {
        match self.prune_with(options) {
            Err(error) if error.is_lack_of_room() => {
                self.prune_with(&options.clone().max_repack(LimitOption::Percentage(0)))
            }
            outcome => outcome,
        }
    }

    /// Deletes the data that no copy needs. Damaged copies keep what they still have.
    pub(crate) fn prune_with(&self, options: &PruneOptions) -> Result<()> {
        let stand_in;
        let (repository, plan) = match self.unless_lost(self.rustic().prune_plan(options))? {
            Some(plan) => (self, plan),
            None => {
                stand_in = self.with_remains_for_damaged_copies()?;
                (&stand_in, stand_in.checked(stand_in.rustic().prune_plan(options))?)
            }
        };

        // A damaged blob would stop the prune, or get a new pack with the right hash and escape all later checks.
        for id in plan.repack_packs() {
            if self.raw().read_if_damaged(FileKind::Pack, id.to_hex().as_str())?.is_some() {
                self.check(true, &Meter::default())?;
                return Err(Error::DamageFound);
            }
        }
        repository.checked(repository.rustic().prune(options, plan))
    }

    /// A view in which one whole snapshot stands in for all damaged ones.
    fn with_remains_for_damaged_copies(&self) -> Result<Self> {
        let view = Self::on(self.raw().shadowing(FileKind::Snapshot), Meter::default())?;
        let mut survey = TreeSurvey::new(self)?;
        for snapshot in self.snapshots()? {
            if !survey.is_whole(snapshot.tree)? {
                view.forget(&snapshot)?;
            }
        }

        view.commit(SnapshotFile { tree: survey.store_remains()?, ..SnapshotFile::default() })?;
        Ok(view)
    }
}
