//! Which server has the addresses. Without I/O.
//!
//! The holder keeps them as long as the others hear it, unless it stops, another server stays fitter, or it loses
//! packets while another server is sound. No quorum is needed:
//! each side of a partition has a holder, and the one with fewer followers yields when they meet again.
//!
//! Servers of another cluster have no part in it. Of two clusters, the one that serves the addresses keeps them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use netlink::Mac;
use reachability::ConnectivityRank;
use tokio::time::Instant;

use crate::heartbeat::Heartbeat;

/// Between two heartbeats of a server.
pub const INTERVAL: Duration = Duration::from_millis(200);
/// A server that is silent for this long counts as dead.
const SILENCE: Duration = Duration::from_millis(1200);
/// The same while heartbeats get lost, that is, after two gaps within [`GAP_MEMORY`].
const SILENCE_WITH_LOSS: Duration = Duration::from_secs(3);
const GAP_MEMORY: Duration = Duration::from_secs(30);
/// More missing heartbeats in a row are an outage or a restart, and no gap.
const GAP_MAX: u8 = 5;
/// How long the holder may be less fit than another server. Servers get ready at slightly different times.
const PATIENCE: Duration = Duration::from_secs(5);
/// The same if that server loses packets. On lossy links, the readiness of all servers comes and goes.
const PATIENCE_WITH_LOSS: Duration = Duration::from_secs(60);
/// How long a silent server is told from a stranger. Its kernel has dropped the addresses by then.
const MEMORY: Duration = Duration::from_secs(12);
const PEERS_MAX: usize = 64;
/// Tenures that differ by less count as equal, because frames take time.
const TENURE_MARGIN: Duration = Duration::from_secs(1);

/// Another cluster that wants the same addresses.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ConflictingCluster {
    /// The addresses of its living servers.
    pub servers: Vec<IpAddr>,
    /// Whether this cluster waits, because that one has the addresses.
    pub has_addresses: bool,
    /// Only one server of this cluster reports the conflict.
    pub is_reported_here: bool,
}

pub struct Election {
    /// What this server tells the others.
    pub own: Heartbeat,
    peers: BTreeMap<Mac, (Heartbeat, Instant)>,
    /// The servers of other clusters that want the same addresses.
    strangers: BTreeMap<Mac, (Heartbeat, Instant)>,
    /// Since when this cluster has had the addresses. A failover is no break.
    served_since: Option<Instant>,
    /// The last holder other than this server.
    predecessor: Option<Mac>,
    /// Before this time, the server has not listened long enough to decide.
    informed_at: Instant,
    decided_at: Instant,
    fitter_since: Option<Instant>,
    /// When the last two gaps in the peers' heartbeats were noticed, the earlier one first.
    gaps: [Option<Instant>; 2],
}

impl Election {
    pub fn new(own: Heartbeat, has_others: bool, now: Instant) -> Self {
        // The only server listens for another cluster.
        let informed_at = now + if has_others { SILENCE } else { INTERVAL * 3 };
        Self {
            own,
            peers: BTreeMap::new(),
            strangers: BTreeMap::new(),
            served_since: None,
            predecessor: None,
            informed_at,
            decided_at: now,
            fitter_since: None,
            gaps: [None; 2],
        }
    }

    /// Returns false if the heartbeat is not that of a peer.
    pub fn hear(&mut self, beat: Heartbeat, now: Instant) -> bool {
        let missed = self.peers.get(&beat.from).map(|(last, _)| beat.number.wrapping_sub(last.number).wrapping_sub(1));
        if missed.is_some_and(|missed| (1..=GAP_MAX).contains(&missed)) {
            self.gaps = [self.gaps[1], Some(now)];
        }
        self.peers.retain(|mac, (_, at)| *mac != beat.from && now < *at + MEMORY);
        self.strangers.retain(|mac, (_, at)| *mac != beat.from && now < *at + MEMORY);
        if self.is_stranger(&beat) {
            if self.strangers.len() < PEERS_MAX {
                self.strangers.insert(beat.from, (beat, now));
            }
            return false;
        }
        let is_peer = beat.group == self.own.group && beat.from != self.own.from && self.peers.len() < PEERS_MAX;
        if is_peer {
            self.peers.insert(beat.from, (beat, now));
        }
        is_peer
    }

