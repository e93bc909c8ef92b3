//! Whether a server without data founds a cluster, or joins the one at its virtual address. Without I/O.
//!
//! Such servers send bids. One founds the cluster after some rounds without a heartbeat and without a better bid, and
//! then says so until its own heartbeats begin. Rounds count instead of time, so a frozen server takes no pause for silence.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use netlink::Mac;

use crate::heard::NeighborMessage;
use crate::heartbeat::{ETHERTYPE, Heartbeat};

pub const ROUND: Duration = Duration::from_millis(100);
/// The silent rounds before a server founds a cluster. A server with data that ends at each start is heard only then, and
/// its service waits five seconds before the next one.
const ROUNDS: u32 = 70;
/// The same for a server that cannot join, and so only looks for a running cluster.
const ROUNDS_ALONE: u32 = 3;
/// The same after a sign of another server, which may be restarting.
const ROUNDS_AFTER_SIGN: u32 = 120;
/// It tells a bid from a heartbeat.
const MAGIC: &[u8; 8] = b"coracle?";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SearchRole {
    /// It has no token with which it could join.
    Founder,
    /// It has begun to join a cluster.
    Joiner,
    Either,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SearchOutcome {
    /// No cluster has the address, and no other server will found one.
    Vacant,
    ClusterExists,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FoundingBid {
    pub from: Mac,
    pub group: IpAddr,
    /// The sender is founding the cluster.
    pub has_won: bool,
    /// The sender has a cluster already.
    pub has_data: bool,
}

impl FoundingBid {
    pub fn frame(&self) -> Vec<u8> {
        let group = match self.group {
            IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
            IpAddr::V6(address) => address.octets(),
        };
        let flags = [self.has_won, self.has_data].map(u8::from);
        [&[0xff; 6][..], &self.from.0, &ETHERTYPE.to_be_bytes(), MAGIC, &group, &flags].concat()
    }

    pub fn read(frame: &[u8]) -> Option<Self> {
        let (from, rest) = frame.get(6..)?.split_first_chunk()?;
        let rest = rest.strip_prefix(&ETHERTYPE.to_be_bytes())?.strip_prefix(MAGIC)?;
        let (group, rest) = rest.split_first_chunk::<16>()?;
        let [has_won, has_data] = rest.first_chunk::<2>()?.map(|flag| flag != 0);
        Some(Self { from: Mac(*from), group: Ipv6Addr::from(*group).to_canonical(), has_won, has_data })
    }
}

pub struct FoundingDecision {
    own: FoundingBid,
    rounds_left: u32,
    /// A server with data was heard in this round.
    hears_cluster: bool,
    /// A server that has heard a cluster never founds one.
    knows_cluster: bool,
    is_address_used: bool,
}

impl FoundingDecision {
    pub fn new(from: Mac, group: IpAddr, role: SearchRole) -> Self {
        Self {
            own: FoundingBid { from, group, has_won: false, has_data: false },
            rounds_left: if role == SearchRole::Founder { ROUNDS_ALONE } else { ROUNDS },
            hears_cluster: false,
            knows_cluster: role == SearchRole::Joiner,
            is_address_used: false,
        }
    }

    /// What this server sends in each round.
    pub fn bid(&self) -> Option<FoundingBid> {
        (!self.knows_cluster).then_some(self.own)
    }

    /// Returns whether this server waits for the sender to found the cluster.
    pub fn hear_bid(&mut self, bid: &FoundingBid) -> bool {
        if bid.has_data {
            self.hears_cluster |= bid.group == self.own.group;
            return false;
        }

        let is_better = bid.group == self.own.group && (bid.has_won || bid.from > self.own.from);
        if is_better {
            self.rounds_left = ROUNDS_AFTER_SIGN;
        }
        is_better
    }

    pub fn hear_heartbeat(&mut self, beat: &Heartbeat) {
        self.hears_cluster |= beat.group == self.own.group;
    }

    /// The kernel of a server that restarts answers for the address. A machine that goes on doing so is no server.
    pub fn hear_neighbour(&mut self, heard: &NeighborMessage) {
        if heard.sender == Some(self.own.group) && !self.is_address_used {
            self.is_address_used = true;
            self.rounds_left = ROUNDS_AFTER_SIGN;
        }
    }

    pub fn end_round(&mut self) -> Option<SearchOutcome> {
        if std::mem::take(&mut self.hears_cluster) {
            self.knows_cluster = true;
            return Some(SearchOutcome::ClusterExists);
        }

        self.rounds_left = self.rounds_left.saturating_sub(1);
        self.own.has_won = self.rounds_left == 0 && !self.knows_cluster;
        self.own.has_won.then_some(SearchOutcome::Vacant)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 10));

    struct Server {
        decision: FoundingDecision,
        /// The round from which it runs: after its start, or after a freeze.
        awake: u32,
        has_started: bool,
        outcome: Option<(SearchOutcome, u32)>,
    }

    /// Servers start at any time and freeze for moments, frames get lost, and a founder needs up to 20 s for its first
    /// heartbeat. Returns the number of founders.
    fn founders(seed: u64, is_sent: fn(&FoundingBid) -> bool) -> usize {
        let mut random = StdRng::seed_from_u64(seed);
        let spread = [1, 25, 300][random.random_range(0..3_usize)];
        let founding_time = random.random_range(0..200_u32);
        let blank = |number| Server {
            decision: FoundingDecision::new(Mac([number; 6]), VIP, SearchRole::Either),
            awake: random.random_range(0..spread),
            has_started: false,
            outcome: None,
        };
        let mut servers: Vec<Server> = (1..=3).map(blank).collect();

        for round in 0..700 {
            for sender in 0..servers.len() {
                let server = &mut servers[sender];
                if round < server.awake {
                    continue;
                }
                server.has_started = true;
                server.outcome = server.outcome.or_else(|| server.decision.end_round().map(|it| (it, round)));
                if round > server.awake + ROUNDS && random.random_bool(0.02) {
                    server.awake = round + random.random_range(0..8);
                }

                let beats = server.outcome.is_some_and(|(_, since)| round >= since + founding_time);
                let bid = server.decision.bid().filter(is_sent).and_then(|bid| FoundingBid::read(&bid.frame()));
                for other in servers.iter_mut().filter(|other| other.has_started && random.random_bool(0.8)) {
                    if beats {
                        other.decision.hear_heartbeat(&Heartbeat::new(Mac([9; 6]), VIP));
                    } else if let Some(bid) = &bid {
                        other.decision.hear_bid(bid);
                    }
                }
            }
        }
        servers.iter().filter(|server| server.outcome.expect("all decide").0 == SearchOutcome::Vacant).count()
    }

    #[test]
    fn exactly_one_server_founds_the_cluster() {
        for seed in testkit::seeds(1..=300) {
            assert_eq!(founders(seed, |_| true), 1, "seed {seed}");
        }
    }

    #[test]
    fn without_either_kind_of_bid_two_would() {
        assert!((1..=300).any(|seed| founders(seed, |bid| bid.has_won) > 1));
        assert!((1..=300).any(|seed| founders(seed, |bid| !bid.has_won) > 1));
    }

    #[test]
    fn only_a_cluster_at_the_own_address_keeps_a_server_from_founding_for_good() {
        let other = Mac([2; 6]);
        let rounds = |role, hear: &dyn Fn(&mut FoundingDecision)| {
            let mut decision = FoundingDecision::new(Mac([1; 6]), VIP, role);
            hear(&mut decision);
            (1..1000).find(|_| decision.end_round() == Some(SearchOutcome::Vacant))
        };
        let elsewhere = Heartbeat::new(other, [192, 0, 2, 11].into());
        let bid = FoundingBid { from: other, group: VIP, has_won: true, has_data: false };
        let user = NeighborMessage { by: other, sender: Some(VIP), question: None };

        assert_eq!(rounds(SearchRole::Founder, &|_| {}), Some(ROUNDS_ALONE));
        assert_eq!(rounds(SearchRole::Joiner, &|_| {}), None);
        assert_eq!(rounds(SearchRole::Either, &|it| it.hear_heartbeat(&elsewhere)), Some(ROUNDS));
        assert_eq!(rounds(SearchRole::Either, &|it| it.hear_heartbeat(&Heartbeat::new(other, VIP))), None);
        assert_eq!(rounds(SearchRole::Either, &|it| assert!(it.hear_bid(&bid))), Some(ROUNDS_AFTER_SIGN));
        assert_eq!(rounds(SearchRole::Either, &|it| it.hear_neighbour(&user)), Some(ROUNDS_AFTER_SIGN));
        assert_eq!(Heartbeat::read(&bid.frame()), None);
    }

    #[test]
    fn one_frame_of_a_server_with_data_keeps_a_server_from_founding() {
        let sent = FoundingBid { from: Mac([1; 6]), group: VIP, has_won: true, has_data: true };
        let mut decision = FoundingDecision::new(Mac([2; 6]), VIP, SearchRole::Either);
        let pause_of_service = 5000 / ROUND.as_millis();
        assert!((0..=pause_of_service).all(|_| decision.end_round().is_none()));
        decision.hear_bid(&FoundingBid::read(&sent.frame()).unwrap());
        assert_eq!(decision.end_round(), Some(SearchOutcome::ClusterExists));
        assert!((0..1000).all(|_| decision.end_round().is_none()));
    }
}
