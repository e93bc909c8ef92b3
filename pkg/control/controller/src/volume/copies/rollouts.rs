//! Decides which upgrades in a namespace have finished, and when they get a backup.

use std::collections::BTreeMap;

use apimachinery::stored_time::is_in_future;
use component_base::hash::fnv32a;
use jiff::{SignedDuration, Timestamp};
use volume_api::backup_objects::BackupOccasion;
use volume_api::upgrades::UpgradeState;

/// Lets the new version migrate its data at its start.
const SETTLING: SignedDuration = SignedDuration::from_secs(20);
/// How long a backup waits for the upgrade of another application, which may never finish.
const NEIGHBOUR_PATIENCE: SignedDuration = SignedDuration::from_mins(5);
/// Keeps the record of a volume small.
const ROLLOUTS_MAX: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RolloutProgress {
    /// It is under way, stuck or failed.
    Unfinished,
    Finished,
    /// No pod is about to get the version, as with no replicas, or while a release is being uninstalled.
    Idle,
}

/// The present version of a Helm release or of a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollout {
    name: String,
    version: String,
    /// The release that it is, or belongs to.
    release: Option<String>,
    is_release: bool,
    progress: RolloutProgress,
}

pub fn short_hash(text: &str) -> String {
    format!("{:08x}", fnv32a(text.as_bytes()))
}

impl Rollout {
    /// `record` is the UID of the last record, which also tells a new installation from an earlier one.
    pub fn of_release(name: &str, record: &str, progress: RolloutProgress) -> Self {
        Self {
            is_release: true,
            ..Self::of_workload(&format!("release/{name}"), &short_hash(record), Some(name), progress)
        }
    }

    /// `name` includes the kind.
    pub fn of_workload(name: &str, template_hash: &str, release: Option<&str>, progress: RolloutProgress) -> Self {
        let release = release.map(str::to_owned);
        Self { name: short_hash(name), version: template_hash.to_owned(), release, is_release: false, progress }
    }

    fn differs_from(&self, versions: &BTreeMap<String, String>) -> bool {
        versions.get(&self.name) != Some(&self.version)
    }

    fn is_under_way(&self, versions: &BTreeMap<String, String>) -> bool {
        self.progress == RolloutProgress::Unfinished && self.differs_from(versions)
    }

    /// A workload that is merely new has migrated nothing. A new release may have, in a hook.
    fn counts_as_upgrade(&self, versions: &BTreeMap<String, String>) -> bool {
        self.is_release || versions.contains_key(&self.name)
    }
}

/// All releases and workloads of a namespace.
#[derive(Default)]
pub struct NamespaceRollouts(Vec<Rollout>);

impl FromIterator<Rollout> for NamespaceRollouts {
    fn from_iter<I: IntoIterator<Item = Rollout>>(all: I) -> Self {
        let mut all = Vec::from_iter(all);
        all.sort_by(|a, b| (!a.is_release, &a.name).cmp(&(!b.is_release, &b.name)));
        all.truncate(ROLLOUTS_MAX);
        Self(all)
    }
}

/// The time between the backups after upgrades grows until the next scheduled backup.
fn gap_after(backups: u32) -> SignedDuration {
    SignedDuration::from_mins(match backups {
        0 => 0,
        1 => 1,
        2 => 4,
        3 => 16,
        4..16 => 64,
        _ => 256,
    })
}

impl NamespaceRollouts {
    /// A release finishes together with its workloads. Without `--wait`, Helm calls it deployed before that.
    fn finished(&self, versions: &BTreeMap<String, String>) -> Vec<&Rollout> {
        let under_way = self.0.iter().filter(|it| it.is_under_way(versions));
        let busy: Vec<&String> = under_way.filter_map(|it| it.release.as_ref()).collect();
        let finished = self.0.iter().filter(|it| it.progress == RolloutProgress::Finished);
        finished.filter(|it| it.release.as_ref().is_none_or(|release| !busy.contains(&release))).collect()
    }

