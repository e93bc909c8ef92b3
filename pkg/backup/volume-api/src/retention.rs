//! Decides which backups of a volume go. Requested ones stay until a person deletes them. Those with an occasion never count
//! among the scheduled ones, so they push none out.

use std::cmp::Reverse;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::backup_objects::BackupOccasion;
use crate::counter::credible_times;
use crate::timelines::{DatedBackup, TimelineView};

const NEWEST: usize = 5;
const DAY_SECONDS: i64 = 24 * 3600;
/// The length of a period in seconds, and the number of periods that keep their last backup.
const PERIODS: [(i64, usize); 2] = [(DAY_SECONDS, 7), (7 * DAY_SECONDS, 4)];
/// The first Monday of 1970.
const FIRST_MONDAY: i64 = 4 * DAY_SECONDS;
/// A restore can be taken back for at least this long.
const BEFORE_RESTORE_KEPT: SignedDuration = SignedDuration::from_secs(7 * DAY_SECONDS);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retention {
    #[default]
    All,
    Newest(usize),
    /// Keeps the newest 5, and the last of each of 7 days and of 4 weeks. Only days and weeks with a backup count, in UTC.
    Thinned,
}

impl Retention {
    /// The meaning of a flag's value.
    pub fn of_count(count: usize) -> Self {
        if count == 0 { Self::All } else { Self::Newest(count) }
    }

