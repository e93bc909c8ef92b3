//! Decides whose backups a cluster may restore and delete.
//!
//! Each restore of the store begins a timeline, and all timelines of a volume write to one repository. So each backup has a label
//! with its timeline's descent. The labels suffice without a bucket; a bucket adds the states that its snapshots show.

use std::cmp::{max_by_key, min_by_key};
use std::collections::{BTreeMap, BTreeSet};

use apimachinery::json;
use apimachinery::stored_time::credible;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use timeline::{Relation, Timeline};

use crate::backup_objects::BackupOccasion;
use crate::counter::CopyCounter;

/// A copy of a cluster looks like its successor until the original writes again.
const PROBATION: SignedDuration = SignedDuration::from_hours(24);
/// The label's key in the description of a backup.
const LABEL: &str = "label";

/// The timeline of a backup, as seen from this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupOrigin {
    /// This cluster, or one that it has replaced.
    Own,
    /// An unrelated cluster. A new cluster that Git has rebuilt has only such backups.
    Foreign,
    /// A copy of this cluster that ran beside it, or a timeline that a person has dropped. No plan takes it.
    Dropped,
}

/// A cluster between two restores. IDs have the form that `coracle snapshot lines` prints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TimelineLabel {
    pub id: String,
    /// Its ancestors, the newest first.
    pub earlier: Vec<String>,
    /// The time of the restore that began it.
    pub began: Option<Timestamp>,
}

impl TimelineLabel {
    pub fn new(id: Option<u64>, earlier: &[u64]) -> Self {
        let text = |id: &u64| format!("{id:016x}");
        Self { id: id.as_ref().map(text).unwrap_or_default(), earlier: earlier.iter().map(text).collect(), began: None }
    }

    /// The timeline that a restore of this cluster's snapshot would begin. It has no ID yet.
    pub fn restored_from(id: Option<u64>, earlier: &[u64]) -> Self {
        Self::new(None, &[id.as_slice(), earlier].concat())
    }

    fn timeline(&self) -> Timeline {
        let number = |id: &String| u64::from_str_radix(id, 16).unwrap_or_default();
        Timeline::new(number(&self.id), &Vec::from_iter(self.earlier.iter().map(number)))
    }

    fn ids(&self) -> impl Iterator<Item = &String> {
        [&self.id].into_iter().chain(&self.earlier)
    }

    pub fn includes(&self, id: &str) -> bool {
        self.ids().any(|own| own == id)
    }
}

/// It travels in the backup's description. The worker repeats it in restic's tags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupLabel {
    #[serde(rename = "line")]
    pub timeline: TimelineLabel,
    pub epoch: u64,
    pub counter: Option<CopyCounter>,
    /// It is also set for a backup with an occasion, which must not count among the scheduled ones.
    pub is_requested: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub occasion: Option<BackupOccasion>,
}

impl BackupLabel {
    /// `None` for a backup that a server of 0.3.0 has made.
    pub fn read(description: &str) -> Option<Self> {
        json::from_value(json::from_str::<Value>(description).ok()?.get(LABEL)?).ok()
    }

    /// Returns the description with a label. The epoch, the counter and the occasion are those of the description.
    pub fn attach(description: &str, timeline: &TimelineLabel, is_requested: bool) -> serde_json::Result<String> {
        let mut fields: Map<String, Value> = json::from_str(description)?;
        let epoch = fields.get("version").and_then(|version| version["epoch"].as_u64()).unwrap_or(0);
        let counter = fields.get("counter").and_then(|counter| json::from_value(counter).ok());
        let occasion = fields.get("occasion").and_then(|occasion| json::from_value(occasion).ok());
        let is_requested = is_requested || occasion.is_some();
        let label = Self { timeline: timeline.clone(), epoch, counter, is_requested, occasion };
        fields.insert(LABEL.to_owned(), serde_json::to_value(label)?);
        serde_json::to_string(&fields)
    }

