//! Measures which links lose packets. Without I/O.
//!
//! One ping a round needs minutes to tell a bad cable from bad luck. So a peer that has missed one gets bursts, until its
//! link has been quiet for a while. The measure is the number of recent rounds that lost anything: one outage counts
//! once, however many packets it costs.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::net::IpAddr;

/// The pings of one round to a peer whose link is in doubt.
pub const BURST: u8 = 8;
/// So many peers get a burst in one round.
const BURSTS_MAX: usize = 16;
/// An answer may take this many rounds.
const OPEN_ROUNDS: usize = 3;
/// The number of rounds that count, about 7 s.
const WINDOW: u32 = 24;
/// A link is lossy if this many of them lost a ping. That takes a loss of about 4 % in each direction.
const LOSSY: u32 = 12;
/// A link is troubled from this many, and clean up to this many.
const TROUBLED: u32 = 6;
const CLEAN: u32 = 1;
/// A link stays lossy until it has been clean for this many rounds, 30 s.
const HOLD: u32 = 100;
/// So many rounds in a row without any answer are an outage, which says nothing about the rate of loss.
const OUTAGE: u32 = 5;

/// The recent past of the link to one peer.
#[derive(Clone, Copy, Default)]
pub struct LinkHistory {
    /// A bit for each round of the window, set if it lost a ping.
    history: u32,
    /// The latest rounds without any answer, which are not in the history yet; `None` before the first answer.
    unanswered: Option<u32>,
    /// The number of rounds in a row with a burst.
    bursts: u32,
    /// The number of clean rounds until it is no longer lossy.
    hold: u32,
}

impl LinkHistory {
    fn count(&mut self, PingTally { sent, answered }: PingTally) {
        if answered == 0 {
            self.unanswered = self.unanswered.map(|rounds| rounds.saturating_add(1));
            return;
        }
        let missed = self.unanswered.replace(0).map_or(0, |rounds| if rounds < OUTAGE { rounds } else { 1 });
        for has_lost in (0..missed).map(|_| true).chain([answered < sent]) {
            self.history = (self.history << 1 | u32::from(has_lost)) & ((1 << WINDOW) - 1);
        }
        self.bursts = if sent == BURST { self.bursts.saturating_add(1) } else { 0 };
        let is_bad = self.bad_rounds() >= LOSSY || (self.is_lossy() && self.bad_rounds() > CLEAN);
        self.hold = if is_bad { HOLD } else { self.hold.saturating_sub(1) };
    }

    fn bad_rounds(self) -> u32 {
        self.history.count_ones()
    }

    pub fn answers(self) -> bool {
        self.unanswered.is_some_and(|rounds| rounds < OUTAGE)
    }

    /// The lasting verdict.
    pub fn is_lossy(self) -> bool {
        self.hold > 0
    }

    /// Whether the peer lives, and its link loses packets now.
    pub fn is_troubled(self) -> bool {
        self.answers() && self.bad_rounds() >= TROUBLED
    }

    fn is_clean(self) -> bool {
        self.answers() && !self.is_lossy() && self.bad_rounds() <= CLEAN
    }

    /// Whether a whole window of bursts was clean. Single pings prove little.
    pub fn is_proven(self) -> bool {
        self.is_clean() && self.bursts >= WINDOW
    }

    fn is_in_doubt(self) -> bool {
        self.answers() && (self.is_lossy() || self.history != 0 || self.unanswered != Some(0))
    }
}

#[derive(Clone, Copy, Default)]
struct PingTally {
    sent: u8,
    answered: u8,
}

/// Who gets bursts while a link is in doubt.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum BurstTargets {
    /// The peer of that link.
    ToDoubtful,
    /// Every peer that answers, to compare the links.
    ToAll,
}

pub struct LossMeter {
    bursts: BurstTargets,
    links: BTreeMap<IpAddr, LinkHistory>,
    /// The number of the newest round, which its pings carry.
    round: u16,
    /// The rounds whose answers may still come, the newest first.
    open: VecDeque<BTreeMap<IpAddr, PingTally>>,
}

