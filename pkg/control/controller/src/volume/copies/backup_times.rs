//! When a volume's next backup is due, and when its last one is too old.

use apimachinery::stored_time::is_in_future;
use jiff::{SignedDuration, Timestamp};
use volume_api::backup_objects::BackupOccasion;
use volume_api::record::CopyState;

/// Lets a new application write its first data.
const FIRST_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// The first backup waits no longer for a pod that does not become ready.
const FIRST_AT_LATEST: SignedDuration = SignedDuration::from_mins(10);
/// Until the backup after a restore exists, the newest backup has the data that the restore has replaced.
const RESTORED_AFTER: SignedDuration = SignedDuration::from_secs(3);
const RESTORED_AT_LATEST: SignedDuration = SignedDuration::from_secs(30);
/// No restore takes a backup from before a restore for the newest. So another one follows, also if the restore was given up.
const RESTORE_GIVEN_UP_AFTER: SignedDuration = SignedDuration::from_mins(10);
/// The time from a retry to the backup of the whole namespace, in which the retries of other volumes can end.
const OTHERS_AFTER: SignedDuration = SignedDuration::from_secs(10);
/// A backup may take as long as the schedule's interval, within these limits.
const GRACE_MIN: SignedDuration = SignedDuration::from_mins(2);
const GRACE_MAX: SignedDuration = SignedDuration::from_hours(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DueBackup {
    pub time: Timestamp,
    pub occasion: Option<BackupOccasion>,
}

/// The facts that time a volume's next backup.
pub struct BackupCircumstances<'a> {
    pub state: &'a CopyState,
    pub now: Timestamp,
    pub created: Timestamp,
    /// When the volume last got other data.
    pub restored: Timestamp,
    /// For each pod of the volume, the time since which it is ready.
    pub ready: Vec<Option<Timestamp>>,
    /// When an upgrade wants its backup.
    pub after_upgrade: Option<Timestamp>,
}

impl BackupCircumstances<'_> {
    /// The next backup if the last attempt has not failed. There is none without a schedule.
    pub fn next_backup(&self, next_time: impl Fn(Timestamp) -> Option<Timestamp>) -> Option<DueBackup> {
        let regular = self.regular(next_time)?;
        let earlier = self.unscheduled().filter(|other| other.time < regular && self.now < regular);
        Some(earlier.unwrap_or(DueBackup { time: regular, occasion: None }))
    }

    /// A retry keeps the occasion of the attempt that has failed, unless the schedule wants a backup by now.
    pub fn retry_occasion(&self, next_time: impl Fn(Timestamp) -> Option<Timestamp>) -> Option<BackupOccasion> {
        match self.state.occasion.filter(|_| self.regular(next_time).is_none_or(|time| self.now < time))? {
            BackupOccasion::BeforeRestore => Some(BackupOccasion::AfterRestore),
            other => Some(other),
        }
    }

    fn regular(&self, next_time: impl Fn(Timestamp) -> Option<Timestamp>) -> Option<Timestamp> {
        let last = self.state.last_regular().unwrap_or(self.created);
        next_time(last).map(|time| if is_in_future(last, self.now) { Timestamp::MIN } else { time })
    }

    fn unscheduled(&self) -> Option<DueBackup> {
        let state = self.state;
        let (time, occasion) = match (&state.last, state.last_regular()) {
            (None, None) => (first_backup(self.created, &self.ready)?, None),
            (None, Some(_)) => {
                let ready = self.ready.iter().flatten().filter_map(|since| since.checked_add(RESTORED_AFTER).ok());
                let latest = self.restored.checked_add(RESTORED_AT_LATEST).ok();
                (ready.chain(latest).min()?, Some(BackupOccasion::AfterRestore))
            }
            (Some(_), _) if state.occasion == Some(BackupOccasion::BeforeRestore) && self.after_upgrade.is_none() => {
                (state.attempted?.checked_add(RESTORE_GIVEN_UP_AFTER).ok()?, Some(BackupOccasion::AfterRestore))
            }
            (Some(_), _) if state.lacks_others => {
                (state.attempted?.checked_add(OTHERS_AFTER).ok()?, Some(BackupOccasion::AfterUpgrade))
            }
            (Some(_), _) => (self.after_upgrade?, Some(BackupOccasion::AfterUpgrade)),
        };
        Some(DueBackup { time, occasion })
    }
}