    /// Sets the holder in `own`. Returns false while the server has to listen first: after its start or a freeze.
    pub fn decide(&mut self, now: Instant) -> bool {
        if now > std::mem::replace(&mut self.decided_at, now) + SILENCE - INTERVAL * 2 {
            self.informed_at = self.informed_at.max(now + INTERVAL * 2);
        }
        if now < self.informed_at {
            return false;
        }
        let followers = |mac| self.living().filter(|beat| beat.holder == Some(mac)).count();
        let holders = self.living().filter(|beat| beat.holds());
        let holder = holders.max_by_key(|beat| (merit(beat), followers(beat.from), beat.from)).copied();
        let best = self.living().max_by_key(|beat| (merit(beat), beat.from)).map(|beat| beat.from);
        let is_next = best == Some(self.own.from) && !self.own.fitness.is_leaving;
        let is_fitter = holder.is_some_and(|holder| holder.fitness.rank() < self.own.fitness.rank());
        self.fitter_since = is_fitter.then(|| self.fitter_since.unwrap_or(now));
        let patience = if self.own.fitness.standing == ConnectivityRank::Lossy { PATIENCE_WITH_LOSS } else { PATIENCE };
        let is_due = holder.is_none_or(|holder| holder.fitness.is_leaving || self.relieves(&holder))
            || self.fitter_since.is_some_and(|since| now >= since + patience);
        let holder = holder.map(|holder| holder.from);
        self.predecessor = holder.filter(|holder| *holder != self.own.from).or(self.predecessor);
        let yields = self.yields_to_other_cluster();
        self.own.holder = match yields {
            true => holder.filter(|holder| *holder != self.own.from),
            false if is_next && is_due => Some(self.own.from),
            false => holder,
        };

        // A server that has just started learns the tenure from the others.
        let peers = self.peers.values().filter(|(beat, at)| beat.holder.is_some() && now < *at + SILENCE);
        let known = peers.map(|(beat, at)| at.checked_sub(beat.tenure)).chain([self.served_since]).flatten().min();
        self.served_since = known.or(self.own.holder.map(|_| now)).filter(|_| !yields);
        true
    }

    /// Call it while the link is down. A cluster that nobody can reach does not serve.
    pub fn break_tenure(&mut self) {
        self.served_since = None;
    }

    /// Counts a frame, and returns its content.
    pub fn next_frame(&mut self, now: Instant) -> Heartbeat {
        self.own.number = self.own.number.wrapping_add(1);
        Heartbeat { tenure: self.served_since.map_or(Duration::ZERO, |since| now - since), ..self.own }
    }

    /// A cluster that serves the addresses keeps them, also while its only server restarts. If two do, as after a partition,
    /// the one that came later yields.
    fn yields_to_other_cluster(&self) -> bool {
        let serves = |beat: &Heartbeat| beat.holds() && !beat.defers;
        let own_since = self.served_since.filter(|_| self.living().any(serves));
        let memory = if own_since.is_some() { SILENCE } else { MEMORY };
        let mut serving = self.strangers.values().filter(|(beat, at)| serves(beat) && self.decided_at < *at + memory);
        serving.any(|(beat, at)| {
            let Some(own_since) = own_since else { return true };
            let own_tenure = at.saturating_duration_since(own_since);
            // The margins overlap, so that at least one side yields whatever the delays are.
            match self.own.cluster < beat.cluster {
                true => own_tenure < beat.tenure + TENURE_MARGIN,
                false => own_tenure + TENURE_MARGIN / 2 < beat.tenure,
            }
        })
    }

