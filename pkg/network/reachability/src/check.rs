//! The loop: asks peers round after round, and publishes the verdicts.

use std::net::IpAddr;
use std::path::PathBuf;

use client::{Informers, WatchScope};
use component_helpers::nodes::Node;
use component_helpers::services::EndpointSlice;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::blocked_pings::BlockedPings;
use crate::detector::{FailureDetector, PeerState, ROUND, Verdicts};
use crate::loss::BurstTargets;
use crate::network::NodeNetwork;
use crate::peers::Peers;
use crate::pinger::{Error, Pinger};
use crate::silence::{ReplyGaps, SilentNodes};
use crate::targets::{self, Machine};
use crate::{metrics, saved};

#[derive(Clone)]
pub struct Config {
    /// Reads Nodes, and the endpoints of the API servers.
    pub informers: Informers,
    pub node_name: String,
    pub network: NodeNetwork,
    /// A file for the verdicts.
    pub file: PathBuf,
    /// Receives the result.
    pub peers: Peers,
    pub silent_nodes: SilentNodes,
}

/// Checks the peers until the future is dropped.
pub fn run(config: Config) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let (verdicts, to_save) = watch::channel(saved::read(&config.file));
        let outcome = tokio::select! {
            outcome = check(&config, &verdicts) => outcome,
            () = saved::keep(&config.file, to_save) => Ok(()),
        };
        // Without checks, no peer could ever return.
        config.peers.set(Default::default());
        config.silent_nodes.set(Default::default());
        outcome
    })
}

async fn check(config: &Config, verdicts: &watch::Sender<Verdicts>) -> Result<(), Error> {
    let nodes = config.informers.get::<Node>(WatchScope::all());
    let servers = config.informers.get::<EndpointSlice>(WatchScope::object("default", "kubernetes"));
    let mut node_changes = nodes.subscribe();
    let mut server_changes = servers.subscribe();
    let mut detector = FailureDetector::new(verdicts.borrow().clone(), rand::random::<u16>().into());
    let mut silence = ReplyGaps::new(&verdicts.borrow());
    let mut pinger = Pinger::new(BurstTargets::ToDoubtful);
    let mut lossy = Vec::new();
    let mut blocked_pings = BlockedPings::default();
    let open_port = |machine: &Machine| match &machine.node {
        Some(name) => Some(nodes.store().get("", name)?.kubelet()?.port()),
        None => servers.store().list().pop()?.ports.first()?.port,
    };
    let mut asked = pinger.ask(detector.begin_round())?;
    publish(&detector, &lossy, &config.peers, verdicts);
    let mut due = Instant::now() + ROUND;
    let mut has_news = false;
    loop {
        tokio::select! {
            Some(change) = node_changes.next() => has_news |= Node::differs(&change),
            Some(_) = server_changes.next() => has_news = true,
            () = tokio::time::sleep_until(due), if has_news || !detector.is_empty() => {
                let mut has_changed = pinger.collect().is_some_and(|answered| {
                    config.silent_nodes.set(silence.end_round(&asked, &answered, &verdicts.borrow()));
                    let blocked = blocked_pings.end_round(&asked, &answered, |peer| open_port(detector.checked_machine(peer)?));
                    for address in &blocked {
                        detector.excuse(*address);
                    }
                    detector.end_round(&asked, &answered) || !blocked.is_empty()
                });
                if nodes.is_synced()
                    && servers.is_synced()
                    && std::mem::take(&mut has_news)
                    && let Some(own) = nodes.store().get("", &config.node_name)
                {
                    let servers = servers.store().list().pop();
                    detector.set_targets(targets::compute(&own, &nodes.store().list(), servers.as_deref(), config.network));
                    pinger.meter.set_peers(detector.verdicts().into_keys());
                    has_changed = true;
                }
                has_changed |= follow_losses(&mut lossy, pinger.meter.to_avoid(), &detector);
                if has_changed {
                    publish(&detector, &lossy, &config.peers, verdicts);
                }
                asked = pinger.ask(detector.begin_round())?;
                due = Instant::now() + ROUND;
            }
            else => return Ok(()),
        }
    }
}

/// Replaces the lossy peers. Returns whether they have changed.
fn follow_losses(lossy: &mut Vec<IpAddr>, now: Vec<IpAddr>, detector: &FailureDetector) -> bool {
    let only_in = |these: &[IpAddr], those: &[IpAddr]| -> Vec<_> {
        these
            .iter()
            .filter(|address| !those.contains(address))
            .filter_map(|address| detector.machine(*address))
            .collect()
    };
    for Machine { node, addresses } in only_in(&now, lossy) {
        tracing::warn!(node, ?addresses, "the link to a peer loses packets; this node prefers other endpoints");
    }
    for Machine { node, addresses } in only_in(lossy, &now) {
        tracing::info!(node, ?addresses, "the link to a peer is no longer worse than the others");
    }
    std::mem::replace(lossy, now) != *lossy
}

fn publish(detector: &FailureDetector, lossy: &[IpAddr], peers: &Peers, verdicts: &watch::Sender<Verdicts>) {
    let machines = || lossy.iter().filter_map(|address| detector.machine(*address));
    let addresses = machines().flat_map(|machine| &machine.addresses).copied();
    peers.set(detector.unreachable().with_lossy(machines().filter_map(|machine| machine.node.clone()), addresses));
    metrics::LOSSY.set(lossy.len() as i64);
    verdicts.send_if_modified(|saved| std::mem::replace(saved, detector.verdicts()) != *saved);
    metrics::UNREACHABLE.set(detector.machines(PeerState::Unreachable).count() as i64);
    metrics::UNCHECKED.set(detector.machines(PeerState::Unknown).count() as i64);
}
