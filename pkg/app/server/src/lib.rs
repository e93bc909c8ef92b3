//! `coracle server`: the control plane in one process, with a node beside it.
//!
//! The server side and the loops meet here. It must not print. Start reading at [`run`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod addons;
mod addresses;
mod admit_servers;
pub mod api_only;
mod api_server;
mod authentication;
mod backup_address;
mod backup_audit;
mod backup_disk;
mod backup_home;
mod backup_leader;
mod backups;
mod clients;
mod confinement;
mod conflicting_cluster;
mod context;
mod daemon_sets;
mod dns_admission;
mod dns_service;
mod elected_loops;
mod expired_nodes;
mod first_backups;
mod ingress;
mod join_cluster;
mod join_tokens;
mod keys;
mod kubeconfig;
mod kubelet_checks;
mod kubelet_routes;
pub mod local_access;
mod local_node;
pub mod loops;
mod lossy_links;
mod monitoring;
mod moves;
mod network_admission;
mod open_store;
mod outdated;
pub mod own_cluster;
mod peer_topic;
mod pod_admission;
mod problems;
mod readiness;
mod remove_deleted_servers;
mod rivals;
mod running;
mod security;
mod self_report;
mod settings;
mod silent_nodes;
mod snapshots;
mod store_metrics;
mod store_report;
mod token_signer;
mod virtual_addresses;
mod volume_copies;

use std::sync::Arc;
use std::time::Instant;

use component_base::Shutdown;
use config::ServerOptions;
use futures::future::LocalBoxFuture;
use membership::copied_server::CopyRefusal;
use membership::{reset, warn_if_even};
use tokio::net::TcpListener;

use crate::admit_servers::KeysApi;
use crate::authentication::AuthenticationSetup;
use crate::context::ServerContext;
use crate::lossy_links::LossyLinks;
use crate::problems::ServerProblems;
use crate::running::{RunningServer, ShutdownStages};
use crate::security::SecuritySetup;
use crate::settings::{CheckedServer, SettingsPeers, StartSettings};
pub use crate::settings::{check_ahead, recorded_in};
use crate::snapshots::SnapshotApi;
use crate::virtual_addresses::VirtualAddresses;

pub fn run(options: ServerOptions) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let data_dir = options.common.data_dir.clone();
        let outcome = serve(options).await;
        if let Err(error) = &outcome {
            local_access::note_error(&data_dir, error).await;
        }
        outcome
    })
}

fn serve(options: ServerOptions) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let started = Instant::now();
        host::restart::reap_earlier_children();
        let mut options = options.with_implied();
        let address_flags = agent::addresses::present_flags(&options.node, options.api.advertise_address);
        migrations::upgrade(&options.common.data_dir, &address_flags)?;
        let addresses = VirtualAddresses::default();
        own_cluster::announce(&options, &addresses.heartbeats).await;
        let redirection = own_cluster::follow_rejoin(&mut options)?;
        own_cluster::follow_successor(&mut options).await?;
        own_cluster::find_or_create(&mut options, &addresses.heartbeats).await?;
        let (settings, options) = StartSettings::find(options).await?;

        let stages = ShutdownStages::default();
        let CheckedServer { node, runnable_node, passed } = settings::check_at_start(&options, &settings).await?;
        node.proxies().install();
        if runnable_node.is_some() {
            host::claim::claim_machine(&node.name, &options.common.data_dir)?;
        }
        let OpenedParts { authentication, security, listener, peer_listener } =
            open_parts(&options, &settings, &stages.api).await?;
        let joining = join_cluster::begin(&options, &node.name).await;
        // That step may have found the data outdated.
        outdated::stand_back(&options.common.data_dir, runnable_node.as_ref()).await?;
        let joining = joining?;
        let context = Arc::new(ServerContext::prepare(options, authentication, &node)?);
        if let Some(refusal) = CopyRefusal::find(&context.options.common.data_dir)? {
            drop((listener, peer_listener));
            return rivals::stand_aside(&context, refusal, runnable_node).await;
        }
        if joining.is_some() {
            settings.save_for_join(&context.pki.secret_keys())?;
        }

        let accepts_servers = peer_listener.is_some();
        let storage = open_store::open(&context, peer_listener, joining).await?;
        passed.record();
        if reset::snapshot_settings(&context.options.common.data_dir)?.is_some() {
            settings::pod_network::drop_clear_orders(&context.options.node, &storage).await?;
        }
        if let Some(redirection) = redirection {
            redirection.complete(&context.options.common.data_dir)?;
        }
        succession::restored::forget(&context.options.common.data_dir)?;
        store_metrics::register_all(&storage);
        let members = storage.member_ids().len();
        warn_if_even(storage.voter_ids().len());
        let snapshots = SnapshotApi::new(&context, storage.clone())?;
        let rotations = keys::rotations(&context, storage.clone());
        let links = LossyLinks::default();
        let problems = ServerProblems {
            context: context.clone(),
            storage: storage.clone(),
            rotations: rotations.clone(),
            links: links.clone(),
            auditor: security.auditor.clone(),
        };
        let keys = KeysApi {
            settings: SettingsPeers::new(
                context.clone(),
                storage.clone(),
                settings,
                problems.answerer(rotations.answerer()),
            ),
            problems,
            rotations,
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
        local_access::serve(&context.options.common.data_dir, server.clone(), &stages.api);
        local_access::note_other_servers(&context.options, &storage, &stages.api);
        let admin = clients::admin(&server);
        problems::metrics::start(admin.clone(), &stages.loops);
        let running = RunningServer {
            context: &context,
            server: &server,
            storage: &storage,
            admin,
            keys,
            node: &node,
            addresses,
            links,
            snapshots,
            stages,
        };
        let outcome = running.run(runnable_node, started).await;
        if outcome.is_err() {
            outdated::restart_if_outdated(&context.options.common.data_dir, &storage).await?;
        }
        outcome
    })
}

/// What the server opens before it joins a cluster or opens its store.
struct OpenedParts {
    authentication: AuthenticationSetup,
    security: SecuritySetup,
    listener: TcpListener,
    /// `None` if the port is in use, which a single server can do without.
    peer_listener: Option<TcpListener>,
}

async fn open_parts(
    options: &ServerOptions,
    settings: &StartSettings,
    shutdown: &Shutdown,
) -> anyhow::Result<OpenedParts> {
    if options.is_rehearsal {
        tracing::warn!("this is a rehearsal: it makes no backups, has no virtual IPs, and admits no other server");
    }
    if backup::rehearsal::is_confined(&options.common.data_dir) {
        tracing::warn!("{}", backup::rehearsal::describe_confinement(&options.common.data_dir));
    }
    let authentication = AuthenticationSetup::read(&options.authentication, &context::account_issuers(options))?;
    let authentication = authentication.with_webhook(&options.authentication).await?;
    let security = SecuritySetup::read(options, shutdown).await?;
    let exempt = settings.keeps_wireguard.then_some("--flannel-backend");
    reset::check_leftovers(&options.common.data_dir, &options.shared_settings(), exempt)?;
    let listener = api_server::listen(options).await?;
    let peer_listener = open_store::listen(options).await?;
    Ok(OpenedParts { authentication, security, listener, peer_listener })
}
