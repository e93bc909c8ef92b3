//! After an act, the administrator does what the servers and the manual advise, and nothing else.
//!
//! So a cluster that is stuck without saying why stays stuck, and fails the run.

use std::time::Duration;

use anyhow::{Result, bail};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::Administrator;
use super::commands::{self, Takeover};
use crate::coverage::{self, Success};
use crate::disks;
use crate::rules::{equal_data, stands_back};

const LIMIT: Duration = Duration::from_mins(2);
/// The time that the administrator gives servers to elect a leader, before following the advice of an outdated one.
const ELECTION_PATIENCE: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_secs(3);

/// What the administrator knows of a server.
#[derive(Clone, Copy, Debug, Default)]
struct ServerState {
    is_ready: bool,
    votes: bool,
    /// It says that it is outdated, or the administrator has gone on without it.
    is_outdated: bool,
    is_blank: bool,
    /// The error of an outdated server names this one as having the newer data.
    is_named_as_newer: bool,
    /// The number of the newest entry of the ledger on its disk.
    newest: Option<usize>,
}

/// Servers are named by their positions.
#[derive(Debug, PartialEq)]
enum Remedy {
    NotNeeded,
    Wait,
    /// All outdated servers join this one.
    RejoinThrough(usize),
    ResetOn(usize),
}

fn choose(servers: &[ServerState], waited: Duration) -> Remedy {
    if servers.iter().all(|server| server.is_ready && !server.is_outdated) {
        return Remedy::NotNeeded;
    }

    let sound = Vec::from_iter((0..servers.len()).filter(|at| !servers[*at].is_outdated && !servers[*at].is_blank));
    if let Some(ready) = sound.iter().find(|at| servers[**at].is_ready) {
        let is_any_outdated = servers.iter().any(|server| server.is_outdated);
        return if is_any_outdated { Remedy::RejoinThrough(*ready) } else { Remedy::Wait };
    }

    // A follower that has missed the verdict of its leader stays on the older timeline, and forms no quorum with the newer one.
    if let Some(named) = sound.iter().find(|at| servers[**at].is_named_as_newer && waited > ELECTION_PATIENCE) {
        return Remedy::ResetOn(*named);
    }

    let voters = servers.iter().filter(|server| server.votes).count();
    let has_quorum = 2 * sound.iter().filter(|at| servers[**at].votes).count() > voters;
    let best = sound.into_iter().max_by_key(|at| servers[*at].newest);
    best.filter(|_| !has_quorum).map_or(Remedy::Wait, Remedy::ResetOn)
}

impl Administrator<'_> {
    /// Returns when all servers are ready in one cluster. An error names the rule that is broken.
    pub async fn follow_remedies(&self) -> Result<()> {
        let (cluster, begun) = (self.cluster, Instant::now());
        loop {
            sleep(LOOK_EVERY).await;
            let states = self.look().await?;
            let is_serving = |at: &usize| states[*at].is_ready && !states[*at].is_outdated;
            let serving = Vec::from_iter((0..states.len()).filter(is_serving).map(|at| &cluster.servers()[at]));
            if let Ok(Some(difference)) = equal_data::difference(cluster, &serving).await {
                bail!("equal_data: all of them are ready, but {difference}");
            }

            match choose(&states, begun.elapsed()) {
                Remedy::NotNeeded => return Ok(()),
                _ if begun.elapsed() > LIMIT => bail!("settles: no remedy helps after {:?}: {states:?}", self.act),
                Remedy::Wait => {}
                Remedy::RejoinThrough(at) => self.rejoin_outdated(at, &states).await?,
                Remedy::ResetOn(at) => self.reset_on(at).await?,
            }
        }
    }

    async fn look(&self) -> Result<Vec<ServerState>> {
        let cluster = self.cluster;
        let answers = join_all(cluster.servers().iter().map(|server| cluster.api_of(server).get_text("/readyz"))).await;
        let named =
            Vec::from_iter(cluster.servers().iter().filter_map(|server| disks::newer_server_of(&server.disk())));
        let mut states = Vec::new();
        for (server, answer) in cluster.servers().iter().zip(answers) {
            states.push(ServerState {
                is_ready: answer.is_ok(),
                votes: server.votes.get(),
                is_outdated: server.is_dropped.get() || stands_back::is_told(&cluster.history.records(), &server.name),
                is_blank: server.is_blank.get(),
                is_named_as_newer: named.contains(&server.name),
                newest: if answer.is_ok() { None } else { disks::entries_on(&server.disk())?.pop_last() },
            });
        }
        Ok(states)
    }

    /// One at a time, while the others stay stopped.
    async fn rejoin_outdated(&self, through: usize, states: &[ServerState]) -> Result<()> {
        let servers = self.cluster.servers();
        let outdated = Vec::from_iter(servers.iter().zip(states).filter(|(_, state)| state.is_outdated));
        for (server, _) in &outdated {
            server.stop_service().await?;
        }
        for (server, _) in outdated {
            if commands::rejoin(self.cluster, server, &servers[through], None).await? {
                coverage::reach(Success::RemedyByRejoin);
                // The next look tells whether it has worked.
                let _ = tokio::time::timeout(LIMIT / 4, server.wait_until_ready()).await;
            }
        }
        Ok(())
    }

    async fn reset_on(&self, position: usize) -> Result<()> {
        let server = &self.cluster.servers()[position];
        commands::take_over(self.cluster, server, Takeover::Reset, None).await?;
        coverage::reach(Success::RemedyByReset);
        self.cluster.others(server).try_for_each(|other| self.cluster.change(other, |hardware| hardware.is_off = false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_is_only_for_a_quorum_that_cannot_return() {
        let voter = ServerState { votes: true, ..ServerState::default() };
        let (ready, outdated) = (ServerState { is_ready: true, ..voter }, ServerState { is_outdated: true, ..voter });
        let blank = ServerState { is_blank: true, ..voter };

        assert_eq!(choose(&[ready, ready, ready], Duration::ZERO), Remedy::NotNeeded);
        assert_eq!(choose(&[voter, voter, voter], Duration::ZERO), Remedy::Wait);
        assert_eq!(choose(&[blank, voter, voter], Duration::ZERO), Remedy::Wait);
        assert_eq!(choose(&[outdated, ready, ready], Duration::ZERO), Remedy::RejoinThrough(1));
        assert_eq!(choose(&[outdated, outdated, voter], Duration::ZERO), Remedy::ResetOn(2));
        assert_eq!(choose(&[blank, ServerState::default()], Duration::ZERO), Remedy::ResetOn(1));
    }

    #[test]
    fn servers_that_elect_no_leader_get_the_reset_that_an_outdated_one_advises() {
        let voter = ServerState { votes: true, newest: Some(9), ..ServerState::default() };
        let outdated = ServerState { is_outdated: true, ..voter };
        let newer = ServerState { is_named_as_newer: true, newest: Some(5), ..voter };

        assert_eq!(choose(&[outdated, voter, newer], LOOK_EVERY), Remedy::Wait);
        assert_eq!(choose(&[outdated, voter, newer], LIMIT / 2), Remedy::ResetOn(2));
    }
}
