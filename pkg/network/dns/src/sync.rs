//! The loop: keeps the server's sockets and the table up to date, sends the heartbeat, and hands over at the end.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use built_in_pods::{LocalPod, PodNamespace};
use client::{Handler, Informer, Informers, WatchScope};
use component_base::Shutdown;
use component_base::clock::until_beat;
use component_helpers::nodes::Node;
use failover::node_faults::UPSTREAM_DNS_UNAVAILABLE;
use families::HasFamily as _;
use hickory_proto::rr::Name;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::ConfigMap;
use reachability::NodeNetwork;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::clients::ClientFilter;
use crate::cluster::WatchedCluster;
use crate::endpoints::DnsEndpoints;
use crate::forward::Forwarder;
use crate::listener::{Admits, Listener};
use crate::nodes::{self, PORT};
use crate::server::Server;
use crate::table::{self, DnsPods, HEARTBEAT, NftTable, StandIns};
use crate::zone::Zone;
use crate::{Config, Error, address, custom, last_good, stand_in_checks, upstream};

/// How long to wait for more changes after the first, and after a failure.
const COALESCE: Duration = Duration::from_millis(20);
const RETRY: Duration = Duration::from_secs(2);
/// How long the server waits for the names before it listens without them. Clients repeat a lost query, but not a failed one.
const PATIENCE: Duration = Duration::from_secs(3);
/// The shortest and the longest time to answer the queries that arrived before the handover.
const DRAIN_MIN: Duration = Duration::from_millis(100);
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// Without stand-ins, the heartbeat only tests the firewall.
const LONE_HEARTBEAT: Duration = Duration::from_secs(10);
/// A single heartbeat may be refused while a query is just passing the firewall.
const REFUSALS: u32 = 2;

pub async fn run(config: &Config, shutdown: &Shutdown) -> Result<(), Error> {
    let nodes = config.node_informers.get::<Node>(WatchScope::all());
    let domain = Name::from_ascii(format!("{}.", config.domain.trim_end_matches('.')))
        .map_err(|_| Error::Domain(config.domain.clone()))?;
    let forwarder = Forwarder::new(config.resolv_conf.clone(), config.addresses.clone());
    let (silent, silent_changes) = watch::channel(Vec::new());

    let detour = || {
        let mut sound = nodes.store().list();
        sound.retain(|node| !node.has_condition(UPSTREAM_DNS_UNAVAILABLE, "True"));
        reachable_stand_ins(config, &sound).into_iter().map(|(_, address)| SocketAddr::new(address, PORT)).collect()
    };
    let stand_ins = || reachable_stand_ins(config, &nodes.store().list());
    let report = |found: Vec<IpAddr>| {
        let named = stand_ins().into_iter().filter(|(_, address)| found.contains(address));
        let names: Vec<String> = named.map(|(name, address)| format!("{name} ({address})")).collect();
        let text = (!names.is_empty())
            .then(|| format!("this node gets no DNS answer from UDP {PORT} of {}", names.join(", ")));
        config.stand_in_fault.send_if_modified(|known| std::mem::replace(known, text) != *known);
        silent.send_if_modified(|known| std::mem::replace(known, found) != *known);
    };
    let to_try = || stand_ins().into_iter().map(|(_, address)| address).collect();

    tokio::select! {
        outcome = serve(config, &nodes, forwarder.clone(), silent_changes, shutdown) => outcome,
        () = upstream::follow(&forwarder, &config.resolv_conf, detour, &config.upstream_fault) => Ok(()),
        () = stand_in_checks::follow(domain, to_try, report) => Ok(()),
    }
}

/// The names and addresses of the stand-ins among `all`, in the first family, without those that the peer checks miss.
fn reachable_stand_ins(config: &Config, all: &[Arc<Node>]) -> Vec<(String, IpAddr)> {
    let unreachable = config.peers.unreachable();
    let serving = nodes::serving(all, config.network, config.cluster_cidr.primary().family());
    let chosen = nodes::stand_ins(&serving, &config.node_name, &unreachable);
    let reachable =
        serving.into_iter().filter(|(name, address)| chosen.contains(address) && !unreachable.has_node(name));
    reachable.map(|(name, address)| (name.to_owned(), address)).collect()
}