    fn strangers_within(&self, silence: Duration) -> impl Iterator<Item = &Heartbeat> {
        self.strangers.values().filter(move |(_, at)| self.decided_at < *at + silence).map(|(beat, _)| beat)
    }

    fn is_stranger(&self, beat: &Heartbeat) -> bool {
        beat.group == self.own.group && beat.cluster != self.own.cluster
    }

    /// A living cluster that wants the same addresses. Of several, it is the one that has them.
    pub fn conflicting_cluster(&self) -> Option<ConflictingCluster> {
        let cluster = self.strangers_within(SILENCE_WITH_LOSS).max_by_key(|beat| beat.holds())?.cluster;
        let theirs = self.strangers_within(SILENCE_WITH_LOSS).filter(|beat| beat.cluster == cluster);
        Some(ConflictingCluster {
            servers: theirs.map(|beat| beat.addresses[0].or(beat.addresses[1]).unwrap_or(beat.group)).collect(),
            has_addresses: self.yields_to_other_cluster(),
            is_reported_here: self.living().all(|beat| beat.from <= self.own.from),
        })
    }

    /// Whether the holder loses packets, and this server is proven not to.
    pub fn relieves(&self, holder: &Heartbeat) -> bool {
        holder.fitness.standing == ConnectivityRank::Lossy && self.own.fitness.standing == ConnectivityRank::Sound
    }

    /// The servers that lived at the last decision, this one included.
    pub fn living(&self) -> impl Iterator<Item = &Heartbeat> {
        let has_loss = self.gaps[0].is_some_and(|at| self.decided_at < at + GAP_MEMORY);
        let silence = if has_loss { SILENCE_WITH_LOSS } else { SILENCE };
        let peers = self.peers.values().filter(move |(_, at)| self.decided_at < *at + silence);
        peers.map(|(beat, _)| beat).chain([&self.own])
    }

    /// The last heartbeat of a machine that is a peer, or was one a moment ago.
    pub fn peer(&self, mac: Mac) -> Option<&Heartbeat> {
        self.peers.get(&mac).filter(|(_, at)| self.decided_at < *at + MEMORY).map(|(beat, _)| beat)
    }

    /// Whether the machine is a server of this cluster or another one, or was one a moment ago.
    pub fn knows(&self, mac: Mac) -> bool {
        self.peer(mac).is_some() || self.strangers_within(MEMORY).any(|beat| beat.from == mac)
    }

    pub fn predecessor(&self) -> Option<&Heartbeat> {
        self.peer(self.predecessor?)
    }

    /// Whether this server has the addresses, and another one could take them.
    pub fn can_hand_over(&self) -> bool {
        self.own.holds() && self.living().any(|beat| beat.from != self.own.from && !beat.fitness.is_leaving)
    }
}

