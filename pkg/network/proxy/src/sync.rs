//! The loop: changes mark Services as dirty; a moment later their rules are recomputed and the difference is applied.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use client::{Index, ObjectChange, ObjectKey, Store, WatchScope};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_base::clock::until_beat;
use component_base::task::spawn_blocking;
use component_helpers::services::{EndpointSlice, Service};
use families::Family;
use nft::{Error, TableObjects};
use reachability::UnreachablePeers;
use tokio::time::Instant;

use crate::Config;
use crate::api_service;
use crate::conntrack;
use crate::health::HealthPorts;
use crate::listeners::HostListeners;
use crate::metrics;
use crate::model::compute_ports;
use crate::node::ThisNode;
use crate::ruleset;
use crate::strangers;
use crate::table::NftTable;
use crate::types::Node;

/// How long to wait for more changes after the first, and the shortest interval between two transactions.
const COALESCE: Duration = Duration::from_millis(20);
const INTERVAL_MIN: Duration = Duration::from_millis(50);
const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The first and the longest delay after a failed transaction.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(8);
/// The interval between two looks at the sysctls and the listening sockets.
const HOST_INTERVAL: Duration = Duration::from_secs(5);
const SESSIONS_END: &str = "clients with session affinity may get another endpoint";

pub async fn run(config: Config, shutdown: Shutdown) -> Result<(), Error> {
    let services = config.informers.get::<Service>(WatchScope::all());
    let slices = config.informers.get::<EndpointSlice>(WatchScope::all());
    let nodes = config.informers.get::<Node>(WatchScope::object("", &config.node_name));
    let mut service_changes = services.subscribe();
    let mut slice_changes = slices.subscribe();
    let mut node_changes = nodes.subscribe();
    let tables = nft::RulesetWatch::open(config.cluster_cidr.families().map(ruleset::table))?;
    // Wait for the complete lists first: the rules of an earlier run are better than half of the new ones.
    if shutdown.race(async { tokio::join!(services.synced(), slices.synced(), nodes.synced()) }).await.is_none() {
        return Ok(());
    }
    // The cluster may have had another family before.
    for family in Family::BOTH.into_iter().filter(|family| config.cluster_cidr.get(*family).is_none()) {
        nft::remove(&ruleset::table(family)).await;
    }
    let by_service = slices.store().index("service", |slice: &EndpointSlice| {
        slice.proxied_service().map(|name| format!("{}/{name}", slice.metadata.namespace).into()).into_iter().collect()
    });
    let node = ThisNode::new(&config.node_name, nodes.store().get("", &config.node_name).as_deref());
    let mut unreachable = config.peers.subscribe();
    let mut api_endpoints = config.api_endpoints.clone();
    let mut routed_networks = config.routed_networks.clone();
    let mut proxy = Proxy::new(config, node, services.store(), by_service);
    proxy.on_peers(&slices.store());
    let mut due = Instant::now();
    let mut next_look = due + until_beat(HOST_INTERVAL);
    loop {
        let change = tokio::select! {
            () = shutdown.triggered() => return Ok(()),
            Some(change) = service_changes.next() => Some(vec![change.key]),
            Some(change) = slice_changes.next() => Some(services_of(&change)),
            Some(change) = node_changes.next() => Some(proxy.on_node(change.new.as_deref())),
            Ok(()) = api_endpoints.changed() => Some(vec![api_service::key()]),
            Ok(()) = routed_networks.changed() => {
                proxy.tables.iter_mut().for_each(NftTable::forget_applied);
                Some(Vec::new())
            }
            Ok(()) = unreachable.changed() => Some(proxy.on_peers(&slices.store())),
            () = tables.removed() => {
                proxy.on_rules_removed();
                Some(Vec::new())
            }
            () = tokio::time::sleep_until(next_look) => {
                next_look = Instant::now() + until_beat(HOST_INTERVAL);
                conntrack::raise_limits(false);
                Some(proxy.read_listeners().await)
            }
            () = tokio::time::sleep_until(due), if proxy.is_dirty() => None,
        };
        match change {
            Some(keys) => {
                if !proxy.is_dirty() {
                    due = due.max(Instant::now() + COALESCE);
                }
                proxy.dirty.extend(keys);
            }
            None => due = Instant::now() + proxy.sync(&shutdown).await,
        }
    }
}