/// `silent` has the stand-ins that give no answer.
async fn serve(
    config: &Config,
    nodes: &Informer<Node>,
    forwarder: Forwarder,
    mut silent: watch::Receiver<Vec<IpAddr>>,
    shutdown: &Shutdown,
) -> Result<(), Error> {
    let cluster = WatchedCluster::new(&config.informers, nodes.store());
    let mut changes = nodes.subscribe();
    let mut unreachable = config.peers.subscribe();
    let mut dns = DnsController::new(config, cluster.clone(), nodes.clone(), forwarder, shutdown)?;
    let mut loopback = address::watch()?;
    let custom = config.informers.get::<ConfigMap>(WatchScope::object(custom::NAMESPACE, custom::NAME));
    let (_handler, customized) = follow_custom(&custom, dns.server.clone());
    let endpoints = Arc::new(Notify::new());
    let _followed = cluster.follow_service_at(&config.addresses, &endpoints);
    let mut pod = dns.pod.clone();
    if shutdown.race(built_in_pods::first_lookup(&pod)).await.is_none() {
        return Ok(());
    }

    let patience = Instant::now() + PATIENCE;
    // Without the names of nodes and the user's own, the server would deny that they exist.
    let other_names = tokio::time::timeout_at(patience, async { tokio::join!(nodes.synced(), customized) });
    let mut names = pin!(async { tokio::join!(cluster.synced(), other_names) });
    let mut due = Some(patience);
    let mut next_beat = Instant::now();
    let mut has_names = false;
    let mut has_nodes = false;
    loop {
        let mut has_news = true;
        tokio::select! {
            () = shutdown.triggered() => break,
            _ = &mut names, if !has_names => (has_names, due) = (true, Some(Instant::now())),
            () = nodes.synced(), if !has_nodes => has_nodes = true,
            Some(change) = changes.next() => has_news = Node::differs(&change),
            Ok(()) = unreachable.changed() => {}
            Ok(()) = silent.changed() => dns.silent.clone_from(&silent.borrow()),
            Ok(()) = pod.changed() => {}
            () = endpoints.notified() => has_news = has_names,
            Some(_) = loopback.next() => {}
            () = dns.watch.removed() => dns.applied.clear(),
            // Until the server knows the names, the stand-ins give better answers.
            () = tokio::time::sleep_until(next_beat), if has_names && has_nodes => {
                has_news = dns.beat().await;
                next_beat = Instant::now() + if dns.has_stand_ins() { HEARTBEAT } else { until_beat(LONE_HEARTBEAT) };
            }
            () = tokio::time::sleep_until(due.unwrap_or(next_beat)), if due.is_some() => {
                let outcome = dns.sync(has_nodes && has_names).await;
                (due, has_news) = (outcome.is_err().then(|| Instant::now() + RETRY), false);
                // The table may have got its first stand-ins.
                next_beat = Instant::now();
                config.report(outcome.as_ref().copied());
            }
        }
        if has_news {
            due.get_or_insert_with(|| Instant::now() + COALESCE);
        }
    }
    dns.hand_over().await
}

/// Gives the server the user's rules until the handler is dropped. The future ends when it has the present ones.
fn follow_custom(
    custom: &Informer<ConfigMap>,
    server: Arc<Server<WatchedCluster>>,
) -> (Handler<ConfigMap>, impl Future<Output = ()>) {
    let applied = Arc::new(Notify::new());
    let notifier = applied.clone();
    let handler = custom.handle(move |change| {
        server.customize(change.new.as_ref().map(|map| last_good::rules(map).0).unwrap_or_default());
        notifier.notify_one();
    });

    (handler, async move {
        custom.synced().await;
        if !custom.store().list().is_empty() {
            applied.notified().await;
        }
    })
}