/// A greater one is better.
fn merit(beat: &Heartbeat) -> impl Ord + use<> {
    (beat.fitness.rank(), beat.fitness.standing)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const ALL: &[&[usize]] = &[&[0, 1, 2]];

    struct Link(Vec<Election>, Instant);

    impl Link {
        /// Three servers. The first has the addresses, although it would lose a tie.
        fn new() -> Self {
            let now = Instant::now();
            let server = |n| Election::new(Heartbeat::new(Mac([n; 6]), [192, 0, 2, 10].into()), true, now);
            let mut link = Self((1..=3).map(server).collect(), now);
            assert_eq!(link.run(&[&[0]], 7), [0]);
            assert_eq!(link.run(ALL, 50), [0]);
            link
        }

        /// Runs the servers on each side for some heartbeats, and returns the holders among them. Others are frozen.
        fn run(&mut self, sides: &[&[usize]], beats: u32) -> Vec<usize> {
            for _ in 0..beats {
                self.1 += INTERVAL;
                for (side, sender) in sides.iter().flat_map(|side| side.iter().map(move |sender| (side, sender))) {
                    let beat = self.0[*sender].next_frame(self.1);
                    for receiver in *side {
                        self.0[*receiver].hear(beat, self.1);
                        self.0[*receiver].decide(self.1);
                    }
                }
            }
            sides.concat().into_iter().filter(|server| self.0[*server].own.holds()).collect()
        }

        /// Runs all servers while each frame of a link is lost at its rate. Returns the holders after each heartbeat.
        fn run_lossy(&mut self, seed: u64, beats: u32, loss: impl Fn([usize; 2]) -> f64) -> Vec<Vec<usize>> {
            let mut random = StdRng::seed_from_u64(seed);
            let beat = |_| {
                self.1 += INTERVAL;
                for sender in 0..3 {
                    self.0[sender].decide(self.1);
                    let beat = self.0[sender].next_frame(self.1);
                    for receiver in (0..3).filter(|receiver| !random.random_bool(loss([sender, *receiver]))) {
                        self.0[receiver].hear(beat, self.1);
                        self.0[receiver].decide(self.1);
                    }
                }
                (0..3).filter(|server| self.0[*server].own.holds()).collect()
            };
            (0..beats).map(beat).collect()
        }

        fn set_standings(&mut self, standings: [ConnectivityRank; 3]) {
            self.0.iter_mut().zip(standings).for_each(|(server, standing)| server.own.fitness.standing = standing);
        }
    }

    #[test]
    fn a_sound_server_relieves_a_lossy_one_for_good() {
        for seed in 0..20 {
            let mut link = Link::new();
            let loss = |ends: [usize; 2]| if ends.contains(&0) { 0.3 } else { 0.0 };
            link.set_standings([ConnectivityRank::Lossy, ConnectivityRank::Unproven, ConnectivityRank::Unproven]);
            assert_eq!(link.run(ALL, 50), [0], "nobody is proven to be better");
            link.set_standings([ConnectivityRank::Lossy, ConnectivityRank::Sound, ConnectivityRank::Unproven]);
            assert!(link.run_lossy(seed, 1500, loss)[15..].iter().all(|holders| *holders == [1]), "seed {seed}");
            link.set_standings([ConnectivityRank::Sound, ConnectivityRank::Unproven, ConnectivityRank::Sound]);
            assert_eq!(link.run(ALL, 50), [1]);
        }
    }

    #[test]
    fn loss_on_every_link_leaves_the_addresses_where_they_are() {
        for seed in 0..20 {
            let mut link = Link::new();
            link.set_standings([ConnectivityRank::Lossy; 3]);
            // The first heartbeats to be lost cannot be told from a failure.
            let holders = link.run_lossy(seed, 25, |_| 0.1).pop().unwrap();
            assert!(link.run_lossy(seed, 3000, |_| 0.3).iter().all(|now| *now == holders), "seed {seed}");
            link.0[1].own.fitness.has_api = true;
            assert_eq!(link.run(ALL, 100), holders, "readiness comes and goes");
        }
    }

    #[test]
    fn the_last_server_takes_the_addresses() {
        let mut link = Link::new();
        assert!(link.run(&[&[1]], 5).is_empty());
        assert_eq!(link.run(&[&[1]], 1), [1]);
    }

    #[test]
    fn a_thawed_server_takes_nothing_back() {
        let mut link = Link::new();
        assert_eq!(link.run(&[&[1, 2]], 10), [2]);
        assert_eq!(link.run(ALL, 3), [2]);
    }

    #[test]
    fn the_larger_side_keeps_the_addresses_after_a_partition() {
        let mut link = Link::new();
        assert_eq!(link.run(&[&[0, 1], &[2]], 10), [0, 2]);
        assert_eq!(link.run(&[&[2, 0, 1]], 1), [0]);
    }

    #[test]
    fn only_a_stop_or_lasting_unfitness_moves_the_addresses() {
        let mut link = Link::new();
        link.0[2].own.leads = true;
        assert_eq!(link.run(ALL, 50), [0]);
        link.0[1].own.fitness.has_api = true;
        assert_eq!(link.run(ALL, 20), [0]);
        assert_eq!(link.run(ALL, 10), [1]);
        link.0[1].own.fitness.is_leaving = true;
        assert_eq!(link.run(ALL, 1), [2]);
    }

    /// The last server, which would win a tie, has founded a cluster of its own.
    fn beside_a_stranger() -> Link {
        let mut link = Link::new();
        for (server, cluster) in link.0.iter_mut().zip([1, 1, 2]) {
            server.own.cluster = cluster;
        }
        link.0[2] = Election::new(Heartbeat { holder: None, ..link.0[2].own }, true, link.1);
        link
    }

    #[test]
    fn another_cluster_gets_the_addresses_neither_at_a_stop_nor_at_a_failure() {
        for is_orderly in [true, false] {
            let mut link = beside_a_stranger();
            assert_eq!(link.run(ALL, 50), [0]);
            let reported: Vec<_> = link.0.iter().map(|it| it.conflicting_cluster().unwrap()).collect();
            let reported =
                Vec::from_iter(reported.iter().map(|it| (it.has_addresses, it.servers.len(), it.is_reported_here)));
            assert_eq!(reported, [(false, 1, false), (false, 1, true), (true, 2, true)]);

            link.0[0].own.fitness.is_leaving = is_orderly;
            link.run(ALL, 1);
            assert!((0..100).all(|_| !link.run(&[&[1, 2]], 1).contains(&2)));
            assert!(link.0[1].own.holds());
        }
    }

    /// The first two servers are off. The last one has another cluster, with this ID, and has had the addresses for a while.
    fn after_a_succession(cluster: u64) -> Link {
        let mut link = beside_a_stranger();
        link.0[2].own.cluster = cluster;
        assert_eq!(link.run(&[&[2]], 70), [2]);
        for server in &mut link.0[..2] {
            *server = Election::new(Heartbeat { holder: None, ..server.own }, true, link.1);
        }
        link
    }

    #[test]
    fn a_retired_cluster_that_returns_waits_until_the_addresses_are_free() {
        for cluster in [0, 2] {
            let mut link = after_a_succession(cluster);
            assert!((0..100).all(|_| link.run(ALL, 1) == [2]));
            assert!(link.run(&[&[0, 1]], 50).is_empty(), "the only server of the other cluster restarts");
            assert_eq!(link.run(&[&[0, 1]], 20), [1], "it is gone");
        }
    }

    #[test]
    fn of_two_clusters_with_the_addresses_the_later_one_yields() {
        for cluster in [0, 2] {
            let mut link = after_a_succession(cluster);
            assert_eq!(link.run(&[&[0, 1], &[2]], 20), [1, 2]);
            assert_eq!(link.run(ALL, 2), [2]);

            assert_eq!(link.run(&[&[0, 1], &[2]], 100), [1, 2]);
            link.0[2].break_tenure();
            assert_eq!(link.run(ALL, 2), [1], "the cable of the last server was pulled");
        }
    }

    #[test]
    fn of_two_clusters_that_start_together_one_remains() {
        for head_start in 0..12 {
            let mut link = after_a_succession(0);
            link.0[2] =
                Election::new(Heartbeat { holder: None, ..link.0[2].own }, true, link.1 + INTERVAL * head_start);
            link.run(&[&[0, 1], &[2]], 30);
            link.run(ALL, 10);
            assert!((0..100).all(|_| link.run(ALL, 1).len() == 1), "{head_start}");
        }
    }

    #[test]
    fn servers_of_other_clusters_do_not_count() {
        let mut link = Link::new();
        link.0[1].own.group = [192, 0, 2, 11].into();
        assert_eq!(link.run(ALL, 10), [0, 1]);
    }
}
