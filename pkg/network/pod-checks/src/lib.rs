//! Judges a node's pod network by results: connections reach a pod, and a pod reaches other nodes, the API, DNS and the
//! way out of the cluster.
//!
//! The traffic of real pods proves no fault, because policies and sidecars may drop it on purpose. So two probes take
//! their place. While the node has pods, a round runs on a beat that wakes it anyway. A sound node without pods has no
//! timer, and looks only after a change of its firewall, its links or its routes, and when somebody wants the status.
//!
//! It must not know the kubelet, and it writes nothing to the API. Start reading at [`round`], then [`verdict`] (pure).

mod round;
mod verdict;
mod way_out;

use std::net::SocketAddr;
use std::time::Duration;

use client::{Cached as _, Informer, Informers, WatchScope, raw};
use cni::NodeNetworkOptions;
use component_base::clock::until_beat;
use component_base::lasting;
use component_base::task::spawn_blocking;
use component_helpers::services::EndpointSlice;
use failover::node_faults::{PODS_CANNOT_REACH_OUTSIDE, REMEDY_MARK};
use families::{HasFamily as _, address_at};
use futures::future::BoxFuture;
use netlink::Event;
use node_conditions::CheckResult;
use reachability::{Node, NodeNetwork, Peers};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::round::{PATIENCE, ProbePair, RoundOutcome, RoundSockets, RoundTargets};
use crate::verdict::CheckHistory;
use crate::way_out::WayOutCheck;
pub use crate::way_out::remove_rules;

const INTERVAL: Duration = Duration::from_secs(20);
const INTERVAL_WHILE_FAULTY: Duration = Duration::from_secs(5);
/// The delay after a change of the machine, and between the rounds that decide about a fault.
const SOON: Duration = Duration::from_secs(2);
/// The kernel announces most changes that close the way out. For the others, it is tried in one of so many rounds.
const WAY_OUT_ROUNDS: usize = 3;

#[derive(Clone)]
pub struct Config {
    /// Reads all Nodes.
    pub informers: Informers,
    pub node_name: String,
    pub peers: Peers,
    /// Has a value once the node's network is set up.
    pub network: watch::Receiver<Option<NodeNetworkOptions>>,
    /// The addresses of the two Services, if this node serves them.
    pub api: Option<SocketAddr>,
    pub dns: Option<SocketAddr>,
    /// The user's own DNS server says nothing about the node.
    pub is_dns_replaced: watch::Receiver<bool>,
    pub domain: String,
    /// Receive the verdicts.
    pub pods: watch::Sender<Option<CheckResult>>,
    pub services: watch::Sender<Option<CheckResult>>,
    pub outside: watch::Sender<Option<CheckResult>>,
    pub is_server: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Links(#[from] netlink::Error),
    #[error(transparent)]
    Rules(#[from] nft::Error),
    #[error("{0} ({cause})", cause = raw::root_cause(.0))]
    Probe(#[from] cni::Error),
    #[error("cannot follow a packet: {0}")]
    Packet(std::io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// Runs until the future is dropped.
pub fn run(config: Config) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let mut networks = config.network.clone();
        loop {
            let network = networks.borrow_and_update().clone();
            let checking = async {
                let Some(network) = network else { return std::future::pending().await };
                NetworkChecker::new(&config, network).follow().await
            };
            tokio::select! {
                outcome = checking => return outcome,
                Ok(()) = networks.changed() => {}
            }
        }
    })
}

struct NetworkChecker<'a> {
    config: &'a Config,
    network: NodeNetworkOptions,
    nodes: Informer<Node>,
    probes: Option<ProbePair>,
    rounds: usize,
    /// The endpoints of the API, on a server. The pods of an agent leave their machine for the API in each round.
    servers: Option<Informer<EndpointSlice>>,
    way_out: WayOutCheck,
    /// For [`Config::pods`], [`Config::services`] and [`Config::outside`].
    histories: [CheckHistory; 3],
    /// The end of a fault's message, until the firewall changes. Finding it starts several programs.
    firewall_advice: Option<String>,
}

impl<'a> NetworkChecker<'a> {
    fn new(config: &'a Config, network: NodeNetworkOptions) -> Self {
        let nodes = config.informers.get(WatchScope::all());
        let servers = (config.is_server && config.api.is_some())
            .then(|| config.informers.get(WatchScope::object("default", "kubernetes")));
        let way_out = WayOutCheck::new(*network.pod_cidrs.primary());
        let histories = Default::default();
        Self { config, network, nodes, servers, way_out, probes: None, rounds: 0, histories, firewall_advice: None }
    }

