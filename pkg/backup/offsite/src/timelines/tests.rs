//! Histories of restores and drills, as the bucket shows them.

use backup::SnapshotHeader;
use backup::timeline::TimelineStart;

use super::*;

/// The Unix time at which each history begins.
const ZERO: i64 = 1_800_000_000;

#[derive(Default)]
struct History {
    /// Cluster, revision, time, the bucket's time, and a snapshot's header.
    objects: Vec<(u64, u64, i64, i64, Option<SnapshotHeader>)>,
    /// The present header of each cluster.
    clusters: BTreeMap<u64, SnapshotHeader>,
    /// How far each cluster's clock is ahead.
    skews: BTreeMap<u64, i64>,
    dropped: BTreeSet<TimelineId>,
    /// The restores are those of version 0.2.0.
    is_old: bool,
    is_copy: bool,
}

impl History {
    /// Cluster 1 has written from second 0 to second 100.
    fn new(is_old: bool) -> Self {
        let mut history = Self { is_old, ..Self::default() };
        history.found(1).snapshot(1, 0).write(1, 50).write(1, 100);
        history
    }

    fn found(&mut self, id: u64) -> &mut Self {
        self.clusters.insert(
            id,
            SnapshotHeader { cluster: Some(id), node: format!("node-{id}"), revision: 1, ..SnapshotHeader::default() },
        );
        self
    }

    fn clock(&self, id: u64, second: i64) -> i64 {
        ZERO + second + self.skews.get(&id).unwrap_or(&0)
    }

    fn write(&mut self, id: u64, second: i64) -> &mut Self {
        self.clusters.get_mut(&id).unwrap().revision += 10;
        self.objects.push((id, self.clusters[&id].revision, self.clock(id, second), ZERO + second, None));
        self
    }

    fn snapshot(&mut self, id: u64, second: i64) -> &mut Self {
        let header = SnapshotHeader { created: self.clock(id, second).cast_unsigned(), ..self.clusters[&id].clone() };
        self.objects.push((id, header.revision, self.clock(id, second), ZERO + second, Some(header)));
        self
    }

    /// A restore of the parent's first revisions, whose server uploads a snapshot two seconds later.
    fn restore(&mut self, id: u64, parent: u64, second: i64) -> &mut Self {
        let from = self.clusters[&parent].clone();
        let time = self.clock(id, second).cast_unsigned();
        let earlier = [vec![parent], from.earlier].concat();
        let start = TimelineStart { revision: 1, time, replaces: Some(self.timelines().replaced_by(&earlier, None)) };
        let header = self.found(id).clusters[&id].clone();
        let revision = backup::revision::after(from.revision, time);
        let start = (!self.is_old).then_some(start);
        self.clusters.insert(id, SnapshotHeader { revision, earlier, start, ..header });
        self.snapshot(id, second + 2)
    }

    /// From now on, the cluster's snapshots are those of a server that joined under version 0.2.0.
    fn forget(&mut self, id: u64) -> &mut Self {
        self.clusters.get_mut(&id).unwrap().earlier.clear();
        self
    }

    fn choose(&mut self, id: u64) -> &mut Self {
        self.dropped = self.timelines().keep_only(TimelineId(id)).unwrap();
        self
    }

    fn timelines(&self) -> BackupTimelines {
        let mut traces = BTreeMap::<u64, Vec<BackupEntry<'_>>>::new();
        for (id, revision, time, stored, header) in &self.objects {
            let stored = Some(if self.is_copy { ZERO + 99_000 } else { *stored });
            let trace =
                BackupEntry { revision: *revision, time: *time, stored, header: header.as_ref(), is_listed: true };
            traces.entry(*id).or_default().push(trace);
        }
        BackupTimelines::new("s3://b/f".to_owned(), traces, &self.dropped)
    }

    fn current(&self) -> Vec<u64> {
        let mut ids: Vec<u64> = self.timelines().current().iter().map(|timeline| timeline.id.0).collect();
        ids.sort_unstable();
        ids
    }

    fn at(&self, second: i64) -> Option<u64> {
        self.timelines().at(Timestamp::from_second(ZERO + second).ok()).ok().map(|timeline| timeline.id.0)
    }
}

/// The same beginning for this version and for 0.2.0, in the bucket itself and in a copy.
fn histories() -> impl Iterator<Item = History> {
    let kinds = [(false, false), (false, true), (true, false), (true, true)];
    kinds.into_iter().map(|(is_old, is_copy)| History { is_copy, ..History::new(is_old) })
}