struct DnsController<'a> {
    config: &'a Config,
    nodes: Informer<Node>,
    server: Arc<Server<WatchedCluster>>,
    clients: Arc<ClientFilter>,
    listeners: BTreeMap<IpAddr, Listener>,
    cluster: WatchedCluster,
    /// With the built-in network, it has no sender and never changes.
    pod: watch::Receiver<LocalPod>,
    pod_listeners: Option<(Arc<PodNamespace>, Vec<Listener>)>,
    watch: nft::RulesetWatch,
    /// The tables in the kernel; empty if they are unknown.
    applied: Vec<NftTable>,
    silent: Vec<IpAddr>,
    /// The socket whose last heartbeats were refused, and their number.
    refused: Option<(SocketAddr, u32)>,
}

impl<'a> DnsController<'a> {
    fn new(
        config: &'a Config,
        cluster: WatchedCluster,
        nodes: Informer<Node>,
        forwarder: Forwarder,
        shutdown: &Shutdown,
    ) -> Result<Self, Error> {
        let zone = Zone::new(&config.domain, &config.addresses).ok_or(Error::Domain(config.domain.clone()))?;
        let unsaved = || Informers::new(config.informers.client().clone(), shutdown.clone());
        let pods = (config.network == NodeNetwork::Nodes).then(unsaved);
        Ok(Self {
            config,
            server: Arc::new(Server::new(zone, cluster.clone(), forwarder).confined_while(config.is_confined.clone())),
            cluster,
            pod: config.pod.clone().unwrap_or_else(|| watch::channel(LocalPod::default()).1),
            pod_listeners: None,
            clients: Arc::new(ClientFilter::new(config.cluster_cidr, &nodes.store(), pods)),
            nodes,
            listeners: BTreeMap::new(),
            watch: nft::RulesetWatch::open(config.addresses.iter().map(|address| table::name(address.family())))?,
            applied: Vec::new(),
            silent: Vec::new(),
            refused: None,
        })
    }

    /// Applies the rules even if the server cannot listen: then the stand-ins answer.
    async fn sync(&mut self, has_lists: bool) -> Result<(), Error> {
        let listening = self.listen().await.and(self.listen_in_pod().await);
        // The rules of an earlier run are better than those from a part of the lists.
        if has_lists || self.watch.is_missing() {
            self.apply().await?;
        }
        listening?;
        self.blocked().map_or(Ok(()), |address| Err(Error::Firewall(address)))
    }

    /// The address at which other nodes reach this one, in the family of the DNS address.
    fn own_address(&self, dns: IpAddr) -> Option<IpAddr> {
        let node = self.nodes.store().get("", &self.config.node_name)?;
        self.config.network.address_of(&node, dns.family())
    }

    async fn listen(&mut self) -> Result<(), Error> {
        let local = &self.config.addresses;
        let for_others: Vec<IpAddr> = local.iter().filter_map(|dns| self.own_address(*dns)).collect();
        self.listeners.retain(|address, _| local.contains(address) || for_others.contains(address));
        for address in local {
            address::ensure(*address).await?;
        }
        for address in local.iter().chain(&for_others) {
            if !self.listeners.contains_key(address) {
                let is_local = local.contains(address);
                let clients = self.clients.clone();
                let admits: Admits = Arc::new(move |client| is_local || clients.include(client));
                let listener = Listener::open(&self.server, SocketAddr::new(*address, PORT), admits)?;
                self.listeners.insert(*address, listener);
            }
        }
        Ok(())
    }

