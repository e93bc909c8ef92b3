//! Which server has the addresses. Without I/O.
//!
//! The holder keeps them as long as the others hear it, unless it stops or another server stays fitter. No majority is
//! needed: each side of a partition has a holder, and the one with fewer followers yields when they meet again.

use std::collections::BTreeMap;
use std::time::Duration;

use netlink::Mac;
use tokio::time::Instant;

use crate::heartbeat::Heartbeat;

/// Between two heartbeats of a server.
pub const INTERVAL: Duration = Duration::from_millis(200);
/// A server that is silent for this long counts as dead.
const SILENCE: Duration = Duration::from_millis(1200);
/// How long the holder may be less fit than another server. Servers get ready at slightly different times.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a silent server is told from a stranger. Its kernel has dropped the addresses by then.
const MEMORY: Duration = Duration::from_secs(12);
const PEERS_MAX: usize = 64;

pub struct Election {
    /// What this server tells the others.
    pub own: Heartbeat,
    peers: BTreeMap<Mac, (Heartbeat, Instant)>,
    /// The last holder other than this server.
    predecessor: Option<Mac>,
    /// Before this time, the server has not listened long enough to decide.
    informed_at: Instant,
    decided_at: Instant,
    fitter_since: Option<Instant>,
}

impl Election {
    pub fn new(own: Heartbeat, has_others: bool, now: Instant) -> Self {
        let informed_at = if has_others { now + SILENCE } else { now };
        Self { own, peers: BTreeMap::new(), predecessor: None, informed_at, decided_at: now, fitter_since: None }
    }

    /// Returns false if the heartbeat is not that of a peer.
    pub fn hear(&mut self, beat: Heartbeat, now: Instant) -> bool {
        self.peers.retain(|mac, (_, at)| *mac != beat.from && now < *at + MEMORY);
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
        let holder = holders.max_by_key(|beat| (beat.fitness.rank(), followers(beat.from), beat.from)).copied();
        let best = self.living().max_by_key(|beat| (beat.fitness.rank(), beat.from)).map(|beat| beat.from);
        let is_next = best == Some(self.own.from) && !self.own.fitness.is_leaving;
        let is_fitter = holder.is_some_and(|holder| holder.fitness.rank() < self.own.fitness.rank());
        self.fitter_since = is_fitter.then(|| self.fitter_since.unwrap_or(now));
        let is_due = holder.is_none_or(|holder| holder.fitness.is_leaving)
            || self.fitter_since.is_some_and(|since| now >= since + PATIENCE);
        let holder = holder.map(|holder| holder.from);
        self.predecessor = holder.filter(|holder| *holder != self.own.from).or(self.predecessor);
        self.own.holder = if is_next && is_due { Some(self.own.from) } else { holder };
        true
    }

    /// The servers that lived at the last decision, this one included.
    pub fn living(&self) -> impl Iterator<Item = &Heartbeat> {
        let peers = self.peers.values().filter(|(_, at)| self.decided_at < *at + SILENCE);
        peers.map(|(beat, _)| beat).chain([&self.own])
    }

    /// The last heartbeat of a machine that is a peer, or was one a moment ago.
    pub fn peer(&self, mac: Mac) -> Option<&Heartbeat> {
        self.peers.get(&mac).filter(|(_, at)| self.decided_at < *at + MEMORY).map(|(beat, _)| beat)
    }

    pub fn predecessor(&self) -> Option<&Heartbeat> {
        self.peer(self.predecessor?)
    }

    /// Whether the store's leader takes part. If not, it may be of a version that takes the addresses because it leads.
    pub fn has_leader(&self) -> bool {
        self.living().any(|beat| beat.leads)
    }

    /// Whether this server has the addresses, and another one could take them.
    pub fn can_hand_over(&self) -> bool {
        self.own.holds() && self.living().any(|beat| beat.from != self.own.from && !beat.fitness.is_leaving)
    }
}

#[cfg(test)]
mod tests {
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
                    let beat = self.0[*sender].own;
                    for receiver in *side {
                        self.0[*receiver].hear(beat, self.1);
                        self.0[*receiver].decide(self.1);
                    }
                }
            }
            sides.concat().into_iter().filter(|server| self.0[*server].own.holds()).collect()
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

    #[test]
    fn servers_of_other_clusters_do_not_count() {
        let mut link = Link::new();
        link.0[1].own.group = [192, 0, 2, 11].into();
        assert_eq!(link.run(ALL, 10), [0, 1]);
    }
}