    async fn follow(mut self) -> Result<(), Error> {
        let rules = nft::RulesetWatch::open([])?;
        let mut links = netlink::Watch::open(|event| !matches!(event, Event::Address { .. }))?;
        let mut questions = lasting::questions();
        let mut round_due = Instant::now() + SOON;
        let mut ports_due = Some(round_due);
        let mut has_pods = false;
        let mut has_news = true;
        loop {
            let soon = || Instant::now() + SOON;
            tokio::select! {
                () = rules.foreign_change() => {
                    self.firewall_advice = None;
                    has_news = true;
                }
                Ok(()) = questions.changed() => has_news = true,
                Some(event) = links.next() => {
                    has_news |= !matches!(event, Event::Link { name, .. } if name.starts_with("veth"));
                    ports_due.get_or_insert_with(soon);
                }
                () = sleep_until(ports_due.unwrap_or(round_due)), if ports_due.is_some() => {
                    // It fails if a link disappears meanwhile, and that is another event.
                    has_pods = cni::probe::reconnect_pods(&self.network.bridge).await.unwrap_or(true);
                    ports_due = None;
                }
                () = sleep_until(round_due), if has_pods || has_news || !self.is_calm() => {
                    self.judge(has_news || !self.is_calm()).await;
                    has_news = false;
                    round_due = Instant::now() + self.pause();
                }
            }
        }
    }

    fn is_calm(&self) -> bool {
        self.histories.iter().all(CheckHistory::is_calm)
    }

    fn pause(&self) -> Duration {
        if self.is_calm() {
            until_beat(INTERVAL)
        } else if self.histories.iter().any(CheckHistory::is_faulty) {
            INTERVAL_WHILE_FAULTY
        } else {
            SOON
        }
    }

    /// `has_reason`: something has changed or fails, so this is more than a routine round.
    async fn judge(&mut self, has_reason: bool) {
        let results = match self.open_sockets(has_reason || self.rounds.is_multiple_of(WAY_OUT_ROUNDS)).await {
            Ok(mut sockets) => {
                let way_out = sockets.way_out.take();
                let machine = self.other_server().filter(|_| has_reason);
                let is_usual = way_out.is_some() && self.most_have_a_way_out();
                let (config, targets) = (self.config, self.targets());
                let check = &mut self.way_out;
                let is_confined = self.network.confinement.is_some();
                let outside = async move {
                    if is_confined {
                        return Some(CheckResult::Off("the pods of a rehearsal have no way out".to_owned()));
                    }
                    Some(check.run(way_out?, machine, is_usual).await)
                };
                let (outcome, outside) = tokio::join!(play_round(config, sockets, targets), outside);
                [Some(outcome.pods.into()), Some(outcome.services.into()), outside]
            }
            Err(error) => {
                [(); 3].map(|()| Some(CheckResult::NotRun(format!("the node cannot connect its probes: {error}"))))
            }
        };
        self.publish(results).await;
    }

    async fn publish(&mut self, results: [Option<CheckResult>; 3]) {
        let senders = [&self.config.pods, &self.config.services, &self.config.outside];
        for (position, (result, sender)) in results.into_iter().zip(senders).enumerate() {
            let verdict = result.and_then(|result| self.histories[position].note(result, Instant::now()));
            let Some(mut verdict) = verdict else { continue };
            if let CheckResult::Failed(cause) = &mut verdict
                && !cause.contains(REMEDY_MARK)
            {
                cause.push_str(self.firewall_advice().await);
            }

            let is_new = sender.send_if_modified(|known| known.replace(verdict.clone()) != *known);
            if is_new && let CheckResult::Failed(cause) | CheckResult::NotRun(cause) = verdict {
                tracing::warn!("the check of this node's pod network does not pass: {cause}");
            }
        }

        if self.histories.iter().any(CheckHistory::needs_new_probes) {
            self.probes = None;
            self.firewall_advice = None;
        }
    }

