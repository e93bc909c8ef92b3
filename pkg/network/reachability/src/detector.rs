//! Decides whom to ask in each round, and who is unreachable.
//!
//! It counts rounds and never reads a clock. So a stall of this process is one long round, and declares nobody dead.

use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::peers::UnreachablePeers;
use crate::targets::{Machine, Targets};

/// The shortest duration of a round.
pub const ROUND: Duration = Duration::from_millis(300);
/// A peer is unreachable after this many checks in a row without an answer.
const MISSES: u32 = 5;
/// A peer is reachable again after this many answers in a row: the first time, and at most if it keeps failing.
const ANSWERS_MIN: u32 = 12;
const ANSWERS_MAX: u32 = 48;
/// After this many rounds, five minutes, an earlier failure no longer counts.
const MEMORY: u64 = 1000;
/// A round asks this many peers in turn, and at most as many again whose last check contradicts their state.
const PER_ROUND: usize = 128;

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum PeerState {
    /// It has never answered, or only accepts connections. A firewall may block the check, so the peer stays in use while
    /// connections get an answer.
    Unknown,
    Reachable,
    Unreachable,
}

/// What a node remembers about a peer across restarts.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PeerVerdict {
    pub machine: Machine,
    pub state: PeerState,
}

pub type Verdicts = BTreeMap<IpAddr, PeerVerdict>;

struct Peer {
    verdict: PeerVerdict,
    /// The number of checks in a row that contradict the state.
    doubts: u32,
    answers_needed: u32,
    /// The round in which it last became reachable again.
    returned: Option<u64>,
}

impl Peer {
    fn new(verdict: PeerVerdict) -> Self {
        Self { verdict, doubts: 0, answers_needed: ANSWERS_MIN, returned: None }
    }

    /// Counts a check. Returns whether the state changed.
    fn count(&mut self, has_answered: bool, round: u64) -> bool {
        let agrees = has_answered == (self.verdict.state == PeerState::Reachable);
        self.doubts = if agrees { 0 } else { self.doubts + 1 };
        let PeerVerdict { machine, state } = &mut self.verdict;
        let node = machine.node.as_deref();
        let addresses = &machine.addresses;
        *state = match state {
            PeerState::Unknown if has_answered => PeerState::Reachable,
            PeerState::Reachable if self.doubts >= MISSES => {
                tracing::warn!(
                    node,
                    ?addresses,
                    "a peer did not answer {MISSES} pings; this node avoids its endpoints"
                );
                let flaps = self.returned.is_some_and(|returned| round - returned < MEMORY);
                self.answers_needed = if flaps { ANSWERS_MAX.min(self.answers_needed * 2) } else { ANSWERS_MIN };
                PeerState::Unreachable
            }
            PeerState::Unreachable if self.doubts >= self.answers_needed => {
                tracing::info!(node, ?addresses, "a peer answers again; this node uses its endpoints");
                self.returned = Some(round);
                PeerState::Reachable
            }
            _ => return false,
        };
        self.doubts = 0;
        true
    }
}

pub struct FailureDetector {
    peers: BTreeMap<IpAddr, Peer>,
    round: u64,
    /// The position of the next peer in turn.
    turn: usize,
}

impl FailureDetector {
    /// Nodes start at different `turn`s, so that they do not all ask the same peer at once.
    pub fn new(saved: Verdicts, turn: usize) -> Self {
        let peers = saved.into_iter().map(|(address, verdict)| (address, Peer::new(verdict))).collect();
        Self { peers, round: 0, turn }
    }

    pub fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Replaces the peers. Another node at a known address starts without a past.
    pub fn set_targets(&mut self, targets: Targets) {
        let mut before = std::mem::take(&mut self.peers);
        for (address, machine) in targets {
            let peer = match before.remove(&address).filter(|peer| peer.verdict.machine.node == machine.node) {
                Some(peer) => Peer { verdict: PeerVerdict { machine, state: peer.verdict.state }, ..peer },
                None => Peer::new(PeerVerdict { machine, state: PeerState::Unknown }),
            };
            self.peers.insert(address, peer);
        }
    }

    /// Returns the addresses to ask now.
    pub fn begin_round(&mut self) -> HashSet<IpAddr> {
        let first = self.turn.checked_rem(self.peers.len()).unwrap_or(0);
        self.turn = first + PER_ROUND;
        self.round += 1;
        let in_turn = self.peers.keys().skip(first).chain(self.peers.keys().take(first)).take(PER_ROUND);
        let doubtful = self.peers.iter().filter(|(_, peer)| peer.doubts > 0).map(|(address, _)| address);
        in_turn.chain(doubtful.take(PER_ROUND)).copied().collect()
    }

    /// Counts the answers, also late ones to earlier rounds. Returns whether a verdict changed.
    pub fn end_round(&mut self, asked: &HashSet<IpAddr>, answered: &HashSet<IpAddr>) -> bool {
        let mut has_changed = false;
        for address in asked.union(answered) {
            if let Some(peer) = self.peers.get_mut(address) {
                has_changed |= peer.count(answered.contains(address), self.round);
            }
        }
        has_changed
    }

    /// Keeps a peer in use without checks until it answers a ping again.
    pub fn excuse(&mut self, address: IpAddr) {
        if let Some(peer) = self.peers.get_mut(&address) {
            let Machine { node, addresses } = &peer.verdict.machine;
            tracing::warn!(node, ?addresses, "a peer answers no pings, but other packets; it stays in use");
            peer.verdict.state = PeerState::Unknown;
            peer.doubts = 0;
        }
    }