    pub fn kind(&self) -> &'static str {
        match self.occasion {
            Some(BackupOccasion::AfterUpgrade) => "after-upgrade",
            Some(BackupOccasion::BeforeRestore) => "before-restore",
            Some(BackupOccasion::AfterRestore) => "after-restore",
            None if self.is_requested => "requested",
            None => "scheduled",
        }
    }

    pub fn tags(&self) -> [String; 3] {
        [format!("line={}", self.timeline.id), format!("epoch={}", self.epoch), self.kind().to_owned()]
    }
}

/// A backup, as the rules of timelines and of retention see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatedBackup {
    pub time: Timestamp,
    /// Without one, it is a scheduled backup of the oldest timeline.
    pub label: Option<BackupLabel>,
    pub is_damaged: bool,
}

impl DatedBackup {
    pub fn counter(&self) -> CopyCounter {
        self.label.as_ref().and_then(|label| label.counter).unwrap_or(CopyCounter::at(self.time))
    }

    pub fn timeline(&self) -> Option<&TimelineLabel> {
        self.label.as_ref().map(|label| &label.timeline)
    }

    /// Whether the backup is intact, and this timeline has made it.
    pub fn is_intact_in(&self, own: &TimelineLabel) -> bool {
        !self.is_damaged && self.timeline().is_some_and(|timeline| timeline.id == own.id)
    }
}

/// The timelines as one cluster sees them. Without a bucket, it knows only its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TimelineView {
    pub own: TimelineLabel,
    pub current: BTreeSet<String>,
    /// A person has chosen another timeline.
    pub dropped: BTreeSet<String>,
    /// The parents of these timelines went on beside them.
    pub branches: BTreeSet<String>,
    pub began: BTreeMap<String, Timestamp>,
}

/// The first and the last backup of each timeline.
type TimelineSpans<'a> = BTreeMap<&'a String, (&'a DatedBackup, &'a DatedBackup)>;

impl TimelineView {
    /// The view of a cluster that knows no other timeline yet. If a fast clock has dated its restore, the probation counts from
    /// the first such view. The server has to settle that, because each worker is a new process.
    pub fn new(own: &TimelineLabel, now: Timestamp) -> Self {
        let began = own.began.map(|began| credible(began, now));
        Self { own: TimelineLabel { began, ..own.clone() }, ..Self::default() }
    }

    /// Returns the origin of each of a claim's backups.
    pub fn origins(&self, backups: &[DatedBackup]) -> Vec<BackupOrigin> {
        let mut spans = TimelineSpans::new();
        for backup in backups {
            let Some(timeline) = backup.timeline() else { continue };
            let span = spans.entry(&timeline.id).or_insert((backup, backup));
            *span = (min_by_key(span.0, backup, |it| it.counter()), max_by_key(span.1, backup, |it| it.counter()));
        }

        let origin =
            |it: &DatedBackup| it.timeline().map_or(BackupOrigin::Own, |timeline| self.origin(timeline, it, &spans));
        backups.iter().map(origin).collect()
    }

    fn origin(&self, timeline: &TimelineLabel, backup: &DatedBackup, spans: &TimelineSpans<'_>) -> BackupOrigin {
        let is_aside = self.dropped.contains(&timeline.id) || self.is_branch(timeline, spans);
        if is_aside && !self.own.includes(&timeline.id) {
            return BackupOrigin::Dropped;
        }
        if !timeline.timeline().is_related_to(&self.own.timeline()) {
            return BackupOrigin::Foreign;
        }

        if self.was_replaced(timeline, backup, spans) { BackupOrigin::Dropped } else { BackupOrigin::Own }
    }

    /// Whether an ancestor of the timeline went on beside it, and no person has dropped that ancestor.
    fn is_branch(&self, timeline: &TimelineLabel, spans: &TimelineSpans<'_>) -> bool {
        let is_beside = |last: &DatedBackup, first: &DatedBackup| {
            last.counter() >= first.counter()
                || timeline.began.is_some_and(|began| began < last.time && last.time < first.time)
        };
        let went_on = |id: &String| {
            !self.dropped.contains(id)
                && spans.get(id).zip(spans.get(&timeline.id)).is_some_and(|(theirs, own)| is_beside(theirs.1, own.0))
        };
        self.branches.contains(&timeline.id)
            || timeline.timeline().compare(&self.own.timeline()) == Relation::Ahead
            || timeline.earlier.iter().any(went_on)
    }

