//! The loop: asks peers round after round, and publishes the verdicts.

use std::collections::HashSet;
use std::net::IpAddr;
use std::path::PathBuf;

use client::{Cached as _, Informer, Informers, WatchScope};
use component_helpers::nodes::Node;
use component_helpers::services::EndpointSlice;
use failover::node_faults::{DNS_UNAVAILABLE, FaultCause, PODS_UNREACHABLE, SERVICE_PROXY_UNAVAILABLE};
use families::{HasFamily as _, address_at};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::blocked_pings::BlockedPings;
use crate::detector::{FailureDetector, PeerState, ROUND, Verdicts};
use crate::last_hop::ExpiredPacket;
use crate::loss::BurstTargets;
use crate::network::NodeNetwork;
use crate::peers::Peers;
use crate::pinger::{Error, Pinger};
use crate::silence::{ReplyGaps, SilentNodes};
use crate::targets::{self, Machine};
use crate::trial::TrialTarget;
use crate::unproven::UnprovenPeers;
use crate::{metrics, packet_size, saved};

#[derive(Clone)]
pub struct Config {
    /// Reads Nodes, and the endpoints of the API servers.
    pub informers: Informers,
    pub node_name: String,
    pub network: NodeNetwork,
    /// A port on which nodes accept connections, besides that of their kubelet.
    pub second_port: u16,
    /// A file for the verdicts.
    pub file: PathBuf,
    /// Receives the result.
    pub peers: Peers,
    pub silent_nodes: SilentNodes,
    /// Receive the faults of this node's paths: large packets get lost, or a share of all packets.
    pub narrow_path: watch::Sender<FaultCause>,
    pub lossy_link: watch::Sender<FaultCause>,
}

/// Checks the peers until the future is dropped.
pub fn run(config: Config) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let (verdicts, to_save) = watch::channel(saved::read(&config.file));
        let outcome = tokio::select! {
            outcome = check(&config, &verdicts) => outcome,
            () = check_sizes(&config, verdicts.subscribe()), if config.network == NodeNetwork::Pods => Ok(()),
            () = saved::keep(&config.file, to_save) => Ok(()),
        };
        // Without checks, no peer could ever return.
        config.peers.set(Default::default());
        config.silent_nodes.set(Default::default());
        outcome
    })
}

async fn check_sizes(config: &Config, verdicts: watch::Receiver<Verdicts>) {
    let nodes = config.informers.get::<Node>(WatchScope::all());
    let own_pod = |family| {
        let range = nodes.store().get("", &config.node_name)?.pod_ranges().find(|range| range.family() == family)?;
        Some(address_at(&range, 2))
    };
    packet_size::follow(verdicts, own_pod, &config.narrow_path).await;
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
    let mut faulty = Vec::new();
    let mut trials = PeerTrials {
        config,
        nodes: &nodes,
        servers: &servers,
        blocked: BlockedPings::default(),
        unproven: UnprovenPeers::default(),
    };
    let mut asked = pinger.ask(detector.begin_round())?;
    publish(&detector, &lossy, &faulty, &config.peers, verdicts);
    let mut due = Instant::now() + ROUND;
    let mut has_news = false;
    loop {
        tokio::select! {
            Some(change) = node_changes.next() => has_news |= Node::differs(&change),
            Some(_) = server_changes.next() => has_news = true,
            () = tokio::time::sleep_until(due), if has_news || !detector.is_empty() => {
                let mut has_changed = pinger.collect().is_some_and(|answered| {
                    config.silent_nodes.set(silence.end_round(&asked, &answered, &verdicts.borrow()));
                    trials.note_expired(&pinger.expired, &detector);
                    trials.end_round(&mut detector, &asked, &answered) | detector.end_round(&asked, &answered)
                });
                if nodes.is_synced()
                    && servers.is_synced()
                    && std::mem::take(&mut has_news)
                    && let Some(own) = nodes.store().get("", &config.node_name)
                {
                    let servers = servers.store().list().pop();
                    detector.set_targets(targets::compute(&own, &nodes.store().list(), servers.as_deref(), config.network));
                    pinger.meter.set_peers(detector.verdicts().into_keys());
                    faulty = with_unreachable_pods(&nodes, &config.node_name);
                    has_changed = true;
                }
                has_changed |= follow_losses(&mut lossy, pinger.meter.to_avoid(), &detector);
                report_own_link(pinger.meter.is_own_link_lossy(), &config.lossy_link);
                if has_changed {
                    publish(&detector, &lossy, &faulty, &config.peers, verdicts);
                }
                asked = pinger.ask(detector.begin_round())?;
                due = Instant::now() + ROUND;
            }
            else => return Ok(()),
        }
    }
}

