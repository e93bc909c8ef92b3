//! `coracle agent`: a node whose servers run elsewhere. It needs the address of a server and a token; the servers tell
//! it the rest. The node's components are also used by a server that runs a node.
//!
//! It must not know the store or the API server. Start reading at [`run`], then [`components`].

pub mod address_conflicts;
pub mod addresses;
mod api_endpoints;
pub mod checked_node;
pub mod cni_directories;
pub mod components;
mod conditions;
pub mod copied_machine;
mod disks;
mod kubelet;
pub mod labels;
pub mod local_api;
mod network;
pub mod node;
pub mod node_settings;
pub mod offline_secrets;
mod own_pods;
pub mod permits;
mod pod_gate;
mod prepare_host;
pub mod reconnect;
mod routed_networks;
mod server_memory;
mod services;
pub mod start_check;
mod tunnel_keeper;
mod unreachable_peers;

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::Context as _;
use component_base::Shutdown;
use component_base::task::supervise;
use config::{AgentOptions, NetworkOptions};
use families::{Family, PerFamily};
use futures::future::LocalBoxFuture;
use host::moves::AddressFollower;
use host::{identity, memory, requirements, service};
use join::node::{AgentConfig, JoinedNode};
use join::redirection::JoinRedirection;
use migrations::InertAddressFlags;
use tokio::sync::watch;

use crate::checked_node::CheckedNode;
use crate::components::NodeClients;
use crate::copied_machine::CopyCheck;
use crate::node::{KubeletTls, KubeletTlsSource, LocalNode};
use crate::start_check::{CheckOccasion, PassedCheck, StartCheck};
use crate::tunnel_keeper::TunnelKeeper;

pub fn run(mut options: AgentOptions) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        host::restart::reap_earlier_children();
        migrations::upgrade(&options.common.data_dir, &addresses::present_flags(&options.node, None))?;
        let redirection = follow_rejoin(&mut options)?;
        // The flags and the machine are checked before anything is written.
        let (node, passed) = check(&options, CheckOccasion::Start).await?;
        let mut node = node.context("the node is not described")?;
        passed.log_warnings();
        let data_dir = &options.common.data_dir;
        let token = options.token.read()?;
        let parsed = token.as_deref().and_then(|token| pki::JoinToken::parse(token).ok());
        let has_server_token = parsed.is_some_and(|token| token.ca_hash.is_some() && token.may_be_for_servers());
        host::claim::claim_machine(&node.name, data_dir)?;
        let copy_keys = offline_secrets::of_agent(&node)?;
        // A locked-out agent finds a new token in its --token-file without a restart.
        let source = options.token.clone();
        let joined = JoinedNode::join(&AgentConfig {
            data_dir,
            server: &options.server,
            read_token: Arc::new(move || source.read().unwrap_or_else(|_| token.clone())),
            node_name: &node.name,
            flannel_backend: options.node.flannel_backend.as_deref(),
        })
        .await?;
        if let (Some(redirection), true) = (redirection, joined.is_accepted()) {
            redirection.complete(data_dir)?;
        }
        if has_server_token {
            tracing::warn!(
                "this agent has joined, and needs no token any more; remove the server token from its settings"
            );
        }
        let info = &joined.info;
        anyhow::ensure!(!info.is_confined, "the cluster is a rehearsal, which takes agents only after it is opened");
        node.network.adopt(info);
        migrations::initialize(data_dir)?;
        passed.record();
        let inert = InertAddressFlags::read(data_dir)?;
        node.ips =
            addresses::of_node(&options.node, &inert, node.network.cluster_cidr.families(), Some(&options.server))?;
        node.options.flannel_backend = Some(info.flannel_backend.clone());
        node.options.images.embedded_registry |= info.embedded_registry;
        node.disable.extend(info.disabled.iter().cloned());
        // The runtime's network plugins and its exemptions from proxies depend on these settings.
        let mut checked = CheckedNode::check(&node, CheckOccasion::Start).await?;
        checked.kubelet.secrets.on_disk = copy_keys;
        serve(&node, checked, joined, client::balanced::server_address(&options.server)?).await
    })
}

/// Checks the next start of an agent with these flags, and changes nothing. Returns the warnings.
pub fn check_ahead(
    mut options: AgentOptions,
    occasion: CheckOccasion,
) -> LocalBoxFuture<'static, anyhow::Result<Vec<String>>> {
    Box::pin(async move {
        follow_rejoin(&mut options)?;
        Ok(check(&options, occasion).await?.1.warnings)
    })
}

/// Gives this start the URL and the token of `coracle machine rejoin`.
fn follow_rejoin(options: &mut AgentOptions) -> Result<Option<JoinRedirection>, join::Error> {
    let redirection = JoinRedirection::find(&options.common.data_dir, Some(&options.server))?;
    if let Some(redirection) = &redirection {
        options.server.clone_from(&redirection.server);
        options.token.prefer(redirection.token.as_deref());
    }
    Ok(redirection)
}

async fn check(options: &AgentOptions, occasion: CheckOccasion) -> anyhow::Result<(Option<LocalNode>, PassedCheck)> {
    let data_dir = &options.common.data_dir;
    let mut check = StartCheck::new(occasion, &options.common);
    let token = check.require(options.token.read());
    check.require_form_of_join(Some(&options.server), token.clone().flatten().as_deref());
    if !join::node::has_joined(data_dir) {
        check.require(requirements::check_space_to_join(data_dir));
        if token == Some(None) && check.needs_token() {
            check.refuse(join::Error::TokenNeeded);
        }
    }

    check.require_of_new("bind-address", [options.bind_address], |address| start_check::can_listen_on(*address));
    check.require_identity(&options.node).await;
    let node = check.require(local_node(options));
    if let Some(node) = &node {
        check.require_node(node).await;
    }
    Ok((node, check.finish()?))
}