    /// Notes the versions that have finished since the last call. A deletion alone changes nothing.
    pub fn observe(&self, state: &mut UpgradeState, now: Timestamp) {
        let is_first_look = state.versions.is_none();
        let versions = state.versions.get_or_insert_default();
        let mut new = self.finished(versions);
        new.retain(|it| it.differs_from(versions));
        if new.is_empty() {
            return;
        }

        for rollout in new {
            if !is_first_look && rollout.counts_as_upgrade(versions) {
                state.awaiting_backup.insert(rollout.name.clone());
                state.finished = Some(now);
            }
            versions.insert(rollout.name.clone(), rollout.version.clone());
        }
        versions.retain(|name, _| self.0.iter().any(|it| it.name == *name));
        state.awaiting_backup.retain(|name| versions.contains_key(name));
    }

    /// `None` unless an upgrade awaits its backup, and its application has not begun another one.
    pub fn backup_due(&self, state: &UpgradeState, now: Timestamp) -> Option<Timestamp> {
        let versions = state.versions.as_ref()?;
        // The pods of an upgrade that has finished once need not be ready any more.
        let under_way: Vec<&Rollout> = self.0.iter().filter(|it| it.is_under_way(versions)).collect();
        let is_undisturbed = |it: &Rollout| {
            !it.differs_from(versions)
                && under_way.iter().all(|other| it.release.is_none() || other.release != it.release)
        };
        self.0.iter().find(|it| state.awaiting_backup.contains(&it.name) && is_undisturbed(it))?;

        // A time of a clock that was fast must not put off the backup.
        let credible = |time: Option<Timestamp>| time.filter(|it| !is_in_future(*it, now)).unwrap_or_default();
        let settled = credible(state.finished).checked_add(SETTLING).ok()?;
        let due = settled.max(credible(state.last_backup).checked_add(gap_after(state.backups)).ok()?);
        let has_busy_neighbour = under_way.iter().any(|it| it.counts_as_upgrade(versions));
        if has_busy_neighbour { due.checked_add(NEIGHBOUR_PATIENCE).ok() } else { Some(due) }
    }

    /// Whether an upgrade or an installation has begun since `earlier`.
    pub fn has_versions_beyond(&self, earlier: &Self) -> bool {
        self.0.iter().any(|it| earlier.0.iter().all(|old| (&old.name, &old.version) != (&it.name, &it.version)))
    }
}

/// A backup that has succeeded.
pub struct FinishedBackup {
    pub begun: Timestamp,
    pub occasion: Option<BackupOccasion>,
    pub was_requested: bool,
    /// [`UpgradeState::finished`] as it was when the backup began.
    pub known_upgrade: Option<Timestamp>,
}