impl LossMeter {
    pub fn new(bursts: BurstTargets) -> Self {
        Self { bursts, links: BTreeMap::new(), round: 0, open: VecDeque::new() }
    }

    pub fn set_peers(&mut self, peers: impl IntoIterator<Item = IpAddr>) {
        self.links = peers.into_iter().map(|address| (address, self.link(address))).collect();
    }

    pub fn link(&self, address: IpAddr) -> LinkHistory {
        self.links.get(&address).copied().unwrap_or_default()
    }

    /// Returns the round's number, and how many pings each peer gets. Those `in_turn` get at least one.
    pub fn begin_round(&mut self, in_turn: HashSet<IpAddr>) -> (u16, BTreeMap<IpAddr, u8>) {
        for (address, tally) in self.open.split_off(self.open.len().min(OPEN_ROUNDS - 1)).into_iter().flatten() {
            if let Some(link) = self.links.get_mut(&address) {
                link.count(tally);
            }
        }
        self.open.push_front(BTreeMap::new());
        self.round = self.round.wrapping_add(1);
        let to_all = self.bursts == BurstTargets::ToAll && self.links.values().any(|link| link.is_in_doubt());
        let chosen = self.links.iter().filter(|(_, link)| link.is_in_doubt() || (to_all && link.answers()));
        let mut pings: BTreeMap<IpAddr, u8> = in_turn.into_iter().map(|address| (address, 1)).collect();
        pings.extend(chosen.take(BURSTS_MAX).map(|(address, _)| (*address, BURST)));
        (self.round, pings)
    }

    /// Counts a ping of the newest round.
    pub fn sent(&mut self, address: IpAddr) {
        if let Some(round) = self.open.front_mut() {
            round.entry(address).or_default().sent += 1;
        }
    }

    pub fn answered(&mut self, address: IpAddr, round: u16) {
        let round = self.open.get_mut(usize::from(self.round.wrapping_sub(round)));
        if let Some(tally) = round.and_then(|round| round.get_mut(&address)) {
            tally.answered = tally.answered.saturating_add(1);
        }
    }

    /// Drops the open rounds, because this machine may have lost their answers itself.
    pub fn discard_open_rounds(&mut self) {
        self.open.clear();
    }

    /// Whether most links are lossy, or as many as the bursts can measure. Their common part is this machine's own link.
    pub fn is_own_link_lossy(&self) -> bool {
        let answering = || self.links.values().filter(|link| link.answers());
        answering().filter(|link| link.is_lossy()).count() * 2 > answering().count().min(BURSTS_MAX)
    }