    async fn open_sockets(&mut self, with_way_out: bool) -> Result<RoundSockets, Error> {
        let earlier = self.probes.take();
        let network = self.network.clone();
        let opening = spawn_blocking(move || {
            let probes = earlier.map_or_else(|| ProbePair::connect(&network), Ok)?;
            probes.begin_round(with_way_out).map(|sockets| (probes, sockets))
        });
        let (probes, sockets) = opening.await??;
        self.probes = Some(probes);
        self.rounds = self.rounds.wrapping_add(1);
        Ok(sockets)
    }

    fn targets(&self) -> RoundTargets<'a> {
        let config = self.config;
        RoundTargets {
            gateway: address_at(self.network.pod_cidrs.primary(), 1),
            peer: self.next_peer(),
            api: config.api,
            dns: config.dns.filter(|_| !*config.is_dns_replaced.borrow()),
            domain: &config.domain,
        }
    }

    fn most_have_a_way_out(&self) -> bool {
        let nodes = self.nodes.store().list();
        let others = nodes.iter().filter(|node| node.name() != self.config.node_name);
        others.filter(|node| node.has_condition(PODS_CANNOT_REACH_OUTSIDE, "False")).count() * 2 > nodes.len()
    }

    /// The API of another server, at the address of its node.
    fn other_server(&self) -> Option<SocketAddr> {
        let slice = self.servers.as_ref()?.store().list().pop()?;
        let unreachable = self.config.peers.unreachable();
        let mut others = self.nodes.store().list();
        others.retain(|node| node.name() != self.config.node_name && !unreachable.has_node(node.name()));

        let family = self.network.pod_cidrs.primary().family();
        let is_of_other = |address| others.iter().any(|node| node.internal_addresses().any(|own| own == address));
        let mut addresses = slice.endpoints.iter().filter_map(|endpoint| endpoint.address());
        let address = addresses.find(|address| address.family() == family && is_of_other(*address))?;
        Some(SocketAddr::new(address, slice.ports.first()?.port?))
    }

    /// The DNS port of another node. They take turns, so that a single broken one condemns nobody else.
    fn next_peer(&self) -> Option<SocketAddr> {
        let unreachable = self.config.peers.unreachable();
        let mut others = self.nodes.store().list();
        others.retain(|node| {
            node.name() != self.config.node_name
                && node.has_condition(dns::CONDITION, "False")
                && !unreachable.has_node(node.name())
        });
        let peer = others.get(self.rounds.checked_rem(others.len())?)?;
        let address = NodeNetwork::Pods.address_of(peer, self.network.pod_cidrs.primary().family())?;
        Some(SocketAddr::new(address, dns::PORT))
    }

    async fn firewall_advice(&mut self) -> &str {
        if self.firewall_advice.is_none() {
            let network = self.network.clone();
            self.firewall_advice = spawn_blocking(move || advise_on_firewall(&network)).await.ok();
        }
        self.firewall_advice.as_deref().unwrap_or_default()
    }
}

async fn play_round(config: &Config, sockets: RoundSockets, targets: RoundTargets<'_>) -> RoundOutcome {
    let mut outcome = sockets.try_all(targets).await;

    // An outage of the servers is no fault of this node, and must not show as one when they return.
    if outcome.services.is_err() {
        let path = format!("/api/v1/nodes/{}", config.node_name);
        let request = raw::send(config.informers.client(), "GET", &path, &Value::Null).unread();
        if !matches!(timeout(PATIENCE, request).await, Ok(Ok(()))) {
            outcome.services = Ok(());
        }
    }
    outcome
}

/// Empty if no chain is known to drop the packets of pods.
fn advise_on_firewall(network: &NodeNetworkOptions) -> String {
    let obstacles = cni::firewall::obstacles(&network.cluster_cidr, &network.bridge);
    if obstacles.is_empty() {
        return String::new();
    }
    let chains: Vec<&str> = obstacles.iter().map(|obstacle| obstacle.chain.as_str()).collect();
    let commands: Vec<String> = obstacles.iter().map(|obstacle| obstacle.commands.join(" && ")).collect();
    format!(
        "; its firewall drops pod traffic in {}.{REMEDY_MARK}Run `{}` on that machine, and add these rules to the firewall's own files.",
        chains.join(" and "),
        commands.join(" && ")
    )
}