/// Tries other packets where pings get no answer.
struct PeerTrials<'a> {
    config: &'a Config,
    nodes: &'a Informer<Node>,
    servers: &'a Informer<EndpointSlice>,
    blocked: BlockedPings,
    unproven: UnprovenPeers,
}

impl PeerTrials<'_> {
    fn note_expired(&mut self, expired: &[ExpiredPacket], detector: &FailureDetector) {
        for packet in expired {
            // With host-gw, a machine that has booted without its pod network also answers from its own address.
            if let Some(trial) = self.blocked.trial_of(packet.gateway) {
                trial.has_reached_pods |= packet.is_from_pod_range();
            }
            if let Some((trial, peer)) = self.unproven.trial_of(packet.gateway).zip(detector.machine(packet.gateway)) {
                trial.has_reached_pods |= packet.is_from(&peer.addresses);
            }
        }
    }

    /// Returns whether a verdict changed.
    fn end_round(
        &mut self,
        detector: &mut FailureDetector,
        asked: &HashSet<IpAddr>,
        answered: &HashSet<IpAddr>,
    ) -> bool {
        let node_of = |machine: &Machine| self.nodes.store().get("", machine.node.as_ref()?);
        let target_of = |machine: &Machine| match machine.node {
            Some(_) => {
                let ports = vec![node_of(machine)?.kubelet()?.port(), self.config.second_port];
                Some(TrialTarget { ports, has_pods: self.config.network == NodeNetwork::Pods })
            }
            None => Some(TrialTarget {
                ports: vec![self.servers.store().list().pop()?.ports.first()?.port?],
                has_pods: false,
            }),
        };
        let blocked = self.blocked.end_round(asked, answered, |peer| target_of(detector.checked_machine(peer)?));

        // Firewalls may close the machines' own addresses, while another plugin's pod network works.
        let is_in_pod_network = self.config.network == NodeNetwork::Pods;
        let expected = |peer: IpAddr| {
            let machine = detector.machine(peer)?;
            let is_due = is_in_pod_network && !answered.contains(&peer) && runs_coracle(&*node_of(machine)?);
            is_due.then_some((peer, target_of(machine)?))
        };
        let unreachable =
            self.unproven.end_round(|| detector.addresses(PeerState::Unknown).filter_map(expected).collect());

        for address in &blocked {
            detector.excuse(*address);
        }
        for address in &unreachable {
            detector.give_up(*address);
        }
        !blocked.is_empty() || !unreachable.is_empty()
    }
}

/// Whether the node has started Coracle's network. Another kubelet's Node may have no address in it.
fn runs_coracle(node: &Node) -> bool {
    let has = |kind| node.has_condition(kind, "False") || node.has_condition(kind, "True");
    node.has_condition("Ready", "True") && (has(DNS_UNAVAILABLE) || has(SERVICE_PROXY_UNAVAILABLE))
}

fn report_own_link(is_lossy: bool, cause: &watch::Sender<FaultCause>) {
    if cause.borrow().is_some() != is_lossy {
        cause.send_replace(is_lossy.then(|| "the links from this node to most of its peers lose packets".to_owned()));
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

/// These peers answer pings, but say themselves that packets do not reach their pods. They count as lossy: other
/// endpoints come first, and the machine's own addresses stay in use.
fn with_unreachable_pods(nodes: &Informer<Node>, own: &str) -> Vec<String> {
    let others = nodes.store().list().into_iter().filter(|node| node.name() != own);
    others.filter(|node| node.has_condition(PODS_UNREACHABLE, "True")).map(|node| node.name().to_owned()).collect()
}

fn publish(
    detector: &FailureDetector,
    lossy: &[IpAddr],
    faulty: &[String],
    peers: &Peers,
    verdicts: &watch::Sender<Verdicts>,
) {
    let machines = || lossy.iter().filter_map(|address| detector.machine(*address));
    let addresses = machines().flat_map(|machine| &machine.addresses).copied();
    let names = machines().filter_map(|machine| machine.node.clone()).chain(faulty.iter().cloned());
    peers.set(detector.unreachable().with_lossy(names, addresses));
    metrics::LOSSY.set(lossy.len() as i64);
    verdicts.send_if_modified(|saved| std::mem::replace(saved, detector.verdicts()) != *saved);
    metrics::UNREACHABLE.set(detector.machines(PeerState::Unreachable).count() as i64);
    metrics::UNCHECKED.set(detector.machines(PeerState::Unknown).count() as i64);
}