fn first_backup(created: Timestamp, ready: &[Option<Timestamp>]) -> Option<Timestamp> {
    let latest = created.checked_add(FIRST_AT_LATEST).ok()?;
    let used = ready.iter().map(|since| since.unwrap_or(latest)).min().unwrap_or(created);
    Some(used.checked_add(FIRST_AFTER).ok()?.min(latest))
}

/// The age of a backup from the future is unknown, so it is overdue already.
pub fn overdue_at(
    last: Timestamp,
    now: Timestamp,
    next_time: impl Fn(Timestamp) -> Option<Timestamp>,
) -> Option<Timestamp> {
    let due = next_time(last)?;
    if is_in_future(last, now) {
        return Some(Timestamp::UNIX_EPOCH);
    }
    let interval = next_time(due).map_or(GRACE_MAX, |after| after.duration_since(due));
    due.checked_add(interval.clamp(GRACE_MIN, GRACE_MAX)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn the_first_backup_follows_the_first_ready_pod() {
        assert_eq!(first_backup(at(0), &[]), Some(at(30)));
        assert_eq!(first_backup(at(0), &[None]), Some(at(600)));
        assert_eq!(first_backup(at(0), &[None, Some(at(100))]), Some(at(130)));
    }

    fn hourly(time: Timestamp) -> Option<Timestamp> {
        Some(at(time.as_second() + 3600))
    }

    fn circumstances(state: &CopyState, now: i64, after_upgrade: Option<i64>) -> BackupCircumstances<'_> {
        let ready = vec![Some(at(205))];
        BackupCircumstances {
            state,
            now: at(now),
            created: at(0),
            restored: at(200),
            ready,
            after_upgrade: after_upgrade.map(at),
        }
    }

    fn next(state: &CopyState, now: i64, after_upgrade: Option<i64>) -> (i64, Option<BackupOccasion>) {
        let due = circumstances(state, now, after_upgrade).next_backup(hourly).unwrap();
        (due.time.as_second(), due.occasion)
    }

    #[test]
    fn a_backup_after_an_upgrade_neither_shifts_nor_replaces_a_scheduled_one() {
        let mut state = CopyState::default();
        assert_eq!(next(&state, 210, Some(220)), (235, None), "the first backup covers the installation");

        state.succeed(at(100), Default::default());
        assert_eq!(next(&state, 200, Some(220)), (220, Some(BackupOccasion::AfterUpgrade)));
        assert_eq!(next(&state, 4000, Some(220)), (3700, None));
        assert_eq!(circumstances(&state, 200, Some(220)).next_backup(|_| None), None, "snapshots are disabled");

        (state.regular, state.attempted) = (Some(at(100)), Some(at(220)));
        assert_eq!(next(&state, 300, None), (3700, None));
    }

    #[test]
    fn a_restore_is_followed_by_a_backup_that_pushes_out_no_other() {
        let mut record = volume_api::record::VolumeRecord::default();
        record.backup.succeed(at(100), Default::default());
        record.backup.occasion = Some(BackupOccasion::BeforeRestore);
        assert_eq!(next(&record.backup, 110, None), (700, Some(BackupOccasion::AfterRestore)));
        let retries = [110, 4000].map(|now| circumstances(&record.backup, now, None).retry_occasion(hourly));
        assert_eq!(retries, [Some(BackupOccasion::AfterRestore), None]);

        record.forget_backup();
        assert_eq!(next(&record.backup, 206, None), (208, Some(BackupOccasion::AfterRestore)));
    }

    #[test]
    fn a_retry_is_followed_by_a_backup_of_all_volumes() {
        let mut state = CopyState { lacks_others: true, ..CopyState::default() };
        state.succeed(at(100), Default::default());
        assert_eq!(next(&state, 101, None), (110, Some(BackupOccasion::AfterUpgrade)));
    }

    #[test]
    fn a_backup_is_overdue_one_interval_after_its_time() {
        let every = |seconds: i64| overdue_at(at(0), at(1), |time| Some(at(time.as_second() + seconds)));
        assert_eq!([10, 3600, 86_400].map(every), [130, 7200, 108_000].map(|second| Some(at(second))));
        assert_eq!(overdue_at(at(0), at(1), |_| None), None);
        assert!(overdue_at(at(9000), at(100), Some).is_some_and(|time| time < at(100)), "the clock was set back");
    }
}
