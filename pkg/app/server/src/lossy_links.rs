//! Tells the store, the virtual addresses and the elected loops which links between the servers lose packets.

use std::net::SocketAddr;
use std::time::Duration;

use component_base::Shutdown;
use reachability::{ConnectivityRank, LinkAssessment, OtherServers};
use storage::{MemberRoster, PacketLoss, Storage};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// How long a lossy server leaves the Leases to the others. Afterwards it is a candidate again, as it may be the only one.
const PAUSE: Duration = Duration::from_secs(10);
/// It does so again only after it has had no reason for this long.
const RECOVERY: Duration = Duration::from_secs(60);

/// The state of this server's links. Clones share it.
#[derive(Clone, Default)]
pub struct LossyLinks {
    judgement: watch::Sender<LinkAssessment>,
    /// Whether this server is lossy and another one leads the store. If all are lossy, the leader is the best place.
    is_bad_place: watch::Sender<bool>,
}

impl LossyLinks {
    pub fn start(&self, storage: &Storage, shutdown: &Shutdown) {
        let links = self.clone();
        let storage = storage.clone();
        let stop = shutdown.clone();
        shutdown.spawn(async move {
            let (servers, to_judge) = watch::channel(OtherServers::new());
            let judging = async {
                // A server without a node needs no privileges otherwise.
                if let Err(error) = reachability::judge_servers(to_judge, &links.judgement).await {
                    tracing::warn!(%error, "this server cannot tell whether its links lose packets");
                }
            };
            stop.race(async { tokio::join!(judging, links.pass_on(&storage, servers)) }).await;
        });
    }

    pub fn judgement(&self) -> watch::Receiver<LinkAssessment> {
        self.judgement.subscribe()
    }

    async fn pass_on(&self, storage: &Storage, servers: watch::Sender<OtherServers>) {
        let mut roster = storage.roster();
        let mut judgement = self.judgement();
        loop {
            let MemberRoster { others, other_leader } = roster.borrow_and_update().clone();
            let LinkAssessment { standing, shunned, excused } = judgement.borrow_and_update().clone();
            let machine = |(id, address): (u64, String)| Some((id, address.parse::<SocketAddr>().ok()?.ip()));
            servers.send_replace(others.into_iter().filter_map(machine).collect());
            storage.set_packet_loss(PacketLoss { shunned, excused });
            self.is_bad_place.send_replace(standing == ConnectivityRank::Lossy && other_leader.is_some());
            let changed = tokio::select! {
                changed = roster.changed() => changed,
                changed = judgement.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Runs the loop that `start` returns until shutdown. It pauses, and so releases its Lease, when this server becomes
    /// a bad place for it.
    pub fn run_elected(
        &self,
        shutdown: &Shutdown,
        start: impl Fn(&Shutdown) -> JoinHandle<()> + Send + 'static,
    ) -> JoinHandle<()> {
        let mut is_bad = self.is_bad_place.subscribe();
        let stop = shutdown.clone();
        shutdown.spawn(async move {
            let mut has_paused = false;
            while !stop.is_triggered() {
                let term = stop.child();
                let running = start(&term);
                if stop.race(becomes_bad(&mut is_bad, has_paused)).await.is_some() {
                    tracing::info!("this server loses packets; leaving a Lease to the other servers");
                }
                term.trigger();
                // It logs its own failures.
                let _ = running.await;
                stop.race(sleep(PAUSE)).await;
                has_paused = true;
            }
        })
    }
}

async fn becomes_bad(is_bad: &mut watch::Receiver<bool>, must_recover: bool) {
    if must_recover {
        loop {
            until(is_bad, false).await;
            if timeout(RECOVERY, until(is_bad, true)).await.is_err() {
                break;
            }
        }
    }
    until(is_bad, true).await;
}

async fn until(value: &mut watch::Receiver<bool>, expected: bool) {
    if value.wait_for(|value| *value == expected).await.is_err() {
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lossy_server_leaves_its_lease_once_and_stays_a_candidate() {
        let links = LossyLinks::default();
        let shutdown = Shutdown::new();
        let runs = watch::Sender::new(false);
        let seen = runs.subscribe();
        let task = links.run_elected(&shutdown, move |term| {
            let runs = runs.clone();
            let term = term.clone();
            tokio::spawn(async move {
                runs.send_replace(true);
                term.triggered().await;
                runs.send_replace(false);
            })
        });
        let moment = Duration::from_secs(1);
        for (step, (is_bad, time, expected)) in [
            (false, moment, true),
            (true, moment, false),
            (true, PAUSE, true),
            (false, RECOVERY / 2, true),
            (true, moment, true),
            (false, RECOVERY + moment, true),
            (true, moment, false),
        ]
        .into_iter()
        .enumerate()
        {
            links.is_bad_place.send_replace(is_bad);
            tokio::time::sleep(time).await;
            assert_eq!(*seen.borrow(), expected, "step {step}");
        }
        shutdown.trigger();
        timeout(moment, task).await.expect("it ends with the server").expect("no panic");
    }
}