    async fn listen_in_pod(&mut self) -> Result<(), Error> {
        let wanted = self.pod.borrow().namespace.clone();
        self.pod_listeners.take_if(|(open, _)| !wanted.as_ref().is_some_and(|wanted| Arc::ptr_eq(open, wanted)));
        let (Some(pod), None) = (wanted, &self.pod_listeners) else { return Ok(()) };

        let mut listeners = Vec::new();
        for address in pod.addresses() {
            listeners.push(Listener::open_in(&self.server, &pod, *address).await?);
        }
        self.pod_listeners = Some((pod, listeners));
        Ok(())
    }

    fn table(&self, address: IpAddr) -> NftTable {
        let config = self.config;
        let endpoints = DnsEndpoints::at(&self.cluster, address);
        if config.addresses.first() == Some(&address) {
            config.is_replaced.send_replace(endpoints.is_replaced);
        }

        let mut pods = DnsPods::default();
        if let Some((pod, _)) = &self.pod_listeners
            && self.pod.borrow().is_ready
        {
            pods.own = pod.address_like(address);
        }
        if config.pod.is_some() {
            let serving = Vec::from_iter(endpoints.pods.iter().map(|(node, address)| (node.as_str(), *address)));
            let unreachable = config.peers.unreachable();
            pods.others = nodes::stand_ins(&serving, &config.node_name, &unreachable);
            // Without a pod of its own, the node's server is better than a pod that it cannot reach.
            pods.others.retain(|other| serving.iter().any(|(node, pod)| pod == other && !unreachable.has_node(node)));
        }
        NftTable { address, stand_ins: self.stand_ins(address), pods, is_replaced: endpoints.is_replaced }
    }

    async fn apply(&mut self) -> Result<(), Error> {
        let wanted: Vec<NftTable> = self.config.addresses.iter().map(|address| self.table(*address)).collect();
        if wanted == self.applied {
            return Ok(());
        }
        let script = |has_zones| wanted.iter().map(|table| table.to_script(has_zones)).collect::<String>();
        if let Err(error) = nft::apply(&script(true)).await {
            nft::apply(&script(false)).await?;
            if client::should_log("DNS without zones") {
                tracing::warn!(%error, "DNS works without conntrack zones; a restart of Coracle can lose some queries");
            }
        }
        self.applied = wanted;
        Ok(())
    }

    fn stand_ins(&self, dns: IpAddr) -> Option<StandIns> {
        let config = self.config;
        let own = self.own_address(dns)?;
        let all = self.nodes.store().list();
        let serving = nodes::serving(&all, config.network, dns.family());
        let mut others = nodes::stand_ins(&serving, &config.node_name, &config.peers.unreachable());
        others.retain(|address| !self.silent.contains(address));
        let pods = config.cluster_cidr.get(dns.family()).copied();
        let clients = IpNet::aggregate(&serving.iter().map(|(_, address)| IpNet::from(*address)).chain(pods).collect());
        (!others.is_empty()).then_some(StandIns { own, others, clients })
    }

    fn has_stand_ins(&self) -> bool {
        self.applied.iter().any(NftTable::has_stand_ins)
    }

    fn blocked(&self) -> Option<SocketAddr> {
        self.refused.filter(|(_, count)| *count == REFUSALS).map(|(address, _)| address)
    }

    /// Returns whether a firewall has begun or ceased to block the server.
    async fn beat(&mut self) -> bool {
        let before = self.blocked();
        let count = self.refused.take().map_or(1, |(_, count)| REFUSALS.min(count + 1));
        for listener in self.config.addresses.iter().filter_map(|address| self.listeners.get(address)) {
            if !listener.beat().await {
                self.refused = Some((listener.address(), count));
            }
        }
        self.blocked() != before
    }

    async fn hand_over(self) -> Result<(), Error> {
        if self.has_stand_ins() {
            nft::apply(&self.applied.iter().filter_map(NftTable::hand_over).collect::<String>()).await?;
            tokio::time::sleep(DRAIN_MIN).await;
            // Clients may keep a connection open for longer.
            let _ = tokio::time::timeout(DRAIN_MAX, self.server.drained()).await;
        }
        Ok(())
    }
}
