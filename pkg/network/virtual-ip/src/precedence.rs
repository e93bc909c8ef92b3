//! Which of two clusters that want the same addresses is the one that their clients mean. Without I/O.
//!
//! A reinstalled server that starts while all others are off founds a second cluster, and takes the addresses. So who has
//! them says little. The cluster with more in it comes first, and then the one that has wanted them for longer.

use std::cmp::{Ordering, Reverse};
use std::net::IpAddr;

/// What a cluster has in it. A greater one is more.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum ClusterUse {
    /// It has one machine, and only the objects of a new cluster.
    Unused,
    /// It has several machines, and only the objects of a new cluster.
    Machines,
    Applications,
}

/// What a server knows of its cluster, and tells with each heartbeat.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ClusterSummary {
    /// `None` while the server cannot be sure that it has all objects. That counts as [`ClusterUse::Applications`].
    pub usage: Option<ClusterUse>,
    /// The ID with which the cluster was founded. All its timelines share it.
    pub origin: u64,
    /// How often the cluster was reset or restored.
    pub timeline: u8,
    /// Since when the cluster has wanted the addresses, in Unix seconds.
    pub since: Option<u64>,
}

/// Why one cluster comes before another.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PrecedenceReason {
    /// The other one has no applications.
    Use,
    /// The other one has come to the addresses later.
    Age,
    /// The other one is from before a reset or restore. This moves no address, as the restore may be a trial.
    Timeline,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Precedence {
    Ours(PrecedenceReason),
    Theirs(PrecedenceReason),
    Undecided,
}

/// Another cluster that wants the same addresses.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ConflictingCluster {
    pub id: u64,
    /// The addresses of its living servers.
    pub servers: Vec<IpAddr>,
    pub precedence: Precedence,
    /// Whether the cluster that comes first can take a server now.
    pub is_first_ready: bool,
    /// Only one server of this cluster reports the conflict.
    pub is_reported_here: bool,
}

impl ClusterSummary {
    /// Joins what two servers of one cluster know. One that has joined later may not know that the addresses are new.
    pub(crate) fn merge(self, other: Self) -> Self {
        let newer = if other.timeline > self.timeline { other } else { self };
        Self { usage: self.usage.max(other.usage), since: self.since.max(other.since), ..newer }
    }

    fn assumed_use(self) -> ClusterUse {
        self.usage.unwrap_or(ClusterUse::Applications)
    }
}

impl Precedence {
    pub(crate) fn between(ours: ClusterSummary, theirs: ClusterSummary) -> Self {
        let ages = ours.since.map(Reverse).zip(theirs.since.map(Reverse));
        let (order, reason) = match ours.assumed_use().cmp(&theirs.assumed_use()) {
            _ if ours.origin == theirs.origin => (ours.timeline.cmp(&theirs.timeline), PrecedenceReason::Timeline),
            Ordering::Equal => {
                (ages.map_or(Ordering::Equal, |(ours, theirs)| ours.cmp(&theirs)), PrecedenceReason::Age)
            }
            order => (order, PrecedenceReason::Use),
        };
        match order {
            Ordering::Greater => Self::Ours(reason),
            Ordering::Less => Self::Theirs(reason),
            Ordering::Equal => Self::Undecided,
        }
    }

    /// Whether this cluster must leave the addresses to the other one. `None` leaves that to the one that has them.
    pub(crate) fn yields(self) -> Option<bool> {
        match self {
            Self::Undecided | Self::Ours(PrecedenceReason::Timeline) | Self::Theirs(PrecedenceReason::Timeline) => None,
            Self::Ours(_) => Some(false),
            Self::Theirs(_) => Some(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ClusterUse::{Applications, Machines, Unused};
    use super::PrecedenceReason::{Age, Timeline, Use};
    use super::*;

    fn cluster(origin: u64, usage: Option<ClusterUse>, since: Option<u64>) -> ClusterSummary {
        ClusterSummary { usage, origin, timeline: 0, since }
    }

    #[test]
    fn both_sides_agree_on_the_cluster_that_comes_first() {
        let real = cluster(1, Some(Applications), Some(100));
        for (first, second, reason) in [
            (real, cluster(2, Some(Unused), Some(50)), Use),
            (real, cluster(2, Some(Machines), Some(50)), Use),
            (cluster(1, Some(Machines), Some(100)), cluster(2, Some(Unused), Some(50)), Use),
            (cluster(1, None, None), cluster(2, Some(Unused), Some(50)), Use),
            (real, cluster(2, Some(Applications), Some(101)), Age),
            (real, cluster(2, None, Some(101)), Age),
            (ClusterSummary { timeline: 1, ..cluster(1, Some(Unused), Some(200)) }, real, Timeline),
        ] {
            assert_eq!(Precedence::between(first, second), Precedence::Ours(reason), "{second:?}");
            assert_eq!(Precedence::between(second, first), Precedence::Theirs(reason), "{second:?}");
        }
        for other in [real, cluster(2, Some(Applications), None), cluster(2, None, Some(100))] {
            assert_eq!(Precedence::between(real, other), Precedence::Undecided, "{other:?}");
        }
    }

    #[test]
    fn a_server_that_knows_corrects_one_that_does_not() {
        let known = cluster(1, Some(Machines), Some(200));
        assert_eq!(cluster(1, None, None).merge(known), known);
        assert_eq!(known.merge(cluster(1, None, Some(100))), known);
    }
}