    /// Whether this cluster or an ancestor stood in the timeline's place by then. The time of a restore counts only
    /// against a timeline that has gone on, so that a slow clock on a new machine hides no backup.
    fn was_replaced(&self, timeline: &TimelineLabel, backup: &DatedBackup, spans: &TimelineSpans<'_>) -> bool {
        let has_gone_on = self.current.contains(&timeline.id) || self.dropped.contains(&timeline.id);
        self.own.ids().take_while(|id| !timeline.includes(id)).any(|successor| {
            spans.get(successor).is_some_and(|(first, _)| backup.counter() >= first.counter())
                || has_gone_on && self.began.get(successor).is_some_and(|began| backup.time > *began)
        })
    }

    pub fn is_dropped(&self) -> bool {
        self.dropped.contains(&self.own.id)
    }

    /// Whether this timeline is the only one, and too old for a copy whose original has merely been quiet.
    fn has_taken_over(&self, now: Timestamp) -> bool {
        self.own.began.is_none_or(|began| now.duration_since(began) > PROBATION)
            && self.current.iter().all(|id| *id == self.own.id)
    }

    /// Whether this cluster may replace the passwords in the bucket. A copy may have another recovery key than its original.
    pub fn owns_passwords(&self, now: Timestamp) -> bool {
        !self.is_dropped()
            && !self.branches.contains(&self.own.id)
            && (self.own.earlier.is_empty() || self.has_taken_over(now))
    }

    fn timeline_of<'a>(&'a self, backup: &'a DatedBackup) -> &'a String {
        backup.timeline().map_or(self.own.earlier.last().unwrap_or(&self.own.id), |timeline| &timeline.id)
    }

    /// Whether a person may delete the backup from this cluster: it is not that of another cluster that still counts.
    pub fn lets_person_delete(&self, backup: &DatedBackup) -> bool {
        let timeline = self.timeline_of(backup);
        *timeline == self.own.id || !self.is_dropped() && !self.current.contains(timeline)
    }