#[test]
fn ordinary_restores_leave_one_timeline() {
    for mut history in histories() {
        assert_eq!(history.restore(2, 1, 100).write(2, 150).current(), [2]);
        assert_eq!(history.restore(3, 1, 200).write(3, 250).current(), [3], "the same snapshot again");
        assert_eq!(history.restore(4, 3, 300).write(4, 350).current(), [4], "a restore of a restore");
        assert_eq!([0, 60, 160, 260, 360].map(|second| history.at(second)), [None, Some(1), Some(2), Some(3), Some(4)]);
    }
}

#[test]
fn a_later_snapshot_without_new_writes_is_no_second_timeline() {
    for mut history in histories() {
        assert_eq!(history.restore(2, 1, 110).snapshot(1, 500).current(), [2]);
    }
}

#[test]
fn snapshots_without_earlier_ids_belong_to_their_cluster() {
    let mut history = History::new(true);
    assert_eq!(history.restore(2, 1, 110).forget(2).snapshot(2, 120).current(), [2]);
    assert_eq!(history.restore(3, 2, 200).current(), [3]);
    assert_eq!(history.timelines().get(3).unwrap().earlier, [2, 1]);
    // The snapshots of the server that was restored are deleted.
    history
        .objects
        .retain(|(id, _, _, _, header)| *id != 2 || header.as_ref().is_none_or(|one| one.earlier.is_empty()));
    assert_eq!(history.current(), [3]);
}

#[test]
fn a_drill_is_a_second_timeline_until_somebody_chooses() {
    for mut history in histories() {
        assert_eq!(history.restore(2, 1, 110).write(2, 130).write(1, 150).current(), [1, 2]);
        let error = history.timelines().at(None).unwrap_err().to_string();
        for part in [
            "0000000000000001 (on node-1",
            "(on node-2, restored from 0000000000000001 at 2027-01-15T08:01:50Z",
            "--line",
        ] {
            assert!(error.contains(part), "{error}");
        }
        assert_eq!((history.at(60), history.at(120)), (Some(1), None));
        assert_eq!(history.choose(1).write(2, 900).current(), [1], "the drill still runs");
        assert_eq!(history.at(120), Some(1));
        assert_eq!(history.choose(2).current(), [2], "a choice can be undone");
        assert_eq!((history.at(60), history.at(120)), (Some(1), Some(2)));
        assert_eq!(history.choose(1).restore(3, 1, 1000).current(), [3]);
        assert_eq!(history.at(120), Some(1));
    }
}

#[test]
fn one_choice_settles_several_drills() {
    for mut history in histories() {
        history.restore(2, 1, 110).write(1, 150).restore(3, 2, 200).write(1, 250);
        assert_eq!(history.current(), [1, 3]);
        assert_eq!(history.choose(1).current(), [1]);
    }
}

#[test]
fn wrong_clocks_change_nothing() {
    for (is_old, skew) in [(false, -3600), (false, -5), (false, 3600), (true, -3600), (true, 3600)] {
        let mut history = History { skews: [(2, skew)].into(), ..History::new(is_old) };
        assert_eq!(history.restore(2, 1, 101).current(), [2], "{is_old} {skew}");
        assert_eq!(history.write(1, 120).current(), [1, 2], "{is_old} {skew}");
    }
}

#[test]
fn a_timeline_that_a_fast_clock_has_begun_grows_older() {
    let mut history = History::new(false);
    history.skews.insert(2, 9_000_000);
    history.restore(2, 1, 200).skews.clear();
    let ages = [300, 90_300].map(|second| {
        // Retention has left only the newest snapshot.
        history.objects.retain(|(cluster, ..)| *cluster != 2);
        let now = jiff::Timestamp::from_second(ZERO + second).unwrap();
        history.snapshot(2, second).timelines().get(2).unwrap().age(now).as_secs()
    });
    assert_eq!(ages, [0, 90_000]);
}

#[test]
fn a_foreign_cluster_never_takes_over() {
    for mut history in histories() {
        assert_eq!(history.found(9).snapshot(9, 200).current(), [1, 9]);
        assert_eq!(history.restore(2, 1, 300).current(), [2, 9]);
    }
}

#[test]
fn a_log_without_snapshots_counts_only_with_the_newest_writes() {
    for mut history in histories() {
        history.restore(2, 1, 110).write(2, 130).objects.retain(|(id, .., header)| *id != 2 || header.is_none());
        assert_eq!(history.current(), [1, 2]);
        assert_eq!(history.write(1, 150).current(), [1]);
    }
}
