//! Finds the nodes that have not answered a single ping for five seconds.
//!
//! That is more than being unreachable, which begins sooner and outlasts the first answers. Like the detector, it counts
//! rounds, so a stall of this process makes nobody silent.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;

use tokio::sync::watch;

use crate::detector::{PeerState, Verdicts};

/// With the time until the first lost ping, so many rounds last five seconds.
const ROUNDS: u64 = 16;
/// After a boot, a peer behind NAT is out of reach until it has begun a new handshake. It gets 25 s for its first answer.
const FIRST_ROUNDS: u64 = 84;
/// In a large cluster, not every round asks every peer.
const MISSES: u32 = 5;

/// The newest result, which is `None` until the first round has ended. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SilentNodes(watch::Sender<Option<BTreeSet<String>>>);

impl SilentNodes {
    pub fn subscribe(&self) -> watch::Receiver<Option<BTreeSet<String>>> {
        self.0.subscribe()
    }

    /// Wakes the subscribers if the result is new.
    pub fn set(&self, names: BTreeSet<String>) {
        self.0.send_if_modified(|current| current.replace(names) != *current);
    }
}

/// The time since a peer's last answer.
struct ReplyGap {
    node: String,
    /// The rounds until the peer is silent.
    rounds_left: u64,
    misses: u32,
}

pub struct ReplyGaps(HashMap<IpAddr, ReplyGap>);

impl ReplyGaps {
    /// A node that was unreachable before a restart stays silent until it answers.
    pub fn new(saved: &Verdicts) -> Self {
        let gaps = saved.iter().filter_map(|(address, verdict)| {
            let rounds_left = if verdict.state == PeerState::Unreachable { 0 } else { FIRST_ROUNDS };
            Some((*address, ReplyGap { node: verdict.machine.node.clone()?, rounds_left, misses: MISSES }))
        });
        Self(gaps.collect())
    }

    /// Returns the silent nodes. One whose pings may just be blocked is not among them.
    pub fn end_round(
        &mut self,
        asked: &HashSet<IpAddr>,
        answered: &HashSet<IpAddr>,
        verdicts: &Verdicts,
    ) -> BTreeSet<String> {
        let node_at = |address: &IpAddr| {
            verdicts.get(address).filter(|verdict| verdict.state != PeerState::Unknown)?.machine.node.as_ref()
        };
        self.0.retain(|address, gap| !answered.contains(address) && node_at(address) == Some(&gap.node));
        for address in asked.difference(answered) {
            let Some(node) = node_at(address) else { continue };
            let gap = self.0.entry(*address).or_insert_with(|| ReplyGap {
                node: node.clone(),
                rounds_left: ROUNDS,
                misses: 0,
            });
            gap.misses = gap.misses.saturating_add(1);
        }
        for gap in self.0.values_mut() {
            gap.rounds_left = gap.rounds_left.saturating_sub(1);
        }
        let silent = self.0.values().filter(|gap| gap.rounds_left == 0 && gap.misses >= MISSES);
        silent.map(|gap| gap.node.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use serde_json::{from_value, json};

    use super::*;
    use crate::detector::ROUND;

    const PEER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

    fn verdicts(state: &str) -> Verdicts {
        from_value(json!({PEER.to_string(): {"machine": {"node": "n", "addresses": []}, "state": state}})).unwrap()
    }

    /// Plays a round for each sign: `+` is an answer, `-` a miss, and `.` asks others. Returns whether the peer is silent.
    fn play(silence: &mut ReplyGaps, state: &str, rounds: &str) -> bool {
        let peer_if = |is_in: bool| is_in.then_some(PEER).into_iter().collect();
        let outcomes = rounds
            .chars()
            .map(|sign| silence.end_round(&peer_if(sign != '.'), &peer_if(sign == '+'), &verdicts(state)));
        outcomes.fold(false, |_, silent| silent.contains("n"))
    }

    #[test]
    fn only_five_seconds_without_any_answer_are_silence() {
        assert_eq!((ROUND * 16).as_millis(), 4800);
        let misses = |count| "-".repeat(count);
        for (state, rounds, wanted) in [
            ("Unreachable", misses(15), false),
            ("Unreachable", misses(16), true),
            ("Unreachable", misses(16) + "+", false),
            ("Unreachable", misses(15) + "+" + &misses(15), false),
            ("Unknown", misses(100), false),
            ("Reachable", misses(1) + &".".repeat(40), false),
            ("Unreachable", misses(5) + &".".repeat(11), true),
        ] {
            assert_eq!(play(&mut ReplyGaps::new(&Verdicts::new()), state, &rounds), wanted, "{state} {rounds}");
        }
    }

    #[test]
    fn a_restart_does_not_end_the_silence_of_a_node() {
        let mut silence = ReplyGaps::new(&verdicts("Unreachable"));
        assert!(play(&mut silence, "Unreachable", "-"));
        assert!(!play(&mut silence, "Unreachable", "+"));
    }

    #[test]
    fn the_first_answer_after_a_restart_may_take_longer() {
        for (before, misses, wanted) in [("", 83, false), ("", 84, true), ("+", 16, true)] {
            let rounds = before.to_owned() + &"-".repeat(misses);
            assert_eq!(play(&mut ReplyGaps::new(&verdicts("Reachable")), "Unreachable", &rounds), wanted);
        }
    }
}
