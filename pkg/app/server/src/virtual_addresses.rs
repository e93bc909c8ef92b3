//! The addresses that one server has at a time: that of all servers, and those for Services of type LoadBalancer.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use client::{Informer, Informers, WatchScope};
use component_base::Shutdown;
use component_base::task::supervise_to_end;
use config::ServerOptions;
use failover::node_faults::{self, PODS_UNREACHABLE};
use failover::suspicion::is_cut_off;
use families::PerFamily;
use k8s_openapi::api::core::v1::Node;
use netlink::Netlink;
use reachability::LinkAssessment;
use storage::Storage;
use tokio::sync::watch;
use virtual_ip::HolderEligibility;

use crate::clients;
use crate::context::ServerContext;
use crate::lossy_links::LossyLinks;

/// The settings that name the addresses.
pub const KEYS: [&str; 2] = ["vip", "load-balancer-addresses"];
/// Enough for a successor that has just started, and listens first.
const HANDOVER_LIMIT: Duration = Duration::from_secs(3);

/// Checks the flags, and that this machine has an interface for the addresses.
pub async fn check(options: &ServerOptions, node_ips: &PerFamily<IpAddr>) -> anyhow::Result<()> {
    let flags = &options.virtual_addresses;
    if options.disable_apiserver {
        return Ok(());
    }

    flags.check(options, node_ips)?;
    let Some(address) = first_address(options) else { return Ok(()) };
    if !rustix::process::geteuid().is_root() {
        bail!("--vip and --load-balancer-addresses change network interfaces and need root; use sudo");
    }
    let found = virtual_ip::find_link(&Netlink::open()?, address, flags.vip_interface.as_deref()).await;
    let flag = if flags.vip.is_some() { "--vip" } else { "--load-balancer-addresses" };
    found.map(drop).with_context(|| format!("{flag} {address}"))
}

/// Refuses the first and the last address of one of these IPv4 networks.
pub fn check_is_of_host(vip: IpAddr, networks: &[(String, ipnet::IpNet)]) -> anyhow::Result<()> {
    for (_, net) in networks.iter().filter(|(_, net)| vip.is_ipv4() && net.prefix_len() < 31) {
        if [net.network(), net.broadcast()].contains(&vip) {
            bail!("--vip {vip}: no machine of {} can have it", net.trunc());
        }
    }
    Ok(())
}

/// The address by which the servers know each other on the link.
pub fn first_address(options: &ServerOptions) -> Option<IpAddr> {
    let flags = &options.virtual_addresses;
    flags.vip.or(flags.load_balancer_addresses.first().map(|range| *range.start()))
}

/// This server's part in holding the addresses.
#[derive(Default)]
pub struct VirtualAddresses {
    /// Is triggered when the heartbeats begin.
    pub heartbeats: Shutdown,
    fitness: watch::Sender<HolderEligibility>,
    can_hand_over: watch::Sender<bool>,
}

impl VirtualAddresses {
    /// `has_routes` is about the gateway.
    pub fn start(
        &self,
        context: &ServerContext,
        server: &apiserver::Server,
        storage: &Storage,
        has_routes: watch::Receiver<bool>,
        links: &LossyLinks,
        shutdown: &Shutdown,
    ) {
        let options = context.current_options();
        let flags = &options.virtual_addresses;
        self.can_hand_over.send_replace(false);
        self.heartbeats.trigger();
        context.conflicting_cluster.send_replace(None);
        // A server without an API sends no heartbeats.
        if let Some(vip) = flags.vip.filter(|_| options.disable_apiserver) {
            shutdown.spawn(virtual_ip::announce_cluster(vip, flags.vip_interface.clone(), shutdown.clone()));
        }
        if !flags.is_used() || options.disable_apiserver || flags.check(&options, &context.node_ips.borrow()).is_err() {
            return;
        }
        let member = storage.clone();
        let config = virtual_ip::Config {
            cluster: storage.cluster_id().unwrap_or_default(),
            is_outdated: Arc::new(move || member.verdict().is_some()),
            conflicting_cluster: context.conflicting_cluster.clone(),
            fitness: self.fitness.subscribe(),
            can_hand_over: self.can_hand_over.clone(),
            has_others: !storage.is_alone(),
            leads: storage.leadership(),
            server: flags.vip,
            spread_port: flags.vip_spread.then_some(context.options.api.https_listen_port),
            pool: flags.load_balancer_addresses.clone(),
            interface: flags.vip_interface.clone(),
            informers: context.saved_informers("addresses", clients::admin(server), shutdown),
        };
        let node =
            Informers::new(clients::admin(server), shutdown.clone()).get(WatchScope::object("", &context.node_name));
        let following = follow_fitness(self.fitness.clone(), server.clone(), has_routes, links.judgement(), node);
        shutdown.spawn_until_triggered(following);
        let stop = shutdown.clone();
        supervise_to_end("virtual IPs", shutdown, move || virtual_ip::run(config.clone(), stop.clone()));
    }

    /// Lets another server take the addresses before this one stops, so that their clients do not notice it.
    pub async fn hand_over(&self) {
        self.fitness.send_modify(|fitness| fitness.is_leaving = true);
        let mut can_hand_over = self.can_hand_over.subscribe();
        if tokio::time::timeout(HANDOVER_LIMIT, can_hand_over.wait_for(|can| !can)).await.is_err() {
            tracing::warn!("no other server has taken the virtual IPs in time");
        }
    }
}

async fn follow_fitness(
    fitness: watch::Sender<HolderEligibility>,
    server: apiserver::Server,
    mut routes: watch::Receiver<bool>,
    mut links: watch::Receiver<LinkAssessment>,
    own_node: Informer<Node>,
) {
    let mut node_changes = own_node.subscribe();
    let mut has_api = false;
    loop {
        // The routes of a server that is cut off from the pod network lead nowhere.
        let is_connected =
            !own_node.store().list().iter().any(|node| is_cut_off(node) || node_faults::has(node, PODS_UNREACHABLE));
        let has_routes = *routes.borrow_and_update() && is_connected;
        let standing = links.borrow_and_update().standing;
        fitness.send_modify(|fitness| *fitness = HolderEligibility { has_routes, has_api, standing, ..*fitness });
        tokio::select! {
            () = server.becomes_ready(!has_api) => has_api = !has_api,
            Ok(()) = routes.changed() => {}
            Ok(()) = links.changed() => {}
            Some(_) = node_changes.next() => {}
        }
    }
}