/// The Services affected by a change of a slice: two if its label changed.
fn services_of(change: &ObjectChange<EndpointSlice>) -> Vec<ObjectKey> {
    let slices = change.old.iter().chain(&change.new);
    slices.filter_map(|s| Some(ObjectKey::new(&s.metadata.namespace, s.proxied_service()?))).collect()
}

/// A script that recreates the table also has the chains that depend on the machine.
fn take_script(table: &mut NftTable, present: &TableObjects, config: &Config) -> Option<String> {
    let family = table.family();
    let is_new = !table.is_applied();
    let mut script = table.take_script(present)?;
    if is_new {
        script.extend((family == Family::V4).then(|| nft::loopback::script(&ruleset::table(family), "")));
        script.extend(
            config.pod_bridge.map(|bridge| strangers::script(family, bridge, &config.routed_networks.borrow())),
        );
    }
    Some(script)
}

struct Proxy {
    config: Config,
    node: ThisNode,
    services: Store<Service>,
    slices: Index<EndpointSlice>,
    dirty: HashSet<ObjectKey>,
    /// One for each address family of the cluster.
    tables: Vec<NftTable>,
    /// The Services with an address of a load balancer, whose rules depend on the listening sockets.
    load_balancers: HashSet<ObjectKey>,
    health: HealthPorts,
    /// The ports to serve, each with its Service and the number of endpoints on this node.
    health_ports: BTreeMap<u16, (ObjectKey, usize)>,
    backoff: Backoff,
}

impl Proxy {
    fn new(config: Config, node: ThisNode, services: Store<Service>, slices: Index<EndpointSlice>) -> Self {
        let dirty = services.list().iter().map(|service| ObjectKey::of(service.as_ref())).collect();
        let tables: Vec<NftTable> = config.cluster_cidr.iter().map(|cidr| NftTable::new(*cidr)).collect();
        let health = HealthPorts::new(config.health.subscribe());
        Self {
            config,
            node,
            services,
            slices,
            dirty,
            tables,
            load_balancers: HashSet::new(),
            health,
            health_ports: BTreeMap::new(),
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
        }
    }

    fn is_dirty(&self) -> bool {
        !self.dirty.is_empty() || !self.tables.iter().all(NftTable::is_applied)
    }

    /// Returns the Services that a change of this node affects: all, if its zone or its addresses changed.
    fn on_node(&mut self, node: Option<&Node>) -> Vec<ObjectKey> {
        let node = ThisNode {
            unreachable: self.node.unreachable.clone(),
            listeners: self.node.listeners.clone(),
            ..ThisNode::new(&self.config.node_name, node)
        };
        if node == self.node {
            return Vec::new();
        }
        self.node = node;
        self.services.list().iter().map(|service| ObjectKey::of(service.as_ref())).collect()
    }

    /// Returns the Services with endpoints on machines that are reached better or worse than before.
    fn on_peers(&mut self, slices: &Store<EndpointSlice>) -> Vec<ObjectKey> {
        let before: UnreachablePeers = std::mem::replace(&mut self.node.unreachable, self.config.peers.unreachable());
        let mut affected = Vec::new();
        for slice in slices.list() {
            for endpoint in &slice.endpoints {
                let Some(address) = endpoint.address() else { continue };
                let quality = self.node.unreachable.quality(&endpoint.node_name, address);
                if quality != before.quality(&endpoint.node_name, address) {
                    affected
                        .extend(slice.proxied_service().map(|name| ObjectKey::new(&slice.metadata.namespace, name)));
                }
            }
        }
        affected
    }

    fn on_rules_removed(&mut self) {
        if self.tables.iter().all(NftTable::is_applied) {
            tracing::warn!("another program removed the rules of Services; restoring them");
        }
        self.tables.iter_mut().for_each(NftTable::forget_applied);
    }

    /// Returns the load balancers if the machine's listening sockets changed.
    async fn read_listeners(&mut self) -> Vec<ObjectKey> {
        if self.load_balancers.is_empty() {
            return Vec::new();
        }
        match spawn_blocking(HostListeners::read).await {
            Ok(Ok(listeners)) if listeners != self.node.listeners => {
                self.node.listeners = listeners;
                self.load_balancers.iter().cloned().collect()
            }
            _ => Vec::new(),
        }
    }

    /// Takes the Services to compute. A new load balancer needs the present listeners.
    async fn take_dirty(&mut self) -> HashSet<ObjectKey> {
        let mut dirty = std::mem::take(&mut self.dirty);
        let mut has_new = false;
        for key in &dirty {
            if self.services.get_key(key).is_some_and(|service| !service.status.load_balancer.ingress.is_empty()) {
                has_new |= self.load_balancers.insert(key.clone());
            } else {
                self.load_balancers.remove(key);
            }
        }
        if has_new {
            dirty.extend(self.read_listeners().await);
        }
        dirty
    }

