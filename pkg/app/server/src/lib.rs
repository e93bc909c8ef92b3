//! `coracle server`: the control plane in one process, with a node beside it.
//!
//! The server side and the loops meet here. It must not print. Start reading at [`run`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod addons;
mod admit_servers;
pub mod api_only;
mod api_server;
mod authentication;
mod backup_audit;
mod backup_home;
mod backups;
mod clients;
mod context;
mod dns_service;
mod elected_loops;
mod ingress;
mod join_cluster;
mod join_tokens;
mod keys;
mod kubeconfig;
mod local_node;
pub mod loops;
mod lossy_links;
mod monitoring;
mod moves;
mod open_store;
pub mod quota_usage;
mod readiness;
mod remove_deleted_servers;
mod security;
mod silent_nodes;
mod snapshots;
mod store_metrics;
mod store_report;
pub mod successor;
mod token_signer;
mod virtual_addresses;
mod volume_copies;

use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::checked_node::CheckedNode;
use agent::components;
use agent::node::LocalNode;
use client::Client;
use component_base::Shutdown;
use config::ServerOptions;
use futures::future::LocalBoxFuture;
use host::{memory, service};
use membership::{reset, wait_until_removed, warn_if_even};
use storage::Storage;
use tokio::net::TcpListener;

use crate::admit_servers::KeysApi;
use crate::authentication::AuthenticationSetup;
use crate::context::ServerContext;
use crate::lossy_links::LossyLinks;
use crate::security::SecuritySetup;
use crate::snapshots::SnapshotApi;
use crate::virtual_addresses::VirtualAddresses;

/// How long the node waits for a quorum at the start. It is enough to learn that this server was removed.
const QUORUM_PATIENCE: Duration = Duration::from_secs(1);

pub fn run(options: ServerOptions) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let started = Instant::now();
        let mut options = options.with_implied();
        let successor = successor::awaited(&options.common.data_dir).await?;
        let stages = ShutdownStages::default();
        let PreflightResults { authentication, security, offsite, node, runnable_node, listener, peer_listener } =
            check(&options, &stages.api).await?;
        if let Some(successor) = successor {
            successor.direct(&mut options);
        }
        let joining = join_cluster::begin(&options, &node.name).await?;
        let context = Arc::new(ServerContext::prepare(options, authentication, &node)?);
        let accepts_servers = peer_listener.is_some();
        let storage = open_store::open(&context, peer_listener, joining).await?;
        successor::forget(&context.options.common.data_dir)?;
        store_metrics::register_all(&storage);
        let members = storage.member_ids().len();
        warn_if_even(storage.voter_ids().len());
        let snapshots = SnapshotApi(snapshots::keeper(&context, storage.clone()), offsite, Default::default());
        let keys = KeysApi {
            rotations: keys::rotations(&context, storage.clone()),
            admin: Arc::default(),
            shutdown: stages.loops.clone(),
        };
        let server = api_server::build(
            &context,
            &security,
            storage.clone(),
            snapshots.clone(),
            keys.clone(),
            accepts_servers,
            members > 1,
            &stages.api,
        )?;
        let serving = server.clone();
        stages.api.spawn(async move {
            if let Err(error) = serving.serve(listener).await {
                tracing::error!(%error, "the API server stopped");
            }
        });
        monitoring::serve(&context, &server, &stages.api).await;
        // The kubeconfig must exist when the server reports that it is ready.
        kubeconfig::write(&context.options, &context.pki)?;
        server.follow_quorum();
        let machine_shutdown = runnable_node.as_ref().and_then(CheckedNode::machine_shutdown);
        let admin = clients::admin(&server);
        let addresses = VirtualAddresses::default();
        let running = RunningServer {
            context: &context,
            server: &server,
            storage: &storage,
            admin,
            keys,
            node: &node,
            addresses,
            links: LossyLinks::default(),
            stages,
        };
        let outcome = tokio::select! {
            biased;
            signal = service::wait_for_signal() => signal,
            removed = wait_until_removed(&storage) => Err(removed.into()),
            Err(error) = running.start(runnable_node, snapshots, started) => Err(error),
        };
        running.stop(machine_shutdown).await;
        outcome
    })
}

/// What is known to work before the server joins a cluster or opens its store.
struct PreflightResults {
    authentication: AuthenticationSetup,
    security: SecuritySetup,
    offsite: Option<offsite::OffsiteTarget>,
    node: LocalNode,
    /// `None` with `--disable-agent`.
    runnable_node: Option<CheckedNode>,
    listener: TcpListener,
    /// `None` if the port is in use, which a single server can do without.
    peer_listener: Option<TcpListener>,
}

/// The checks that need no port and change nothing, so they can run beside a server.
pub fn check_values(options: &ServerOptions) -> anyhow::Result<Option<offsite::OffsiteTarget>> {
    options.network.check()?;
    options.store.timing()?;
    volume_copies::check(options)?;
    options.offsite.open()
}