    /// The backups to which this cluster's retention applies: its own, and after a day as the only timeline, those of the
    /// timelines that it has replaced.
    pub(crate) fn governed<'a>(&self, backups: &'a [DatedBackup], now: Timestamp) -> Vec<&'a DatedBackup> {
        if self.is_dropped() {
            return Vec::new();
        }

        let others = backups.iter().zip(self.origins(backups)).filter(|(_, origin)| *origin != BackupOrigin::Own);
        let others: BTreeSet<&String> = others.map(|(it, _)| self.timeline_of(it)).chain(&self.dropped).collect();
        let inherits = self.own.began.is_some() && self.has_taken_over(now);
        let governs = |timeline: &String| *timeline == self.own.id || inherits && !others.contains(timeline);
        backups.iter().filter(|backup| governs(self.timeline_of(backup))).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::BackupOrigin::{Dropped, Foreign, Own};
    use super::*;

    pub fn hour(count: i64) -> Timestamp {
        Timestamp::from_second(count * 3600).unwrap()
    }

    /// `ba` is the timeline b, which was restored from a at hour 10.
    pub fn view(descent: &str) -> TimelineView {
        let mut ids = descent.chars().map(String::from);
        let own = TimelineLabel { id: ids.next().unwrap(), earlier: ids.collect(), began: Some(hour(10)) };
        TimelineView { own, ..TimelineView::default() }
    }

    pub fn backup(descent: &str, at: i64) -> DatedBackup {
        let label = BackupLabel { timeline: view(descent).own, ..BackupLabel::default() };
        DatedBackup { time: hour(at), label: Some(label), is_damaged: false }
    }

    /// Gives the backups counters in their order.
    pub fn counted(mut all: Vec<DatedBackup>) -> Vec<DatedBackup> {
        let mut last = None;
        for backup in &mut all {
            last = Some(CopyCounter::after(last, backup.time));
            backup.label.as_mut().unwrap().counter = last;
        }
        all
    }

    #[test]
    fn a_wrong_clock_drops_no_timeline() {
        for all in [vec![backup("a", 200), backup("ba", 11)], vec![backup("a", 5), backup("ba", 1)]] {
            let all = counted(all);
            assert_eq!([view("ba").origins(&all), view("ca").origins(&all)], [[Own, Own]; 2]);
        }
    }

    #[test]
    fn production_and_a_spare_do_not_take_each_others_backups() {
        let all = [DatedBackup::default(), backup("a", 5), backup("ba", 11), backup("a", 12), backup("ba", 13)];
        assert_eq!(view("a").origins(&all[..3]), [Own, Own, Dropped]);
        assert_eq!(view("ba").origins(&all), [Own, Own, Own, Dropped, Own]);
        assert_eq!(view("ca").origins(&all), [Own, Own, Dropped, Own, Dropped]);
        assert_eq!(view("x").origins(&all), [Own, Foreign, Dropped, Foreign, Dropped]);
    }

    #[test]
    fn a_second_restore_takes_over_from_the_first_unless_that_was_a_branch() {
        let all = [backup("a", 5), backup("ba", 11)];
        assert_eq!(view("ca").origins(&all), [Own, Own]);
        assert_eq!(TimelineView { dropped: ["b".into()].into(), ..view("ca") }.origins(&all), [Own, Dropped]);
        assert_eq!(TimelineView { branches: ["b".into()].into(), ..view("ca") }.origins(&all), [Own, Dropped]);
    }

    #[test]
    fn a_restored_cluster_replaces_no_password_while_it_may_be_a_spare() {
        let beside = |descent| TimelineView { current: ["a".into(), "b".into()].into(), ..view(descent) };
        assert!(view("a").owns_passwords(hour(11)) && beside("a").owns_passwords(hour(11)));
        assert!(!view("ba").owns_passwords(hour(11)) && view("ba").owns_passwords(hour(40)));
        assert!(!beside("ba").owns_passwords(hour(40)));
    }

    #[test]
    fn the_probation_after_a_restore_in_the_future_takes_a_day() {
        let own = TimelineLabel { began: Some(hour(9000)), ..view("ba").own };
        let owns = [10, 34, 35].map(|now| TimelineView::new(&own, hour(now)).owns_passwords(hour(now)));
        assert_eq!(owns, [false, false, true]);
    }

    #[test]
    fn a_dropped_ancestor_counts_up_to_the_restore() {
        let all = [backup("a", 5), backup("a", 12)];
        let restored = TimelineView { began: [("b".into(), hour(10))].into(), ..view("ba") };
        assert_eq!(restored.origins(&all), [Own, Own], "a has ended, so the clock of b is slow");
        assert_eq!(TimelineView { dropped: ["a".into()].into(), ..restored }.origins(&all), [Own, Dropped]);
    }

    #[test]
    fn the_label_travels_in_the_description() {
        let plain = r#"{"version": {"epoch": 3}, "counter": 3600000000}"#;
        assert_eq!(BackupLabel::read(plain), None);

        let labelled = BackupLabel::attach(plain, &TimelineLabel::new(Some(10), &[]), true).unwrap();
        assert_eq!(BackupLabel::read(&labelled).unwrap().tags(), ["line=000000000000000a", "epoch=3", "requested"]);
        assert_eq!(BackupLabel::read(&labelled).unwrap().counter, Some(CopyCounter::at(hour(1))));

        let labelled =
            BackupLabel::attach(r#"{"occasion": "AfterUpgrade"}"#, &TimelineLabel::default(), false).unwrap();
        let label = BackupLabel::read(&labelled).unwrap();
        assert_eq!((label.kind(), label.is_requested), ("after-upgrade", true));
    }
}