/// Runs the node until a signal. `server` is the configured address.
async fn serve(node: &LocalNode, checked: CheckedNode, joined: JoinedNode, server: String) -> anyhow::Result<()> {
    let connections = Shutdown::new();
    let servers = joined.connect(&connections)?;
    reconnect::start_for_agent(&node.data_dir, joined.servers(), &connections);
    let addresses = follow_addresses(node, &connections);
    let own_networks = node.options.routed_networks.clone();
    connections.spawn_until_triggered(routed_networks::follow(
        own_networks,
        joined.routed_networks(),
        node.routed_networks.clone(),
    ));

    let (roots, identity) = joined.peer_tls();
    let connector = tunnel::ServerConnector::new(pki::tls::client_config(roots, Some(&identity))?);
    api_endpoints::start(node, connector.clone(), joined.servers(), server.clone(), &connections);
    local_api::start(node.options.lb_server_port, joined.servers(), &connections);
    let copies = CopyCheck::new(node, joined.is_accepted())?;
    let keeper = TunnelKeeper {
        end: copies.end.clone(),
        connector,
        servers: joined.servers(),
        addresses: addresses.clone(),
        opened: joined.refresh(),
        shutdown: connections.clone(),
    };
    supervise("tunnel", &connections, move || keeper.clone().run());

    let shutdown = Shutdown::new();
    let machine_shutdown = checked.machine_shutdown();
    let kubelet = checked.kubelet.clone();
    if copies.admits().await {
        let (certificate, key) = joined.certificate_files();
        let tls = kubelet_tls(joined, servers.clone(), server);
        let clients = NodeClients {
            kubelet: servers.client("kubelet"),
            proxy: servers.client("kube-proxy"),
            dns: servers.client("coredns"),
            policies: servers.client("network-policy"),
            to_gateways: Some((identity, gateway::NodeCertificateFiles { certificate, key })),
        };
        components::start(checked, node, addresses, clients, tls, &shutdown)?;
    }
    memory::purge_regularly(&connections, || {});
    service::notify("READY=1");

    let as_copy = async {
        let is_saved = copies.refusal().await?;
        service::stop([shutdown.clone()]).await;
        copied_machine::withdraw(&kubelet).await;
        if is_saved {
            copies.release().await?
        } else {
            std::future::pending().await
        }
        host::restart::now()
    };
    tokio::select! {
        signal = service::wait_for_signal() => signal?,
        failure = as_copy => failure?,
    }

    service::notify("STOPPING=1");
    if !shutdown.is_triggered() {
        service::stop_pods_if_machine_stops(machine_shutdown).await;
        tracing::info!("stopping; containers keep running");
    }
    service::stop([shutdown, connections]).await;
    Ok(())
}

fn local_node(options: &AgentOptions) -> anyhow::Result<LocalNode> {
    // The servers tell later which network the cluster has.
    let network = NetworkOptions::default();
    let inert = InertAddressFlags::read(&options.common.data_dir)?;
    Ok(LocalNode {
        name: identity::node_name(options.node.node_name.as_deref())?,
        ips: addresses::of_node(&options.node, &inert, Family::BOTH.into_iter(), None)?,
        data_dir: options.common.data_dir.clone(),
        network,
        options: options.node.clone(),
        bind_address: options.bind_address,
        ports_for_pods: vec![options.node.kubelet_port, proxy::HEALTH_PORT],
        disable: options.disable.clone(),
        is_server: false,
        is_backend_fixed: options.node.flannel_backend.is_some(),
        pod_transport: Default::default(),
        routed_networks: watch::Sender::default(),
        is_confined: watch::Sender::default(),
        holds_pods_back: watch::Sender::default(),
        kubelet_inlet: ::kubelet::KubeletInlet::default(),
        api_endpoints: watch::Sender::default(),
        dns_pod: Default::default(),
        gateway_pod: Default::default(),
        peers: reachability::Peers::default(),
        silent_nodes: reachability::SilentNodes::default(),
    })
}

/// The cluster signs a certificate for each set of the node's addresses. `server` is the address for the guard.
fn kubelet_tls(joined: JoinedNode, servers: client::ServerBalancer, server: String) -> KubeletTlsSource {
    Box::new(move |node, term| {
        let (identity, clients) = joined.kubelet_tls(node.ips.iter().copied().collect(), &servers, term)?;
        let for_peers = joined.peer_tls();
        let (certificate, key) = joined.certificate_files();
        let authorities = for_peers.0.clone();
        let for_guard = ::kubelet::permits::GuardAccess { server: server.clone(), authorities, certificate, key };
        Ok(KubeletTls { identity, clients, for_peers, for_guard })
    })
}

fn follow_addresses(node: &LocalNode, shutdown: &Shutdown) -> watch::Receiver<PerFamily<IpAddr>> {
    let first = node.ips;
    let (sender, receiver) = watch::channel(first);
    if addresses::follows_machine(&node.options, node.bind_address) {
        let ranges = node.network.cluster_cidr;
        let follow =
            move || publish_addresses(AddressFollower::new(first, ranges.families().collect()), sender.clone());
        supervise("node address", shutdown, follow);
    }
    receiver
}

async fn publish_addresses(
    mut follower: AddressFollower,
    addresses: watch::Sender<PerFamily<IpAddr>>,
) -> anyhow::Result<()> {
    loop {
        let current = *addresses.borrow();
        addresses.send_replace(follower.next(current, &|| false).await?);
    }
}
