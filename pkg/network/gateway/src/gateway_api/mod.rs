//! The Gateway API: GatewayClasses, Gateways, HTTPRoutes, GRPCRoutes and ReferenceGrants.
//!
//! [`kinds`] follows what is installed, [`plan`] (pure) turns all objects into routes, ports and certificates, and
//! [`statuses`] (pure) into patches, which [`writer`] sends. Every change leads to a new plan; several at a time share
//! one.
//!
//! Gateways with distinct listeners share the nodes' addresses: see [`rivals`]. With a pool, each has its own.

mod addresses;
mod attach;
mod class;
mod conditions;
mod hosts;
mod kinds;
mod listeners;
mod matches;
mod plan;
mod references;
mod rivals;
mod route_types;
mod rules;
mod statuses;
mod types;
mod unread;
pub mod writer;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::time::now_rfc3339;
use client::{Handler, Informer, Informers, Store, WatchScope};
use component_base::task::spawn_in;
use component_helpers::namespaces::Namespace;
use component_helpers::nodes::Node;
use gateway_proxy::types::Service;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use self::addresses::GatewayAddresses;
pub use self::class::remove as remove_class;
pub use self::kinds::GatewayApiSnapshot;
pub use self::listeners::{PortUse, UsedPorts};
pub use self::plan::{GatewayPlan, GatewayPlanInputs};
pub use self::rules::RouteBackends;
use self::statuses::{GatewayNodes, StatusPatch, find_changes};
use crate::changes::{PendingChanges, on_change};
use crate::status::{find_addresses, find_published_addresses};
use crate::writes::insist;
use crate::{Config, own_service};

pub type Patches = Arc<[StatusPatch]>;

/// What only Gateways need.
struct GatewayApiSources {
    namespaces: Store<Namespace>,
    nodes: Store<Node>,
    service: Informer<Service>,
    _handlers: (Handler<Namespace>, Handler<Node>, Handler<Service>),
}

pub struct GatewayApi {
    informers: Informers,
    pending: Arc<PendingChanges>,
    /// The name of the own node.
    node: String,
    has_pool: bool,
    virtual_address: Option<IpAddr>,
    kinds: kinds::GatewayApiKinds,
    sources: Option<GatewayApiSources>,
    /// Has one task, running or finished, while GatewayClasses are defined.
    class_creation: JoinSet<()>,
    patches: watch::Sender<Patches>,
}

impl GatewayApi {
    pub fn new(config: Config, pending: &Arc<PendingChanges>, patches: watch::Sender<Patches>) -> Self {
        let Config { informers, node, has_pool, virtual_address, .. } = config;
        let kinds = kinds::GatewayApiKinds::new(&informers, pending);
        let pending = pending.clone();
        Self {
            informers,
            pending,
            node,
            has_pool,
            virtual_address,
            kinds,
            sources: None,
            class_creation: JoinSet::new(),
            patches,
        }
    }

    /// Waits until all objects are known.
    pub async fn load(&mut self) {
        loop {
            self.kinds.refresh();
            if self.kinds.is_synced() {
                return;
            }
            self.kinds.synced().await;
        }
    }

    pub fn is_loaded(&self) -> bool {
        self.kinds.is_synced()
    }

    /// Waits until more objects are known than at the last refresh.
    pub async fn grown(&self) {
        match self.kinds.is_synced() {
            true => std::future::pending().await,
            false => self.kinds.synced().await,
        }
    }

    /// Creates the GatewayClass once after its kind is defined.
    pub fn create_class(&mut self) {
        if !self.kinds.has_classes() {
            self.class_creation = JoinSet::new();
        } else if self.class_creation.is_empty() {
            let client = self.informers.client().clone();
            spawn_in(
                &mut self.class_creation,
                async move { insist("the GatewayClass", || class::create(&client)).await },
            );
        }
    }

    /// Returns the objects of the API, or `None` if it is not installed.
    pub async fn refresh(&mut self) -> Option<GatewayApiSnapshot> {
        let snapshot = self.kinds.refresh();
        if !snapshot.as_ref().is_some_and(GatewayApiSnapshot::has_own_gateways) {
            self.sources = None;
        } else if self.sources.is_none() {
            let namespaces = self.informers.get::<Namespace>(WatchScope::all());
            let nodes = self.informers.get::<Node>(own_service::gateway_nodes());
            tokio::join!(namespaces.synced(), nodes.synced());
            let service = own_service::informer(&self.informers);
            let handlers = (
                on_change(&namespaces, &self.pending, |changes, change| {
                    let labels = [&change.old, &change.new].map(|side| side.as_ref().map(|n| &n.metadata.labels));
                    changes.relabelled.extend((labels[0] != labels[1]).then(|| change.key.name.to_string()));
                }),
                on_change(&nodes, &self.pending, |changes, change| {
                    let statuses = [&change.old, &change.new].map(|side| side.as_ref().map(|n| &n.status));
                    changes.routes |= statuses[0] != statuses[1];
                }),
                on_change(&service, &self.pending, |changes, _| changes.routes = true),
            );
            self.sources = Some(GatewayApiSources {
                namespaces: namespaces.store(),
                nodes: nodes.store(),
                service,
                _handlers: handlers,
            });
        }
        snapshot
    }

    /// The addresses where Gateways are reached.
    pub fn addresses(&self) -> GatewayAddresses {
        let nodes = self.sources.as_ref().map(|sources| sources.nodes.list()).unwrap_or_default();
        let live = self
            .sources
            .as_ref()
            .map(|sources| find_published_addresses(&sources.service, &nodes, self.virtual_address));
        let live = live.unwrap_or_default();
        let mut all = &find_addresses(&nodes) | &live;
        all.extend(self.virtual_address.map(|address| address.to_string()));
        let direct = nodes.iter().flat_map(|node| node.internal_addresses()).chain(self.virtual_address).collect();
        GatewayAddresses { nodes: all, live, direct, has_pool: self.has_pool }
    }

    pub fn labels(&self, namespace: &str) -> BTreeMap<String, String> {
        let found = self.sources.as_ref().and_then(|sources| sources.namespaces.get("", namespace));
        found.map(|namespace| namespace.metadata.labels.clone()).unwrap_or_default()
    }

    /// Passes on what the statuses should say now.
    pub fn publish(
        &self,
        snapshot: &GatewayApiSnapshot,
        plan: &GatewayPlan<'_>,
        failed_ports: &BTreeMap<u16, io::Error>,
    ) {
        let nodes = self.sources.as_ref().map(|sources| sources.nodes.list()).unwrap_or_default();
        let place = GatewayNodes {
            addresses: &self.addresses(),
            node: &self.node,
            nodes: &nodes.iter().map(|node| node.metadata.name.clone()).collect(),
            failed_ports: &failed_ports.iter().map(|(port, error)| (*port, describe(error))).collect(),
        };
        self.patches.send_replace(find_changes(snapshot, plan, &place, &now_rfc3339()).into());
    }
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => "another program uses it".to_owned(),
        _ => error.to_string(),
    }
}
