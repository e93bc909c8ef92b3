//! How a server's links to the other servers compare, which decides who should lead and have the virtual addresses.
//!
//! A server cannot tell its own bad cable from loss on every link, but one with clean links to a quorum can. So roles
//! move only from a lossy server to a sound one. If all links are bad, nobody is sound; if only the link between two
//! servers is, nobody is lossy. No role ever moves back by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use tokio::sync::watch;

use crate::detector::ROUND;
use crate::loss::{BurstTargets, LinkHistory, LossMeter};
use crate::pinger::{Error, Pinger};

/// The other servers, by their identities in the store.
pub type OtherServers = BTreeMap<u64, IpAddr>;

/// A greater one is better.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum ConnectivityRank {
    /// Its way to every quorum loses packets.
    Lossy,
    /// No link is in doubt, or it is too early to say.
    #[default]
    Unproven,
    /// Its links to a quorum have just been tested, and are clean.
    Sound,
}

/// What a server knows about its links to the others.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LinkAssessment {
    pub standing: ConnectivityRank,
    /// The servers with a lossy link, if this one is sound.
    pub shunned: BTreeSet<u64>,
    /// The servers that live behind a troubled link, unless this one is sound. The fault may be its own.
    pub excused: BTreeSet<u64>,
}

fn judge(meter: &LossMeter, others: &OtherServers) -> LinkAssessment {
    let those = |holds: fn(LinkHistory) -> bool| -> BTreeSet<u64> {
        others.iter().filter(|(_, address)| holds(meter.link(**address))).map(|(id, _)| *id).collect()
    };
    // With this server, so many others are a quorum.
    let needed = others.len().div_ceil(2);
    let losing = those(|link| link.is_lossy() && link.is_troubled());
    if needed > 0 && those(LinkHistory::is_proven).len() >= needed {
        return LinkAssessment { standing: ConnectivityRank::Sound, shunned: losing, excused: BTreeSet::new() };
    }
    let is_lossy = !losing.is_empty() && those(LinkHistory::answers).len() - losing.len() < needed;
    let standing = if is_lossy { ConnectivityRank::Lossy } else { ConnectivityRank::Unproven };
    LinkAssessment { standing, shunned: BTreeSet::new(), excused: those(LinkHistory::is_troubled) }
}

/// Pings the other servers and keeps `judgement` current, until `servers` closes. A single server has no timer.
pub async fn judge_servers(
    mut servers: watch::Receiver<OtherServers>,
    judgement: &watch::Sender<LinkAssessment>,
) -> Result<(), Error> {
    let mut pinger = Pinger::new(BurstTargets::ToAll);
    while servers.has_changed().is_ok() {
        let others = servers.borrow_and_update().clone();
        pinger.meter.set_peers(others.values().copied());
        pinger.collect();
        pinger
            .ask(others.values().copied().collect())
            .inspect_err(|_| publish(judgement, LinkAssessment::default()))?;
        publish(judgement, judge(&pinger.meter, &others));
        if !others.is_empty() {
            tokio::time::sleep(ROUND).await;
        } else if servers.changed().await.is_err() {
            break;
        }
    }
    Ok(())
}

