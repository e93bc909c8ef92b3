//! The node beside this server.

use agent::node::{KubeletTls, KubeletTlsSource, LocalNode};
use client::{Api, Client, Informers, WatchScope};
use component_base::Shutdown;
use component_base::task::supervise;
use config::ServerOptions;
use families::HasFamily as _;
use host::identity;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use migrations::InertAddressFlags;

use crate::context::ServerContext;
use crate::{kubeconfig, silent_nodes};

/// Labels a node that also runs the control plane, as k3s does.
pub const CONTROL_PLANE_LABEL: &str = failover::suspicion::SERVER_LABEL;

/// Whether the flags leave the address of a server with a node to its machine.
pub fn may_move(options: &ServerOptions) -> bool {
    !options.disable_agent && agent::addresses::follows_machine(&options.node, options.api.bind_address)
}

/// Whether this server, while it is alone, may change its interface or work without a network.
pub fn may_roam(options: &ServerOptions, inert: &InertAddressFlags) -> bool {
    may_move(options) && options.member.server.is_none() && agent::addresses::interface(&options.node, inert).is_none()
}

pub fn describe(options: &ServerOptions) -> anyhow::Result<LocalNode> {
    let families = options.network.cluster_cidr.families();
    let inert = InertAddressFlags::read(&options.common.data_dir)?;
    let ips = agent::addresses::of_node(&options.node, &inert, families, options.member.server.as_deref())?;
    let is_offline = ips.primary().is_loopback();
    let first = options.network.cluster_cidr.primary().family();
    let node = LocalNode {
        name: identity::node_name(options.node.node_name.as_deref())?,
        ips: if is_offline && may_roam(options, &inert) { host::moves::or_offline(ips, first) } else { ips },
        data_dir: options.common.data_dir.clone(),
        network: options.network.clone(),
        options: options.node.clone(),
        bind_address: options.api.bind_address,
        ports_for_pods: options.tcp_ports().filter(|port| *port != options.member.peer_port).collect(),
        disable: options.disable.clone(),
        is_server: true,
        is_backend_fixed: false,
        pod_transport: Default::default(),
        routed_networks: tokio::sync::watch::Sender::new(ipnet::IpNet::aggregate(&options.node.routed_networks)),
        holds_pods_back: Default::default(),
        is_confined: tokio::sync::watch::Sender::new(backup::rehearsal::is_confined(&options.common.data_dir)),
        kubelet_inlet: kubelet::KubeletInlet::default(),
        api_endpoints: Default::default(),
        dns_pod: Default::default(),
        gateway_pod: Default::default(),
        peers: reachability::Peers::default(),
        silent_nodes: reachability::SilentNodes::default(),
    };

    let is_new_cluster = options.member.server.is_none() && !node.data_dir.join("server/db/FORMAT").exists();
    if is_new_cluster && !options.disable_agent {
        agent::address_conflicts::check_new_cluster(&node)?;
    }
    Ok(node)
}

/// The kubelet's certificate is issued here, without a request to the cluster: this server would sign it anyway.
pub fn kubelet_tls(context: &ServerContext) -> KubeletTlsSource {
    let certificates = &context.certificates;
    let pki = &context.pki;
    let for_peers = (pki.roots(pki::CaRole::Server), certificates.kubelet_client().clone());
    let (certificate, key) = certificates.node_client_files();
    let server = kubeconfig::local_address(&context.options).to_string();
    let for_guard =
        kubelet::permits::GuardAccess { server, authorities: pki.roots(pki::CaRole::Server), certificate, key };
    let tls = KubeletTls {
        identity: certificates.kubelet_serving().clone(),
        clients: pki.client_verifier(),
        for_peers,
        for_guard,
    };
    Box::new(move |_, _| Ok(tls.clone()))
}

/// Keeps the server's role and its report of silent nodes on its Node until shutdown. NodeRestriction forbids nodes to
/// set their role, so the server does it as `client`.
pub fn start_metadata(node: &LocalNode, client: Client, shutdown: &Shutdown) {
    let informers = Informers::new(client.clone(), shutdown.clone());
    let name = node.name.clone();
    supervise("silent nodes", shutdown, {
        let informers = informers.clone();
        let name = name.clone();
        let silent = node.silent_nodes.clone();
        move || silent_nodes::publish(informers.clone(), name.clone(), silent.clone())
    });
    let lacks_gateway = node.is_disabled("ingress");
    supervise("node role", shutdown, move || {
        label_role(client.clone(), informers.clone(), name.clone(), lacks_gateway)
    });
}

async fn label_role(client: Client, informers: Informers, name: String, lacks_gateway: bool) -> anyhow::Result<()> {
    let mut changes = informers.get::<Node>(WatchScope::object("", &name)).subscribe();
    let nodes: Api<Node> = Api::all(client);
    while let Some(change) = changes.next().await {
        let Some(node) = change.new else { continue };
        for (label, is_wanted) in [(gateway::ABSENCE_LABEL, lacks_gateway), (CONTROL_PLANE_LABEL, true)] {
            if node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(label)) != is_wanted {
                let patch = serde_json::json!({"metadata": {"labels": {label: is_wanted.then_some("true")}}});
                nodes.patch(&name, &PatchParams::default(), &Patch::Merge(&patch)).await?;
            }
        }
    }
    Ok(())
}
