//! `coracle server`: the control plane in one process, with a node beside it.

mod admit_servers;
mod api_server;
mod authentication;
mod clients;
mod context;
mod dns_service;
mod elected_loops;
mod ingress;
mod join_cluster;
mod join_tokens;
mod kubeconfig;
mod local_node;
pub mod loops;
mod open_store;
mod quota_usage;
mod remove_deleted_servers;
mod snapshots;
mod store_metrics;
mod store_report;
mod token_signer;
mod virtual_addresses;

use std::net::SocketAddr;
use std::time::Instant;

use anyhow::anyhow;
use backup::SnapshotKeeper;
use client::Client;
use component_base::Shutdown;
use membership::{explain_removal, reset, wait_until_removed, warn_if_even};
use storage::Storage;
use tokio::net::TcpListener;

use crate::agent::components;
use crate::agent::node::{CheckedNode, LocalNode};
use crate::flags::ServerOptions;
use crate::server::authentication::Authentication;
use crate::server::context::ServerContext;
use crate::system::{memory, service};

pub async fn run(options: ServerOptions) -> anyhow::Result<()> {
    let started = Instant::now();
    let Checked { authentication, node, runnable_node, listener, peer_listener } = check(&options).await?;
    let joining = join_cluster::begin(&options, &node.name).await?;
    let context = ServerContext::prepare(options, authentication, &node)?;
    // The control loops stop first: they still release their Leases through the API server.
    let (shutdown, loops_shutdown) = (Shutdown::new(), Shutdown::new());
    let accepts_servers = peer_listener.is_some();
    let storage = open_store::open(&context, peer_listener, joining).await?;
    store_metrics::register_all(&storage);
    let members = storage.members().await.len();
    warn_if_even(members);
    let snapshots = snapshots::keeper(&context, storage.clone());
    let server =
        api_server::build(&context, storage.clone(), snapshots.clone(), accepts_servers, members > 1, &shutdown)?;
    let serving = server.clone();
    shutdown.spawn(async move {
        if let Err(error) = serving.serve(listener).await {
            tracing::error!(%error, "the API server stopped");
        }
    });
    // The kubeconfig must exist when the server reports that it is ready.
    kubeconfig::write(&context)?;
    server.start().await.map_err(|error| explain_removal(&storage, anyhow!("{error}")))?;
    let admin = clients::admin(&server);
    join_tokens::publish(admin.clone(), &context).await.map_err(|error| explain_removal(&storage, error))?;
    tracing::info!(
        address = %SocketAddr::new(context.options.api.bind_address, context.options.api.https_listen_port),
        kubeconfig = %context.options.api.write_kubeconfig.display(),
        seconds = started.elapsed().as_secs_f32(),
        "the API server is ready"
    );
    storage.set_unready(None);
    reset::forget_snapshot_settings(&context.options.common.data_dir);
    let machine_shutdown = runnable_node.as_ref().and_then(CheckedNode::machine_shutdown);
    let running = Running { context: &context, server: &server, storage: &storage, admin, has_others: members > 1 };
    running.start_loops(snapshots, &loops_shutdown)?;
    memory::keep_small(&loops_shutdown);
    if let Some(checked) = runnable_node {
        running.start_node(checked, &node, &loops_shutdown)?;
    }
    service::notify("READY=1");
    let outcome = tokio::select! {
        signal = service::wait_for_signal() => signal,
        removed = wait_until_removed(&storage) => Err(removed),
    };
    service::notify("STOPPING=1");
    storage.set_unready(Some("is stopping"));
    virtual_addresses::pass_on(&context, &storage).await;
    service::stop_pods_if_machine_stops(machine_shutdown).await;
    tracing::info!("stopping; containers keep running");
    service::stop([loops_shutdown, shutdown]).await;
    storage.shutdown().await;
    outcome
}

/// What is known to work before the server joins a cluster or opens its store.
struct Checked {
    authentication: Authentication,
    node: LocalNode,
    /// `None` with `--disable-agent`.
    runnable_node: Option<CheckedNode>,
    listener: TcpListener,
    /// `None` if the port is in use, which a single server can do without.
    peer_listener: Option<TcpListener>,
}

async fn check(options: &ServerOptions) -> anyhow::Result<Checked> {
    options.network.check().map_err(anyhow::Error::msg)?;
    options.store.timing()?;
    let issuer = context::account_issuer(&options.network.cluster_domain);
    let authentication = Authentication::read(&options.authentication, &issuer)?;
    reset::check_leftovers(&options.common.data_dir, &options.shared_settings())?;
    let node = local_node::describe(options)?;
    virtual_addresses::check(options, &node).await?;
    let runnable_node = match options.disable_agent {
        true => None,
        false => Some(CheckedNode::check(&node).await?),
    };
    let listener = api_server::listen(&options.api).await?;
    let peer_listener = open_store::listen(options).await?;
    Ok(Checked { authentication, node, runnable_node, listener, peer_listener })
}

/// A server whose API is ready.
struct Running<'a> {
    context: &'a ServerContext,
    server: &'a apiserver::Server,
    storage: &'a Storage,
    admin: Client,
    /// Whether the cluster has other servers.
    has_others: bool,
}

impl Running<'_> {
    fn start_loops(&self, snapshots: SnapshotKeeper, shutdown: &Shutdown) -> anyhow::Result<()> {
        self.context.certificates.keep_renewed(shutdown);
        dns_service::start(&self.context.options, self.admin.clone(), shutdown);
        remove_deleted_servers::start(self.admin.clone(), self.storage.clone(), shutdown);
        ingress::start(self.context, self.server, self.admin.clone(), shutdown);
        virtual_addresses::start(self.context, self.storage, self.admin.clone(), shutdown);
        snapshots::start_schedule(snapshots, &self.context.options.snapshots, self.admin.clone(), shutdown);
        elected_loops::start(self.context, self.server, self.has_others, shutdown)
    }

    fn start_node(&self, checked: CheckedNode, node: &LocalNode, shutdown: &Shutdown) -> anyhow::Result<()> {
        local_node::start_role_label(&node.name, self.admin.clone(), shutdown);
        let clients = clients::of_node(self.server, &node.name);
        components::start(checked, node, clients, &local_node::kubelet_tls(self.context), shutdown)
    }
}
