//! The loop: a changed Node, or a change of the machine's links, triggers a sync that applies the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{Api, EventType, ObjectChange, ObjectReference, Store, WatchScope};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use ipnet::IpNet;
use kube::api::{Patch, PatchParams};
use netlink::{Event, Watch};
use serde_json::json;
use sorting::CollectTree as _;
use tokio::time::Instant;

use crate::kernel::{KernelRoutes, LocalEndpoint};
use crate::peer::{Node, announcement, news, peers_of};
use crate::{Config, Error, PROTOCOL, metrics};

/// How long to wait for more changes after the first, and the shortest interval between two syncs.
const COALESCE: Duration = Duration::from_millis(20);
const INTERVAL: Duration = Duration::from_millis(250);
/// The first and the longest delay after a failure.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(8);
/// The time for a write of the annotations. Routes must not wait long for a server.
const ANNOUNCE_LIMIT: Duration = Duration::from_secs(5);

pub async fn run(config: Config, shutdown: Shutdown) -> Result<(), Error> {
    let nodes = config.informers.get::<Node>(WatchScope::all());
    let mut changes = nodes.subscribe();
    let mut events = Watch::open(matters)?;
    // Wait for the complete list of Nodes first: the routes of an earlier run are better than half of the new ones.
    if shutdown.race(nodes.synced()).await.is_none() {
        return Ok(());
    }
    let mut overlay = OverlayController::new(config, nodes.store())?;
    let mut due = Some(Instant::now());
    let mut rest_until = Instant::now();
    loop {
        let look = tokio::select! {
            () = shutdown.triggered() => return Ok(()),
            Some(change) = changes.next() => is_news(&change),
            event = events.next() => event.map(|_| true).ok_or(Error::Events)?,
            () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                due = overlay.sync_or_retry().await.map(|wait| Instant::now() + wait);
                rest_until = Instant::now() + INTERVAL;
                false
            }
        };
        if look {
            let soon = (Instant::now() + COALESCE).max(rest_until);
            due = Some(due.map_or(soon, |planned| planned.min(soon)));
        }
    }
}

/// Filters out the links of pods, which come and go.
fn matters(event: &Event) -> bool {
    match event {
        Event::Link { name, .. } => !name.starts_with("veth"),
        Event::RouteGone { protocol } => *protocol == PROTOCOL,
        Event::Address { .. } | Event::Missed => true,
    }
}

fn is_news(change: &ObjectChange<Node>) -> bool {
    match (&change.old, &change.new) {
        (Some(old), Some(new)) => !old.is_like(new),
        _ => true,
    }
}

struct OverlayController {
    config: Config,
    nodes: Store<Node>,
    kernel: KernelRoutes,
    /// The last reported problems of unreachable nodes.
    problems: BTreeSet<String>,
    /// This node's own endpoints, as last logged.
    told: Vec<LocalEndpoint>,
    backoff: Backoff,
}

impl OverlayController {
    fn new(config: Config, nodes: Store<Node>) -> Result<Self, Error> {
        let kernel = KernelRoutes::open(config.backend)?;
        Ok(Self {
            config,
            nodes,
            kernel,
            problems: BTreeSet::new(),
            told: Vec::new(),
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
        })
    }

    /// Syncs once. After a failure it returns the delay before the next attempt.
    async fn sync_or_retry(&mut self) -> Option<Duration> {
        match self.sync().await {
            Ok(()) => {
                self.backoff.reset();
                None
            }
            Err(error) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
                if client::should_log(error.to_string()) {
                    tracing::error!(%error, cause, "pods of other nodes may be unreachable; retrying");
                }
                Some(self.backoff.next_delay())
            }
        }
    }

    async fn sync(&mut self) -> Result<(), Error> {
        // If the node's own object or its ranges are missing for a moment, its routes stay.
        let Some(own) = self.nodes.get("", &self.config.node_name) else { return Ok(()) };
        let ranges: Vec<IpNet> = own.ranges().collect();
        let mut ends = Vec::new();
        let mut problems = Vec::new();
        let mut outcome = Ok(());
        for range in &ranges {
            match self.sync_range(&own, *range, &mut ends, &mut problems).await {
                // The pods still have the other family. A new address triggers the next sync.
                Err(error @ (Error::NoFamily(_) | Error::NoAddress(..))) if ranges.len() > 1 => {
                    problems.push(error.to_string());
                }
                result => outcome = outcome.and(result),
            }
        }
        self.tell(&own, problems);
        tokio::time::timeout(ANNOUNCE_LIMIT, self.announce(&own, ends)).await.map_err(|_| Error::NoAnswer)??;
        outcome
    }

    /// Syncs the routes between pods of one family.
    async fn sync_range(
        &self,
        own: &Node,
        range: IpNet,
        ends: &mut Vec<LocalEndpoint>,
        problems: &mut Vec<String>,
    ) -> Result<(), Error> {
        let Some(end) = self.kernel.ensure_end(&self.config.uplink, range).await? else { return Ok(()) };
        ends.push(end);
        let (peers, of_nodes) = peers_of(&self.nodes.list(), own, end.address, self.config.backend);
        let (wanted, unreachable) = self.kernel.wanted(&end, &peers).await?;
        problems.extend(of_nodes.into_iter().chain(unreachable));
        let steps = self.kernel.present(&end).await?.steps_to(&wanted);
        if !steps.is_empty() {
            metrics::CHANGES.inc();
            tracing::debug!(?steps, "updating the routes to other nodes");
        }
        self.kernel.apply(&end, &steps).await
    }

    /// Logs the problems that are new.
    fn tell(&mut self, own: &Node, problems: Vec<String>) {
        let problems: BTreeSet<String> = problems.into_iter().collect_tree();
        let reference = ObjectReference {
            api_version: Some("v1".into()),
            kind: Some("Node".into()),
            name: Some(own.metadata.name.clone()),
            uid: Some(own.metadata.uid.clone()),
            ..ObjectReference::default()
        };
        for problem in problems.difference(&self.problems) {
            tracing::warn!("{problem}");
            self.config.recorder.event(&reference, EventType::Warning, "PodNetworkUnreachable", problem);
        }
        self.problems = problems;
    }

    async fn announce(&mut self, own: &Arc<Node>, ends: Vec<LocalEndpoint>) -> Result<(), Error> {
        let backend = self.config.backend;
        for end in ends.iter().filter(|end| !self.told.contains(end)) {
            tracing::info!(backend = backend.as_str(), address = %end.address, "pods of other nodes are reachable");
        }
        let all: BTreeMap<_, _> =
            ends.iter().flat_map(|end| announcement(backend, end.address, end.mac)).collect_tree();
        self.told = ends;
        let news = news(own, all);
        if news.is_empty() {
            return Ok(());
        }
        let patch = json!({ "metadata": { "uid": own.metadata.uid, "annotations": news } });
        let nodes: Api<k8s_openapi::api::core::v1::Node> = Api::all(self.config.client.clone());
        nodes.patch(&own.metadata.name, &PatchParams::default(), &Patch::Merge(&patch)).unread().await?;
        Ok(())
    }
}
