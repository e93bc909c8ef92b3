//! One sync: follows the order on the own Node, updates the machine, and reports the result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Api, EventType, Store};
use component_base::backoff::Backoff;
use component_base::clock::until_beat;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::machine::{MachineNetwork, SyncPass};
use crate::peer::{BACKEND_TYPE, Node, announcement, news};
use crate::saved::SavedOverlay;
use crate::transport::{ClusterTransport, NodeState, STATE, Transport};
use crate::wireguard::tunnel::{self, WireGuardTunnel};
use crate::{Backend, Config, Error};

/// The first and the longest delay after a failure.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(8);
/// The time for a write of the annotations. Routes must not wait long for a server.
const ANNOUNCE_LIMIT: Duration = Duration::from_secs(5);
/// The previous backend closes after this time, so that an absent node cannot keep clear text open.
const CHANGE_LIMIT: Duration = Duration::from_secs(60);
/// WireGuard has no events for handshakes and endpoints. These are the intervals between two looks.
const LOOK_IN_CHANGE: Duration = Duration::from_millis(500);
const LOOK: Duration = Duration::from_secs(10);

pub struct OverlayController {
    config: Arc<Config>,
    nodes: Store<Node>,
    pub machine: MachineNetwork,
    transport: Transport,
    /// It holds while the Node has no order.
    goal: ClusterTransport,
    change_ends: Instant,
    saved: Option<SavedOverlay>,
    /// The last reported problems of unreachable nodes.
    problems: BTreeSet<String>,
    has_failed: bool,
    backoff: Backoff,
}

impl OverlayController {
    /// Seals an encrypted network at once: after a reboot, pods start before the Nodes are known.
    pub async fn start(config: Config, nodes: Store<Node>) -> Result<Self, Error> {
        let saved = SavedOverlay::read(&config.agent_dir);
        let transport = *config.transport.borrow();
        let mut goal = transport.goal();
        if saved.as_ref().is_some_and(|saved| saved.configured != config.backend) {
            goal.backend = config.backend;
        }

        let tunnel = saved.as_ref().map(|saved| WireGuardTunnel::new(&saved.endpoints));
        let machine = MachineNetwork::open(tunnel.unwrap_or_default())?;
        if transport.towards(goal).accepts(Backend::WireGuard) {
            machine.seal(&config.cluster_cidr, true).await?;
        }
        Ok(Self {
            config: Arc::new(config),
            nodes,
            machine,
            transport,
            goal,
            change_ends: Instant::now() + CHANGE_LIMIT,
            saved,
            problems: BTreeSet::new(),
            has_failed: false,
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
        })
    }

    /// Syncs once. Returns the delay before the next sync, if that must not wait for an event.
    pub async fn sync_or_retry(&mut self) -> Option<Duration> {
        // If the node's own object or its ranges are missing for a moment, its routes stay.
        let own = self.nodes.get("", &self.config.node_name)?;
        own.ranges().next()?;
        if let Err(error) = self.sync(&own).await {
            if client::should_log(error.to_string()) {
                tracing::error!(error = with_cause(&error), "pods of other nodes may be unreachable; retrying");
            }
            return Some(self.backoff.next_delay());
        }

        self.backoff.reset();
        if self.transport.previous.is_some() {
            return Some(LOOK_IN_CHANGE);
        }
        let turn = self.machine.tunnel.next_turn().map(|turn| turn.saturating_duration_since(Instant::now()));
        self.transport.is_encrypted().then(|| until_beat(LOOK).min(turn.unwrap_or(LOOK).max(RETRY_MIN)))
    }

    async fn sync(&mut self, own: &Node) -> Result<(), Error> {
        let config = self.config.clone();
        let nodes = self.nodes.list();
        self.advance(own, &nodes);

        let mut pass = SyncPass::new(&config, self.transport, own, &nodes);
        self.machine.sync(&mut pass).await;
        self.report_fault(pass.first_error.as_ref(), nodes.len());
        // During a change, nodes differ for a good reason.
        if self.transport.previous.is_none() {
            self.report_problems(own, std::mem::take(&mut pass.problems));
        }

        let state = self.state(own, &pass).await;
        let announced = tokio::time::timeout(ANNOUNCE_LIMIT, self.announce(own, &pass, &state)).await;
        self.save().await;
        match pass.first_error {
            Some(error) => Err(error),
            None => announced.map_err(|_| Error::NoAnswer)?,
        }
    }

    /// Begins or ends a change.
    fn advance(&mut self, own: &Node, nodes: &[Arc<Node>]) {
        self.goal = own.order().unwrap_or(self.goal);
        let mut next = self.transport.towards(self.goal);
        if next.backend != self.transport.backend {
            tracing::info!(backend = next.backend.as_str(), "changing the backend of the pod network");
            self.change_ends = Instant::now() + CHANGE_LIMIT;
        } else if let Some(previous) = next.previous
            && (Instant::now() >= self.change_ends || !nodes.iter().any(|node| node.may_send_by(previous)))
        {
            tracing::info!(backend = previous.as_str(), "closing the previous backend of the pod network");
            next.previous = None;
        }

        if next != self.transport {
            self.transport = next;
            self.config.transport.send_replace(next);
        }
    }