    /// Returns whether the outcome differs from the last one.
    fn report(&self, outcome: Result<(), String>) -> bool {
        self.config.health.send_if_modified(|health| health.replace(outcome) != *health)
    }

    /// Runs one transaction; returns the delay before the next.
    async fn sync(&mut self, shutdown: &Shutdown) -> Duration {
        let started = Instant::now();
        let dirty = self.take_dirty().await;
        let changed = dirty.len();
        dirty.iter().for_each(|key| self.compute(key));
        let keeps_sessions = self.tables.iter().any(NftTable::has_sessions_to_keep);
        let script = self.take_script().await;
        if !script.is_empty() {
            let outcome = match nft::apply(&script).await {
                Err(Error::Refused(cause)) if keeps_sessions => self.start_anew(&cause).await,
                outcome => outcome,
            };
            if let Err(error) = outcome {
                let text = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
                if self.report(Err(error.to_string())) {
                    tracing::error!(%error, cause = text, "cannot update the rules of Services on this node; retrying");
                }
                metrics::FAILURES.inc();
                self.tables.iter_mut().for_each(NftTable::forget_applied);
                return self.backoff.next_delay();
            }
            self.backoff.reset();
            if self.report(Ok(())) {
                // The kernel has these settings only once rules have loaded its connection tracking.
                conntrack::raise_limits(true);
            }
            metrics::SYNC_SECONDS.observe(started.elapsed().as_secs_f64());
            tracing::debug!(changed, bytes = script.len(), elapsed = ?started.elapsed(), "synced rules");
        }
        for table in &mut self.tables {
            table.clear_stale_flows().await;
        }
        self.health.update(&self.health_ports, shutdown);
        // On a busy cluster, rules take at most a third of the time.
        (started.elapsed() * 2).clamp(INTERVAL_MIN, INTERVAL_MAX)
    }

    async fn take_script(&mut self) -> String {
        let mut script = String::new();
        for table in &mut self.tables {
            let mut present = TableObjects::default();
            if table.has_sessions_to_keep() {
                let name = ruleset::table(table.family());
                match spawn_blocking(move || TableObjects::read(&name)).await.map_err(Into::into).flatten() {
                    Ok(objects) => present = objects,
                    Err(error) => tracing::warn!(%error, "cannot list the rules of Services; {SESSIONS_END}"),
                }
            }
            script.extend(take_script(table, &present, &self.config));
        }
        script
    }

    /// Recreates the tables with nothing of what they have, which another program may have changed.
    async fn start_anew(&mut self, cause: &str) -> Result<(), Error> {
        self.tables.iter_mut().for_each(NftTable::forget_applied);
        let nothing = TableObjects::default();
        let script: String =
            self.tables.iter_mut().filter_map(|table| take_script(table, &nothing, &self.config)).collect();

        nft::apply(&script).await?;
        tracing::warn!(cause, "replaced the tables of Services as a whole; {SESSIONS_END}");
        Ok(())
    }

    fn compute(&mut self, key: &ObjectKey) {
        let service = self.services.get_key(key);
        let mut slices: Vec<Arc<EndpointSlice>> = match service {
            Some(_) => self.slices.get(&format!("{}/{}", key.namespace, key.name)),
            None => Vec::new(),
        };
        if *key == api_service::key() {
            api_service::redirect(&mut slices, &self.config.api_endpoints.borrow());
        }
        for table in &mut self.tables {
            let ports = service
                .as_ref()
                .map(|service| compute_ports(table.family(), service, &slices, &self.node, &self.config.own_addresses));
            table.set(key, ports.unwrap_or_default());
        }
        self.compute_health(key, service.as_deref(), &slices);
    }

    fn compute_health(&mut self, key: &ObjectKey, service: Option<&Service>, slices: &[Arc<EndpointSlice>]) {
        self.health_ports.retain(|_, (service, _)| service != key);
        let Some(spec) = service.map(|service| &service.spec) else { return };
        if self.tables.iter().any(|table| table.has_rules(key))
            && spec.health_check_node_port != 0
            && spec.external_traffic_policy == "Local"
        {
            self.health_ports.insert(
                spec.health_check_node_port,
                (key.clone(), crate::endpoints::count_ready_on(&self.node.name, slices)),
            );
        }
    }
}