impl FinishedBackup {
    pub fn note_in(&self, state: &mut UpgradeState) {
        // The schedule and other volumes pick their moment without regard to the upgrade.
        let is_early = state.finished.is_some_and(|time| self.begun.duration_since(time).abs() < SETTLING);
        let is_chance = matches!(self.occasion, None | Some(BackupOccasion::AfterUpgrade)) && !self.was_requested;
        let is_too_early = is_early && is_chance;
        match self.occasion {
            None => (state.backups, state.last_backup) = (0, None),
            Some(BackupOccasion::AfterUpgrade) if self.known_upgrade.is_some() && !is_too_early => {
                (state.backups, state.last_backup) = (state.backups.saturating_add(1), Some(self.begun));
            }
            Some(_) => {}
        }

        if state.finished == self.known_upgrade && !is_too_early {
            state.awaiting_backup.clear();
            state.finished = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RolloutProgress::{Finished, Idle, Unfinished};
    use super::*;

    const START: i64 = 100_000;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(START + second).unwrap()
    }

    fn plain(name: &str, version: &str, progress: RolloutProgress) -> Rollout {
        Rollout::of_workload(name, &short_hash(version), None, progress)
    }

    fn wiki(version: &str, record: RolloutProgress, workload: RolloutProgress) -> [Rollout; 2] {
        [
            Rollout::of_release("wiki", version, record),
            Rollout::of_workload("web", &short_hash(version), Some("wiki"), workload),
        ]
    }

    /// Looks at the namespace, and returns the second at which the backup is due.
    fn look(state: &mut UpgradeState, second: i64, all: &[Rollout]) -> Option<i64> {
        let all: NamespaceRollouts = all.iter().cloned().collect();
        all.observe(state, at(second));
        all.backup_due(state, at(second)).map(|due| due.as_second() - START)
    }

    fn back_up(state: &mut UpgradeState, second: i64, occasion: Option<BackupOccasion>) {
        FinishedBackup { begun: at(second), occasion, was_requested: false, known_upgrade: state.finished }
            .note_in(state);
    }

    #[test]
    fn a_release_gets_its_backup_when_helm_and_its_workloads_have_finished() {
        let state = &mut UpgradeState::default();
        assert_eq!(look(state, 0, &wiki("1", Finished, Finished)), None, "the first look finds no upgrade");
        assert_eq!(look(state, 10, &wiki("2", Unfinished, Finished)), None, "it is pending, or has failed");
        assert_eq!(look(state, 20, &wiki("2", Finished, Unfinished)), None, "the rollout is stuck");
        assert_eq!(look(state, 30, &wiki("2", Finished, Finished)), Some(50));
        assert_eq!(look(state, 35, &wiki("2", Finished, Unfinished)), Some(50), "a pod restarts");
        assert_eq!(look(state, 40, &wiki("3", Finished, Unfinished)), None, "the next upgrade has begun");
    }

    #[test]
    fn only_a_new_template_that_pods_have_got_is_an_upgrade() {
        let state = &mut UpgradeState::default();
        look(state, 0, &[plain("a", "1", Finished), plain("b", "1", Finished)]);
        let before = state.clone();
        assert_eq!(look(state, 1, &[plain("a", "1", Unfinished)]), None);
        assert_eq!(look(state, 2, &[plain("a", "1", Finished)]), None);
        assert_eq!(look(state, 3, &[plain("a", "2", Idle)]), None);
        assert_eq!(*state, before, "a deletion does not replace the saved objects");

        assert_eq!(look(state, 4, &[plain("a", "2", Idle), plain("c", "1", Finished)]), None);
        assert_eq!(look(state, 5, &[plain("a", "2", Finished), plain("d", "1", Unfinished)]), Some(25));
    }

    #[test]
    fn a_stuck_neighbour_only_delays_the_backup() {
        let state = &mut UpgradeState::default();
        look(state, 0, &[plain("a", "1", Finished), plain("b", "1", Finished)]);
        assert_eq!(look(state, 10, &[plain("a", "2", Finished), plain("b", "2", Unfinished)]), Some(330));
    }

    #[test]
    fn frequent_upgrades_cause_few_backups_and_the_last_gets_one() {
        let state = &mut UpgradeState::default();
        let mut backups = Vec::new();
        for second in (0..7200).step_by(10) {
            let version = (second.min(3600) / 30).to_string();
            if look(state, second, &wiki(&version, Finished, Finished)).is_some_and(|due| due <= second) {
                back_up(state, second, Some(BackupOccasion::AfterUpgrade));
                backups.push(second);
            }
        }
        assert_eq!(backups, [50, 110, 350, 1310, 5150]);

        back_up(state, 7200, None);
        assert_eq!(look(state, 7210, &wiki("next", Finished, Finished)), Some(7230));
    }

    #[test]
    fn a_backup_covers_only_the_upgrades_before_it() {
        let state = &mut UpgradeState::default();
        look(state, 0, &[plain("a", "1", Finished)]);
        let upgraded = [plain("a", "2", Finished)];
        look(state, 100, &upgraded);

        FinishedBackup { begun: at(50), occasion: None, was_requested: true, known_upgrade: None }.note_in(state);
        back_up(state, 101, None);
        assert_eq!(look(state, 102, &upgraded), Some(120));
        back_up(state, 125, None);
        assert_eq!(look(state, 126, &upgraded), None);
    }

    #[test]
    fn the_backups_for_other_changes_do_not_put_off_the_one_after_an_upgrade() {
        let state = &mut UpgradeState::default();
        look(state, 0, &[plain("a", "1", Finished)]);
        back_up(state, 90, Some(BackupOccasion::AfterUpgrade));
        look(state, 100, &[plain("a", "2", Finished)]);
        back_up(state, 101, Some(BackupOccasion::AfterUpgrade));
        assert_eq!(look(state, 102, &[plain("a", "2", Finished)]), Some(120));
    }

    #[test]
    fn an_upgrade_during_a_backup_is_noticed_and_an_uninstallation_is_none() {
        let all = |version| NamespaceRollouts::from_iter(wiki(version, Unfinished, Unfinished));
        assert!(all("2").has_versions_beyond(&all("1")));
        assert!(
            !all("1").has_versions_beyond(&all("1")) && !NamespaceRollouts::default().has_versions_beyond(&all("1"))
        );
    }
}