    /// A single failure is no fault: a link may have gone in the middle of a pass.
    fn report_fault(&mut self, error: Option<&Error>, node_count: usize) {
        let had_failed = std::mem::replace(&mut self.has_failed, error.is_some());
        let fault = match error {
            None => None,
            Some(Error::NoVxlan) if node_count == 1 => None,
            Some(error) if had_failed => Some(with_cause(error)),
            Some(_) => return,
        };
        if *self.config.fault.borrow() != fault {
            self.config.fault.send_replace(fault);
        }
    }

    fn report_problems(&mut self, own: &Node, problems: Vec<String>) {
        let problems: BTreeSet<String> = problems.into_iter().collect();
        let reference = node_conditions::reference(&own.metadata.name);
        for problem in problems.difference(&self.problems) {
            tracing::warn!("{problem}");
            self.config.recorder.event(&reference, EventType::Warning, "PodNetworkUnreachable", problem);
        }
        self.problems = problems;
    }

    async fn state(&self, own: &Node, pass: &SyncPass<'_>) -> NodeState {
        let wireguard = match &pass.tunnel {
            Some(tunnel) => Some(tunnel.identity.clone()),
            None if self.transport.accepts(Backend::WireGuard) => own.state().and_then(|state| state.wireguard),
            None => None,
        };
        let mut obstacles = BTreeMap::new();
        for backend in Backend::ALL.into_iter().filter(|backend| *backend != self.transport.backend) {
            if let Some(reason) = self.obstacle(backend, pass).await {
                obstacles.insert(backend.as_str().to_owned(), reason);
            }
        }

        // A pass that has failed may have left routes behind.
        let is_unfinished = self.transport.previous.is_some() && pass.first_error.is_some();
        let sends_by_previous = pass.sends_by_previous || is_unfinished;
        NodeState { transport: self.transport, sends_by_previous, wireguard, obstacles }
    }

    async fn obstacle(&self, backend: Backend, pass: &SyncPass<'_>) -> Option<String> {
        if self.config.is_backend_fixed && backend != self.config.backend {
            return Some("has flannel-backend in its own settings; remove it there".to_owned());
        }
        if let Err(error) = pass.mtu_with(backend) {
            return Some(format!("has a link that is too small: {error}"));
        }

        if backend == Backend::HostGateway
            && let Some(name) = self.machine.node_behind_router(pass).await
        {
            return Some(format!("shares no link with node {name}"));
        }
        if backend != Backend::WireGuard {
            let peer = pass.tunnel_peers.iter().find(|peer| self.machine.tunnel.is_translated(peer))?;
            return Some(format!("reaches node {} through a NAT, which only WireGuard passes", peer.name));
        }
        tunnel::obstacle(&self.machine.kernel.netlink, self.config.wireguard_port).await
    }

    async fn announce(&self, own: &Node, pass: &SyncPass<'_>, state: &NodeState) -> Result<(), Error> {
        let backend = self.transport.backend;
        let mut all = BTreeMap::new();
        all.insert(STATE, serde_json::to_string(state).unwrap_or_default());
        all.insert(BACKEND_TYPE, backend.as_str().to_owned());
        for (_, address) in &pass.uplinks {
            let mac = pass.ends.iter().filter(|end| end.address == *address).find_map(|end| end.mac);
            // After a failure, the VXLAN device of the last announcement may still work.
            if mac.is_some() || !self.transport.accepts(Backend::Vxlan) {
                all.extend(announcement(backend, *address, mac));
            }
        }

        let news = news(own, all);
        if news.is_empty() {
            return Ok(());
        }
        let patch = json!({ "metadata": { "uid": own.metadata.uid, "annotations": news } });
        let nodes: Api<k8s_openapi::api::core::v1::Node> = Api::all(self.config.client.clone());
        nodes.patch(&own.metadata.name, &PatchParams::default(), &Patch::Merge(&patch)).unread().await?;

        let addresses = Vec::from_iter(pass.uplinks.iter().map(|(_, address)| address));
        tracing::info!(backend = backend.as_str(), ?addresses, "announced this node's end of the pod network");
        Ok(())
    }

    async fn save(&mut self) {
        let endpoints = self.machine.tunnel.learned();
        let now = SavedOverlay { configured: self.config.backend, transport: self.transport, endpoints };
        if self.saved.as_ref() != Some(&now) && now.write(&self.config.agent_dir).await {
            self.saved = Some(now);
        }
    }
}

fn with_cause(error: &Error) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}