async fn check(options: &ServerOptions, shutdown: &Shutdown) -> anyhow::Result<PreflightResults> {
    let mut offsite = check_values(options)?;
    if options.is_rehearsal {
        tracing::warn!(
            "this is a rehearsal: it makes no backups, has no virtual addresses, and admits no other server"
        );
        offsite = None;
    }
    host::k3s_directory::refuse(&options.common.data_dir)?;
    let authentication = AuthenticationSetup::read(&options.authentication, &context::account_issuers(options))?;
    let authentication = authentication.with_webhook(&options.authentication).await?;
    let security = SecuritySetup::read(options, shutdown).await?;
    options.encryption.secrets_encryption_key_file.as_deref().map(pki::SecretKey::read_file).transpose()?;
    reset::check_leftovers(&options.common.data_dir, &options.shared_settings())?;
    let node = local_node::describe(options)?;
    node.proxies().install();
    virtual_addresses::check(options, &node).await?;
    let runnable_node = match options.disable_agent {
        true => None,
        false => Some(CheckedNode::check(&node).await?),
    };
    if runnable_node.is_some() {
        host::claim::claim_machine(&node.name, &options.common.data_dir)?;
    }
    let listener = api_server::listen(options).await?;
    let peer_listener = open_store::listen(options).await?;
    Ok(PreflightResults { authentication, security, offsite, node, runnable_node, listener, peer_listener })
}

/// The parts of a server, in the order in which they stop.
#[derive(Default)]
struct ShutdownStages {
    gateway: Shutdown,
    /// They still release their Leases through the API server.
    loops: Shutdown,
    api: Shutdown,
    /// The log archive uploads the last writes.
    archive: Shutdown,
    /// The last responses of the gateway and the API server come from them.
    addresses: Shutdown,
}

/// A server whose store is open.
struct RunningServer<'a> {
    context: &'a Arc<ServerContext>,
    server: &'a apiserver::Server,
    storage: &'a Storage,
    admin: Client,
    keys: KeysApi,
    node: &'a LocalNode,
    addresses: VirtualAddresses,
    links: LossyLinks,
    stages: ShutdownStages,
}

impl RunningServer<'_> {
    /// Returns only if the server has to stop.
    async fn start(&self, node: Option<CheckedNode>, snapshots: SnapshotApi, started: Instant) -> anyhow::Result<()> {
        let mut ready =
            Box::pin(readiness::reach(self.context, self.server, self.storage, &self.keys.rotations, started));
        let is_ready = tokio::select! {
            outcome = &mut ready => outcome.map(|()| true)?,
            () = tokio::time::sleep(QUORUM_PATIENCE), if !self.storage.is_alone() => false,
        };
        self.start_data_plane(node)?;
        if !is_ready {
            ready.await?;
        }
        self.start_loops(snapshots)?;
        self.storage.set_unready(None);
        // From here on, `/readyz` passes.
        self.keys.admin.get_or_init(|| self.admin.clone());
        service::notify("READY=1");
        successor::watch(self.storage, &self.context.options.common.data_dir).await
    }

    /// Starts what applications need. Without a quorum, it works from the last known state.
    fn start_data_plane(&self, node: Option<CheckedNode>) -> anyhow::Result<()> {
        let shutdown = &self.stages.loops;
        keys::keep_renewed(self.context, shutdown);
        memory::purge_regularly(shutdown);
        let has_routes = ingress::start(self.context, self.server, self.node, &self.stages.gateway);
        if !self.node.is_disabled("peer-checks") {
            self.links.start(self.storage, shutdown);
        }
        self.addresses.start(self.context, self.server, self.storage, has_routes, &self.links, &self.stages.addresses);
        let Some(checked) = node else { return Ok(()) };
        local_node::start_metadata(self.node, self.admin.clone(), shutdown);
        let clients = clients::of_node(self.server, &self.node.name);
        let addresses = self.context.node_ips.subscribe();
        moves::start(self.context, self.node, self.storage, shutdown);
        components::start(checked, self.node, addresses, clients, local_node::kubelet_tls(self.context), shutdown)
    }

    fn start_loops(&self, snapshots: SnapshotApi) -> anyhow::Result<()> {
        let shutdown = &self.stages.loops;
        self.keys.rotations.follow_token(self.admin.clone(), shutdown);
        remove_deleted_servers::start(self.admin.clone(), self.storage.clone(), shutdown);
        monitoring::start_services(&self.context.options, self.storage, &self.admin, shutdown);
        if !self.context.options.disable_apiserver {
            addons::start(self.context, &self.admin, shutdown);
            dns_service::start(&self.context.options, self.admin.clone(), shutdown);
            ingress::remove_unused_classes(self.context, self.admin.clone(), shutdown);
        }
        backups::start(snapshots, &self.context.options, self.admin.clone(), shutdown, &self.stages.archive);
        elected_loops::start(self.context, self.server, self.node, self.storage, &self.links, shutdown)
    }

    async fn stop(self, machine: Option<kubelet::shutdown::ShutdownSettings>) {
        service::notify("STOPPING=1");
        self.storage.set_unready(Some("is stopping"));
        self.addresses.hand_over().await;
        // A server of an older version takes the addresses only when it leads.
        if self.context.options.virtual_addresses.is_used() {
            self.storage.hand_over().await;
        }
        service::stop_pods_if_machine_stops(machine).await;
        tracing::info!("stopping; containers keep running");
        let ShutdownStages { gateway, loops, api, archive, addresses } = self.stages;
        service::stop([gateway, loops, api, addresses, archive]).await;
        self.storage.shutdown().await;
    }
}