    /// The peers whose endpoints are worth avoiding. If most links are bad, the cause is here or everywhere, and the few
    /// other peers must not get all the load.
    pub fn to_avoid(&self) -> Vec<IpAddr> {
        let answering = || self.links.values().filter(|link| link.answers());
        if answering().filter(|link| !link.is_clean()).count() > answering().count().div_ceil(2) {
            return Vec::new();
        }
        self.links.iter().filter(|(_, link)| link.is_lossy()).map(|(address, _)| *address).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::detector::ROUND;

    pub fn address(number: u8) -> IpAddr {
        [10, 0, 0, number].into()
    }

    pub fn rounds(seconds: u32) -> u32 {
        seconds * 1000 / ROUND.as_millis() as u32
    }

    /// Plays a round. `loss` is the share of the frames that the link to a peer loses in each direction. Returns the
    /// number of pings, and who answered.
    pub fn play(meter: &mut LossMeter, random: &mut StdRng, loss: impl Fn(IpAddr) -> f64) -> (usize, HashSet<IpAddr>) {
        let (round, pings) = meter.begin_round(meter.links.keys().copied().collect());
        let mut sent = 0;
        let mut answered = HashSet::new();
        for address in pings.into_iter().flat_map(|(address, count)| std::iter::repeat_n(address, count.into())) {
            meter.sent(address);
            sent += 1;
            if random.random_bool((1.0 - loss(address)).powi(2)) {
                meter.answered(address, round);
                answered.insert(address);
            }
        }
        (sent, answered)
    }

    /// A node with peers that have all answered.
    struct Node(LossMeter, StdRng);

    impl Node {
        fn new(peers: u8, seed: u64) -> Self {
            let mut node = Self(LossMeter::new(BurstTargets::ToDoubtful), StdRng::seed_from_u64(seed));
            node.0.set_peers((0..peers).map(address));
            node.avoids(3, 0.0);
            node
        }

        /// Lets the first peer's link lose packets. Returns for each round whether that peer is avoided.
        fn avoids(&mut self, seconds: u32, loss: f64) -> Vec<bool> {
            let round = |_| {
                play(&mut self.0, &mut self.1, |peer| if peer == address(0) { loss } else { 0.0 });
                self.0.to_avoid() == [address(0)]
            };
            (0..rounds(seconds)).map(round).collect()
        }
    }

    #[test]
    fn a_lossy_peer_is_avoided_soon_and_until_it_has_been_clean_for_a_while() {
        for (seed, loss) in (0..50).flat_map(|seed| [(seed, 0.1), (seed, 0.3), (seed, 0.5)]) {
            let mut node = Node::new(2, seed);
            node.avoids(18, loss);
            assert!(!node.avoids(120, loss).contains(&false), "seed {seed}, loss {loss}");
            assert!(!node.avoids(30, 0.0).contains(&false), "seed {seed}, loss {loss}");
            assert_eq!(node.avoids(10, 0.0).last(), Some(&false), "seed {seed}, loss {loss}");
            assert_eq!(play(&mut node.0, &mut node.1, |_| 0.0).0, 2, "the bursts end");
        }
    }

    #[test]
    fn outages_and_rare_losses_make_no_link_lossy() {
        for seed in 0..10 {
            let mut node = Node::new(2, seed);
            for (seconds, loss) in [(600, 0.003), (1, 1.0), (8, 0.0), (2, 1.0), (1, 0.0), (60, 1.0), (10, 0.0)] {
                assert!(!node.avoids(seconds, loss).contains(&true), "seed {seed}: {seconds} s with {loss}");
            }
        }
    }

    #[test]
    fn a_dead_peer_gets_no_bursts() {
        let mut node = Node::new(1, 0);
        node.avoids(3, 1.0);
        assert_eq!(play(&mut node.0, &mut node.1, |_| 1.0).0, 1);
    }

    #[test]
    fn a_lossy_peer_is_never_silent_for_long() {
        for seed in 0..20 {
            let mut node = Node::new(1, seed);
            let silent: Vec<bool> =
                (0..rounds(600)).map(|_| play(&mut node.0, &mut node.1, |_| 0.3).1.is_empty()).collect();
            assert!(silent.windows(OUTAGE as usize).all(|rounds| rounds.contains(&false)), "seed {seed}");
        }
    }

    #[test]
    fn a_node_with_a_bad_link_of_its_own_avoids_nobody_and_limits_its_pings() {
        let mut node = Node::new(100, 0);
        for _ in 0..rounds(60) {
            let (sent, _) = play(&mut node.0, &mut node.1, |_| 0.1);
            assert!(sent < 100 + BURSTS_MAX * usize::from(BURST));
            assert!(node.0.to_avoid().is_empty());
        }
    }

    #[test]
    fn late_answers_are_no_losses() {
        let mut meter = LossMeter { round: u16::MAX - 10, ..LossMeter::new(BurstTargets::ToDoubtful) };
        meter.set_peers([address(0)]);
        for _ in 0..WINDOW {
            let (round, pings) = meter.begin_round([address(0)].into());
            assert_eq!(pings[&address(0)], 1);
            meter.sent(address(0));
            meter.answered(address(0), round.wrapping_sub(2));
        }
        assert!(meter.link(address(0)).is_clean());
    }
}
