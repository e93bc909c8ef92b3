//! Judges the times of backups. A clock that was ahead for a while leaves times in the future, which would otherwise count
//! as the newest ones until that date.

use apimachinery::stored_time;
use jiff::Timestamp;

use crate::archive::SnapshotHeader;

/// [`stored_time::is_in_future`] for Unix times in seconds.
pub fn is_in_future(time: i64, now: i64) -> bool {
    let [time, now] = [time, now].map(|second| Timestamp::from_second(second).unwrap_or(Timestamp::MAX));
    stored_time::is_in_future(time, now)
}

/// The time by which a snapshot is sorted among `all`.
pub(crate) fn credible_time(own: &SnapshotHeader, all: &[SnapshotHeader], now: i64) -> u64 {
    let is_credible = |header: &SnapshotHeader| !is_in_future(header.created.cast_signed(), now);
    if is_credible(own) {
        return own.created;
    }
    let earlier = all.iter().filter(|other| is_credible(other) && continues(own, other));
    earlier.map(|other| other.created).max().unwrap_or(0)
}

fn continues(later: &SnapshotHeader, earlier: &SnapshotHeader) -> bool {
    let is_related = later.cluster == earlier.cluster || earlier.cluster.is_some_and(|id| later.earlier.contains(&id));
    is_related && later.revision > earlier.revision
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::{ListedSnapshot, sort_snapshots};

    #[test]
    fn a_snapshot_from_the_future_keeps_its_place_in_the_history() {
        // Each is a cluster, a revision and a time, in the right order.
        for (now, expected) in [
            (500, &[(1, 10, 100), (1, 20, 9000), (1, 30, 9060), (1, 40, 400)][..]),
            (500, &[(1, 10, 100), (1, 20, 200), (1, 30, 9000)]),
            (500, &[(1, 10, 9000), (1, 10, 100)]),
            (500, &[(2, 90, 9000), (1, 10, 100)]),
            (5, &[(1, 10, 100), (1, 20, 200), (1, 30, 3)]),
        ] {
            let listed = |&(cluster, revision, created): &(u64, u64, u64)| ListedSnapshot {
                name: String::new(),
                size: 0,
                header: SnapshotHeader { cluster: Some(cluster), revision, created, ..SnapshotHeader::default() },
                problem: None,
            };
            let mut all: Vec<_> = expected.iter().rev().map(listed).collect();
            sort_snapshots(&mut all, now);
            assert_eq!(all, Vec::from_iter(expected.iter().map(listed)));
        }
    }
}