    /// Avoids a peer that answers neither pings nor connections.
    pub fn give_up(&mut self, address: IpAddr) {
        if let Some(peer) = self.peers.get_mut(&address) {
            let Machine { node, addresses } = &peer.verdict.machine;
            tracing::warn!(node, ?addresses, "the pod network does not reach a peer; this node avoids its endpoints");
            peer.verdict.state = PeerState::Unreachable;
            peer.doubts = 0;
        }
    }

    /// The machine at this address, if missed pings count against it.
    pub fn checked_machine(&self, address: IpAddr) -> Option<&Machine> {
        let verdict = &self.peers.get(&address)?.verdict;
        (verdict.state != PeerState::Unknown).then_some(&verdict.machine)
    }

    pub fn verdicts(&self) -> Verdicts {
        self.peers.iter().map(|(address, peer)| (*address, peer.verdict.clone())).collect()
    }

    pub fn machine(&self, address: IpAddr) -> Option<&Machine> {
        self.peers.get(&address).map(|peer| &peer.verdict.machine)
    }

    pub fn addresses(&self, state: PeerState) -> impl Iterator<Item = IpAddr> {
        self.peers.iter().filter(move |(_, peer)| peer.verdict.state == state).map(|(address, _)| *address)
    }

    pub fn machines(&self, state: PeerState) -> impl Iterator<Item = &Machine> {
        self.addresses(state).filter_map(|address| self.machine(address))
    }

    pub fn unreachable(&self) -> UnreachablePeers {
        let machines = || self.machines(PeerState::Unreachable);
        // Machines behind different routers may have equal addresses.
        let in_use: HashSet<_> = self.machines(PeerState::Reachable).flat_map(|machine| &machine.addresses).collect();
        let addresses = machines().flat_map(|machine| &machine.addresses).filter(|it| !in_use.contains(it)).copied();
        UnreachablePeers::new(machines().filter_map(|machine| machine.node.clone()), addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u32) -> IpAddr {
        IpAddr::V4((0x0a00_0000 + number).into())
    }

    fn targets(prefix: &str, count: u32) -> Targets {
        let machine = |number| Machine { node: Some(format!("{prefix}{number}")), addresses: vec![address(number)] };
        (0..count).map(|number| (address(number), machine(number))).collect()
    }

    fn detector(count: u32) -> FailureDetector {
        let mut detector = FailureDetector::new(Verdicts::new(), 0);
        detector.set_targets(targets("n", count));
        detector
    }

    /// Plays a round in which all peers answer, except perhaps the first. Returns whether that one is in use.
    fn play(detector: &mut FailureDetector, answers: bool) -> bool {
        let asked = detector.begin_round();
        assert!(asked.len() <= 2 * PER_ROUND);
        let answered = asked.iter().copied().filter(|asked| answers || *asked != address(0)).collect();
        detector.end_round(&asked, &answered);
        !detector.unreachable().has_node("n0")
    }

    /// The number of rounds until the verdict follows the peer.
    fn rounds(detector: &mut FailureDetector, answers: bool) -> Option<u32> {
        (1..100).find(|_| play(detector, answers) == answers)
    }

    #[test]
    fn a_peer_that_never_answered_or_loses_some_packets_stays_in_use() {
        let mut detector = detector(2);
        assert_eq!(rounds(&mut detector, false), None);
        assert!((0..100).all(|round| play(&mut detector, round % MISSES == 0)));
    }

    #[test]
    fn an_excused_peer_stays_in_use_until_pings_work_again() {
        let mut detector = detector(2);
        play(&mut detector, true);
        detector.excuse(address(0));
        assert_eq!(rounds(&mut detector, false), None);

        play(&mut detector, true);
        assert_eq!(rounds(&mut detector, false), Some(MISSES));
    }

    #[test]
    fn a_flapping_peer_stays_away_longer_until_it_is_steady() {
        let mut detector = detector(2);
        play(&mut detector, true);
        for expected in [12, 24, 48, 48] {
            assert_eq!(rounds(&mut detector, false), Some(MISSES));
            assert_eq!(rounds(&mut detector, true), Some(expected));
        }
        assert!((0..MEMORY).all(|_| play(&mut detector, true)));
        rounds(&mut detector, false);
        assert_eq!(rounds(&mut detector, true), Some(ANSWERS_MIN));
    }

    #[test]
    fn verdicts_outlive_a_restart_but_not_their_node() {
        let mut first = detector(2);
        play(&mut first, true);
        let mut second = FailureDetector::new(first.verdicts(), 0);
        assert_eq!(rounds(&mut second, false), Some(MISSES), "it died while this node was off");
        let mut third = FailureDetector::new(second.verdicts(), 0);
        third.set_targets(targets("n", 2));
        assert_eq!(third.unreachable().quality("", address(0)), crate::LinkQuality::Unreachable);
        third.set_targets(targets("other", 2));
        assert!(third.unreachable().is_empty());
    }

    #[test]
    fn large_clusters_cost_time_instead_of_packets() {
        for (nodes, limit) in [(500, 8), (5000, 44)] {
            let mut detector = detector(nodes);
            play(&mut detector, true);
            assert!(rounds(&mut detector, false).is_some_and(|rounds| rounds <= limit), "{nodes}");
        }
    }

    #[test]
    fn an_address_stays_in_use_while_one_of_its_machines_answers() {
        let mut detector = detector(0);
        let mut twins = targets("n", 2);
        twins.get_mut(&address(1)).unwrap().addresses = vec![address(0)];
        detector.set_targets(twins);
        detector.give_up(address(0));

        assert!(!play(&mut detector, false));
        assert_eq!(detector.unreachable().quality("", address(0)), crate::LinkQuality::Good);
    }
}