    /// Returns the backups of one repository that go after the backup of `own`. That one counts as the newest, even if a
    /// clock was set back. A damaged backup takes the place of no intact one.
    pub fn expired<'a>(
        self,
        timelines: &TimelineView,
        backups: &'a [DatedBackup],
        own: Timestamp,
    ) -> Vec<&'a DatedBackup> {
        let (mut scheduled, mut others): (Vec<_>, Vec<_>) = timelines
            .governed(backups, own)
            .into_iter()
            .partition(|backup| backup.label.as_ref().is_none_or(|label| !label.is_requested));
        others.retain(|backup| self.has_outlived_its_occasion(backup, &scheduled, own));
        scheduled.sort_by_key(|backup| (backup.time != own, Reverse(backup.counter())));

        let mut kept = self.kept(scheduled.iter().map(|backup| backup.time).collect());
        kept.extend(self.kept(scheduled.iter().filter(|it| !it.is_damaged).map(|it| it.time).collect()));
        scheduled.retain(|backup| !kept.contains(&backup.time));
        scheduled.append(&mut others);
        scheduled
    }

    /// A backup with an occasion stays for as long as it would be among the newest scheduled ones.
    fn has_outlived_its_occasion(self, backup: &DatedBackup, scheduled: &[&DatedBackup], own: Timestamp) -> bool {
        let newest = match self {
            Self::All => return false,
            Self::Newest(count) => count,
            Self::Thinned => NEWEST,
        };
        let is_old_enough = match backup.label.as_ref().and_then(|label| label.occasion) {
            None => false,
            Some(BackupOccasion::BeforeRestore) => own.duration_since(backup.time) > BEFORE_RESTORE_KEPT,
            Some(BackupOccasion::AfterUpgrade | BackupOccasion::AfterRestore) => backup.time != own,
        };
        is_old_enough
            && scheduled.iter().filter(|it| !it.is_damaged && it.counter() > backup.counter()).count() >= newest
    }

    fn kept(self, newest_first: Vec<Timestamp>) -> Vec<Timestamp> {
        let (count, periods) = match self {
            Self::All => return newest_first,
            Self::Newest(count) => (count, &[][..]),
            Self::Thinned => (NEWEST, &PERIODS[..]),
        };

        let mut kept: Vec<Timestamp> = newest_first.iter().take(count).copied().collect();

        // A wrong time must not use up a day or a week. The present clock may be the wrong one.
        let oldest_first: Vec<_> = newest_first.into_iter().rev().collect();
        let credible: Vec<_> = credible_times(&oldest_first, Timestamp::MAX).into_iter().rev().flatten().collect();
        for (seconds, count) in periods {
            let period = |time: &Timestamp| (time.as_second() - FIRST_MONDAY).div_euclid(*seconds);
            kept.extend(credible.chunk_by(|a, b| period(a) == period(b)).take(*count).map(|times| times[0]));
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timelines::tests::{backup, counted, hour, view};

    fn expired(count: usize, timelines: &TimelineView, all: &[DatedBackup], own: i64) -> Vec<i64> {
        Retention::of_count(count)
            .expired(timelines, all, hour(own))
            .iter()
            .map(|it| it.time.as_second() / 3600)
            .collect()
    }

    #[test]
    fn scheduled_backups_thin_out_and_requested_ones_stay() {
        let mut all = vec![backup("a", 0)];
        all[0].label.as_mut().unwrap().is_requested = true;
        for half_days in 1..=119 {
            all.push(backup("a", half_days * 12));
            let before = all.clone();
            let old = Retention::Thinned.expired(&view("a"), &before, hour(half_days * 12));
            all.retain(|backup| !old.contains(&backup));
        }

        let days: Vec<f64> = all.iter().map(|it| it.time.as_second() as f64 / DAY_SECONDS as f64).collect();
        assert_eq!(days, [0.0, 38.5, 45.5, 52.5, 53.5, 54.5, 55.5, 56.5, 57.5, 58.0, 58.5, 59.0, 59.5]);
    }

    fn with_occasion(at: i64, occasion: BackupOccasion) -> DatedBackup {
        let mut made = backup("a", at);
        let label = made.label.as_mut().unwrap();
        (label.is_requested, label.occasion) = (true, Some(occasion));
        made
    }

    #[test]
    fn backups_after_upgrades_push_out_nothing_and_expire_by_themselves() {
        let mut all = vec![backup("a", 1)];
        all.extend((2..=4).map(|at| with_occasion(at, BackupOccasion::AfterUpgrade)));
        assert!(expired(1, &view("a"), &all, 4).is_empty());

        all.push(backup("a", 5));
        assert!(expired(2, &view("a"), &all, 5).is_empty());

        all.push(backup("a", 6));
        assert_eq!(expired(2, &view("a"), &all, 6), [1, 2, 3, 4]);
        assert!(expired(0, &view("a"), &all, 6).is_empty());

        all[4].is_damaged = true;
        assert!(expired(2, &view("a"), &all, 6).is_empty());
    }

    #[test]
    fn a_backup_before_a_restore_stays_for_a_week() {
        let all = |last| [with_occasion(0, BackupOccasion::BeforeRestore), backup("a", last)];
        assert!(expired(1, &view("a"), &all(168), 168).is_empty());
        assert_eq!(expired(1, &view("a"), &all(169), 169), [0]);
        assert!(expired(2, &view("a"), &all(9000), 9000).is_empty(), "one wrong clock is not enough");
    }

    #[test]
    fn neither_a_wrong_clock_nor_damage_pushes_out_a_good_backup() {
        let mut all = [1, 2, 3].map(|at| backup("a", at));
        assert_eq!(expired(2, &view("a"), &all, 1), [2]);
        assert!(expired(0, &view("a"), &all, 3).is_empty());

        all[1].is_damaged = true;
        assert!(expired(2, &view("a"), &all, 3).is_empty());
    }

    #[test]
    fn a_backup_with_a_wrong_time_expires_in_its_turn() {
        for wrong in [5000, -5000] {
            let all = counted([1, wrong, 3, 4].map(|at| backup("a", at)).into());
            assert_eq!(expired(2, &view("a"), &all, 4), [wrong, 1]);
            assert_eq!(expired(3, &view("a"), &all, 4), [1]);

            let week = counted([96, 120, 144, 168, 192, wrong, 216, 240].map(|at| backup("a", at)).into());
            assert!(Retention::Thinned.expired(&view("a"), &week, hour(240)).is_empty());
        }
    }

    #[test]
    fn a_timeline_deletes_the_backups_of_another_only_a_day_after_that_has_ended() {
        let all = |last| vec![DatedBackup::default(), backup("a", 5), backup("ba", 11), backup("ba", last)];
        assert_eq!(expired(1, &view("a"), &all(12), 5), [0]);
        assert_eq!(expired(1, &view("ba"), &all(12), 12), [11]);
        assert_eq!(expired(1, &view("ba"), &all(40), 40), [11, 5, 0]);
        assert_eq!(expired(1, &view("ba"), &[all(40), vec![backup("a", 20)]].concat(), 40), [11]);
        assert_eq!(expired(1, &TimelineView { current: ["a".into()].into(), ..view("ba") }, &all(40), 40), [11]);
        assert!(expired(1, &TimelineView { dropped: ["b".into()].into(), ..view("ba") }, &all(40), 40).is_empty());
    }
}
