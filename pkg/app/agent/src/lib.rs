//! `coracle agent`: a node whose servers run elsewhere. It needs the address of a server and a token; the servers tell
//! it the rest. The node's components are also used by a server that runs a node.
//!
//! It must not know the store or the API server. Start reading at [`run`], then [`components`].

pub mod checked_node;
pub mod components;
mod conditions;
mod kubelet;
pub mod labels;
mod network;
pub mod node;
pub mod permits;
mod prepare_host;
mod services;

use std::sync::Arc;

use anyhow::ensure;
use component_base::Shutdown;
use config::{AgentOptions, NetworkOptions};
use futures::future::LocalBoxFuture;
use host::{identity, memory, requirements, service};
use join::node::{AgentConfig, JoinedNode};
use tokio::sync::watch;

use crate::checked_node::CheckedNode;
use crate::components::NodeClients;
use crate::node::{KubeletTls, LocalNode};

pub fn run(options: AgentOptions) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let data_dir = &options.common.data_dir;
        host::k3s_directory::refuse(data_dir)?;
        let mut node = local_node(&options)?;
        let token = options.token.read()?;
        let has_joined = join::node::has_joined(data_dir);
        ensure!(has_joined || token.is_some(), join::Error::TokenNeeded);
        // The flags and the machine are checked before anything is written.
        CheckedNode::check(&node).await?;
        host::claim::claim_machine(&node.name, data_dir)?;
        if !has_joined {
            requirements::check_space_to_join(data_dir)?;
        }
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
        let info = &joined.info;
        node.network.adopt(info);
        node.ips = identity::node_addresses(
            options.node.node_ip,
            node.network.cluster_cidr.families(),
            Some(&options.server),
        )?;
        node.options.flannel_backend = Some(info.flannel_backend.clone());
        node.options.images.embedded_registry |= info.embedded_registry;
        node.disable.extend(info.disabled.iter().cloned());
        // The runtime's network plugins and its exemptions from proxies depend on these settings.
        let checked = CheckedNode::check(&node).await?;

        let shutdown = Shutdown::new();
        let servers = joined.connect(&shutdown)?;
        let (identity, clients) = joined.kubelet_tls(node.ips.iter().copied().collect(), &servers, &shutdown)?;
        let for_peers = joined.peer_tls();
        let (certificate, key) = joined.certificate_files();
        let server = client::balanced::server_address(&options.server)?;
        let for_guard = ::kubelet::permits::GuardAccess { server, authorities: for_peers.0.clone(), certificate, key };
        let tls = KubeletTls { identity, clients, for_peers, for_guard };
        let clients = NodeClients {
            kubelet: servers.client("kubelet"),
            proxy: servers.client("kube-proxy"),
            dns: servers.client("coredns"),
            policies: servers.client("network-policy"),
        };
        let machine_shutdown = checked.machine_shutdown();
        components::start(checked, &node, watch::channel(node.ips).1, clients, tls, &shutdown)?;
        memory::purge_regularly(&shutdown);
        service::notify("READY=1");
        service::wait_for_signal().await?;
        service::notify("STOPPING=1");
        service::stop_pods_if_machine_stops(machine_shutdown).await;
        tracing::info!("stopping; containers keep running");
        service::stop([shutdown]).await;
        Ok(())
    })
}

fn local_node(options: &AgentOptions) -> anyhow::Result<LocalNode> {
    // The servers tell later which network the cluster has.
    let network = NetworkOptions::default();
    Ok(LocalNode {
        name: identity::node_name(options.node.node_name.as_deref())?,
        ips: identity::node_addresses(options.node.node_ip, network.cluster_cidr.families(), None)?,
        data_dir: options.common.data_dir.clone(),
        network,
        options: options.node.clone(),
        bind_address: options.bind_address,
        disable: options.disable.clone(),
        peers: reachability::Peers::default(),
        silent_nodes: reachability::SilentNodes::default(),
    })
}