fn publish(judgement: &watch::Sender<LinkAssessment>, new: LinkAssessment) {
    let is_lossy = new.standing == ConnectivityRank::Lossy;
    if is_lossy && judgement.borrow().standing != ConnectivityRank::Lossy && client::should_log("lossy server") {
        tracing::warn!("the links to the other servers lose packets; check this machine's cable and the network");
    }
    crate::metrics::SERVER_IS_LOSSY.set(is_lossy.into());
    judgement.send_if_modified(|current| std::mem::replace(current, new) != *current);
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::*;
    use crate::loss::tests::{address, play, rounds};

    struct Servers(Vec<(LossMeter, OtherServers)>, StdRng);

    impl Servers {
        fn new(count: u8, seed: u64) -> Self {
            let server = |own| {
                let others = (0..count).filter(|other| *other != own);
                let others: OtherServers = others.map(|other| (other.into(), address(other))).collect();
                let mut meter = LossMeter::new(BurstTargets::ToAll);
                meter.set_peers(others.values().copied());
                (meter, others)
            };
            let mut servers = Self((0..count).map(server).collect(), StdRng::seed_from_u64(seed));
            servers.run(3, |_| 0.0);
            servers
        }

        /// `loss` gets the two ends of a link. Returns the judgements of all servers in each round.
        fn run(&mut self, seconds: u32, loss: impl Fn([IpAddr; 2]) -> f64) -> Vec<Vec<LinkAssessment>> {
            let round = |_| {
                let one = |(own, (meter, others)): (u8, &mut (LossMeter, OtherServers))| {
                    play(meter, &mut self.1, |other| loss([address(own), other]));
                    judge(meter, others)
                };
                (0..).zip(&mut self.0).map(one).collect()
            };
            (0..rounds(seconds)).map(round).collect()
        }
    }

    /// Whether a server would lose the virtual addresses, and whether it would lose the leadership.
    fn loses_roles(all: &[LinkAssessment], server: usize) -> [bool; 2] {
        let has_successor = all.iter().any(|one| one.standing == ConnectivityRank::Sound);
        let opponents = all.iter().filter(|one| one.shunned.contains(&(server as u64))).count();
        [all[server].standing == ConnectivityRank::Lossy && has_successor, opponents > all.len() / 2]
    }

    fn moves_nothing(all: &[LinkAssessment]) -> bool {
        (0..all.len()).all(|server| loses_roles(all, server) == [false; 2])
    }

    #[test]
    fn a_lossy_server_loses_its_roles_within_18_seconds_and_no_other_does() {
        for seed in 0..50 {
            for (count, loss) in [(3, 0.1), (3, 0.3), (5, 0.1), (5, 0.3)] {
                let rounds_played =
                    Servers::new(count, seed).run(40, |ends| if ends.contains(&address(0)) { loss } else { 0.0 });
                let case = format!("seed {seed}, {count} servers, loss {loss}");
                let mut later = rounds_played.iter().skip(rounds(18) as usize);
                assert!(later.all(|all| loses_roles(all, 0) == [true; 2]), "{case}");
                let others_stay = |all: &Vec<_>| (1..all.len()).all(|other| loses_roles(all, other) == [false; 2]);
                assert!(rounds_played.iter().all(others_stay), "{case}");
            }
        }
    }

    #[test]
    fn the_same_loss_on_every_link_moves_nothing_from_its_start_to_its_end() {
        for seed in 0..10 {
            for loss in [0.005, 0.05, 0.1, 0.3, 0.5] {
                let mut servers = Servers::new(3, seed);
                let played = [servers.run(300, |_| loss), servers.run(60, |_| 0.0)].concat();
                assert!(played.iter().all(|all| moves_nothing(all)), "seed {seed}, loss {loss}");
                assert_eq!(played.last(), Some(&vec![LinkAssessment::default(); 3]), "seed {seed}, loss {loss}");
            }
        }
    }

    #[test]
    fn one_bad_link_between_two_servers_moves_nothing() {
        for seed in 0..10 {
            let played = Servers::new(3, seed).run(120, |ends| if ends.contains(&address(2)) { 0.0 } else { 0.3 });
            assert!(played.iter().all(|all| moves_nothing(all)), "seed {seed}");
        }
    }

    #[test]
    fn only_a_server_that_still_answers_is_excused() {
        let mut servers = Servers::new(3, 0);
        let mut excused = |seconds, loss| servers.run(seconds, |_| loss).pop().unwrap().remove(0).excused;
        assert_eq!(excused(6, 0.3), [1, 2].into());
        assert_eq!(excused(3, 1.0), [].into());
        let power_cut = Servers::new(3, 0).run(10, |ends| if ends.contains(&address(0)) { 1.0 } else { 0.0 });
        assert!(power_cut.concat().iter().all(|one| *one == LinkAssessment::default()));
    }
}
