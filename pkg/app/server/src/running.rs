//! Starts and stops the parts of a server whose store is open, also for new settings.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::checked_node::CheckedNode;
use agent::components;
use agent::node::LocalNode;
use client::Client;
use cluster_settings::SettingEffect;
use component_base::Shutdown;
use futures::FutureExt as _;
use host::{memory, service};
use membership::wait_until_removed;
use storage::Storage;

use crate::admit_servers::KeysApi;
use crate::context::ServerContext;
use crate::lossy_links::LossyLinks;
use crate::settings::SettingsFollower;
use crate::snapshots::SnapshotApi;
use crate::virtual_addresses::VirtualAddresses;
use crate::{
    addons, backup_leader, backups, clients, confinement, daemon_sets, dns_service, elected_loops, ingress, keys,
    kubelet_checks, kubelet_routes, local_node, monitoring, moves, outdated, readiness, remove_deleted_servers, rivals,
};

/// How long the node waits for a quorum at the start. It is enough to learn that this server was removed.
const QUORUM_PATIENCE: Duration = Duration::from_secs(1);

/// The parts of a server, in the order in which they stop.
#[derive(Default)]
pub struct ShutdownStages {
    gateway: RepeatedStage,
    /// The backups and the elected loops. They still release their Leases through the API server.
    elected: RepeatedStage,
    pub loops: Shutdown,
    pub api: Shutdown,
    /// The last responses of the gateway and the API server come from them.
    addresses: RepeatedStage,
    /// The log archive uploads the last writes.
    archive: RepeatedStage,
}

/// A part that starts again for new settings.
#[derive(Default)]
struct RepeatedStage(RefCell<Shutdown>);

impl RepeatedStage {
    fn current(&self) -> Shutdown {
        self.0.borrow().clone()
    }

    async fn stop(&self) {
        service::stop([self.current()]).await;
        self.0.take();
    }
}

/// A server whose store is open.
pub struct RunningServer<'a> {
    pub context: &'a Arc<ServerContext>,
    pub server: &'a apiserver::Server,
    pub storage: &'a Storage,
    pub admin: Client,
    pub keys: KeysApi,
    pub node: &'a LocalNode,
    pub addresses: VirtualAddresses,
    pub links: LossyLinks,
    pub snapshots: SnapshotApi,
    pub stages: ShutdownStages,
}

impl RunningServer<'_> {
    pub async fn run(self, node: Option<CheckedNode>, started: Instant) -> anyhow::Result<()> {
        let machine = node.as_ref().and_then(CheckedNode::machine_shutdown);
        let mut signal = service::wait_for_signal();
        let restarts = tokio::select! {
            biased;
            signal = &mut signal => signal.map(|()| false),
            refused = rivals::wait_until_refused(self.context, self.storage) => refused.map(|()| true),
            removed = wait_until_removed(self.storage) => Err(removed.into()),
            outcome = self.start(node, started) => outcome.or_else(|error| self.retry_with_newer_settings(error)).map(|()| true),
        };

        if !matches!(restarts, Ok(true)) {
            service::notify("STOPPING=1");
        }
        self.stop(machine).await;
        if restarts? && signal.now_or_never().is_none() { host::restart::now() } else { Ok(()) }
    }

    /// The cluster may have dropped the setting that has made the start fail.
    fn retry_with_newer_settings(&self, error: anyhow::Error) -> anyhow::Result<()> {
        if self.keys.admin.get().is_some() || !matches!(self.keys.settings.save_newer(), Ok(true)) {
            return Err(error);
        }
        tracing::warn!("restarting for new settings of the cluster, after this error: {error:#}");
        Ok(())
    }

    /// Returns when the server has to restart for new settings or a restored cluster, or with the reason to stop.
    async fn start(&self, node: Option<CheckedNode>, started: Instant) -> anyhow::Result<()> {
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

        let mut settings = SettingsFollower::new(self.keys.settings.clone())?;
        match settings.first().await {
            Some(SettingEffect::Restart) => return Ok(()),
            Some(effect) => self.start_again(effect).await?,
            None => self.start_elected()?,
        }
        self.start_loops()?;

        self.keys.settings.set_ready(true);
        self.storage.set_unready(None);
        // From here on, `/readyz` passes.
        self.keys.admin.get_or_init(|| self.admin.clone());
        service::notify("READY=1");
        let data_dir = &self.context.options.common.data_dir;
        tokio::select! {
            outcome = succession::restored::watch(self.storage, registry::SECRET_KEYS, data_dir) => Ok(outcome?),
            outcome = self.follow(settings) => outcome,
        }
    }

    async fn follow(&self, mut settings: SettingsFollower) -> anyhow::Result<()> {
        loop {
            match settings.next().await {
                SettingEffect::Restart => return Ok(()),
                effect => self.start_again(effect).await?,
            }
        }
    }

    async fn start_again(&self, effect: SettingEffect) -> anyhow::Result<()> {
        tracing::info!("applying new settings of the cluster");
        let ips = *self.context.node_ips.borrow();
        self.context.rename_certificates(&LocalNode { ips, ..self.node.clone() })?;

        if effect == SettingEffect::Gateway {
            self.stages.gateway.stop().await;
            self.stages.addresses.stop().await;
            self.start_gateway();
        }

        self.stages.elected.stop().await;
        self.stages.archive.stop().await;
        self.start_elected()
    }

    fn start_gateway(&self) {
        let has_routes = ingress::start(self.context, self.server, self.node, &self.stages.gateway.current());
        let shutdown = self.stages.addresses.current();
        self.addresses.start(self.context, self.server, self.storage, has_routes, &self.links, &shutdown);
    }

    /// Starts what applications need. Without a quorum, it works from the last known state.
    fn start_data_plane(&self, node: Option<CheckedNode>) -> anyhow::Result<()> {
        let shutdown = &self.stages.loops;
        keys::keep_renewed(self.context, shutdown);
        memory::purge_regularly(shutdown, storage::drop_cached_forms);
        if !self.node.is_disabled("peer-checks") {
            self.links.start(self.storage, shutdown);
        }
        self.start_gateway();
        moves::start(self.context, self.node, self.storage, shutdown);
        let Some(mut checked) = node else { return Ok(()) };
        checked.kubelet.secrets.on_disk = agent::offline_secrets::of_server(self.node, self.context.pki.secret_keys());
        kubelet_routes::connect_node(self.server.config(), self.node);
        let own_api =
            client::ServerList::new(&crate::kubeconfig::local_address(&self.context.options).to_string(), None);
        agent::local_api::start(self.node.options.lb_server_port, own_api, &self.stages.api);
        local_node::start_metadata(self.node, self.admin.clone(), shutdown);
        if self.context.options.is_rehearsal {
            confinement::start(self.node, shutdown);
        }
        outdated::hold_pods_back(self.node, self.storage, shutdown);
        let clients = clients::of_node(self.server, &self.node.name);
        let addresses = self.context.node_ips.subscribe();
        components::start(checked, self.node, addresses, clients, local_node::kubelet_tls(self.context), shutdown)
    }

    fn start_loops(&self) -> anyhow::Result<()> {
        let shutdown = &self.stages.loops;
        self.keys.rotations.follow_token(self.admin.clone(), shutdown);
        if self.context.options.encryption.secrets_encryption_key_file.is_some() {
            self.keys.rotations.adopt_key_file(self.admin.clone(), shutdown);
        }
        kubelet_checks::start(self.server, self.storage.clone(), self.admin.clone(), shutdown);
        let data_dir = self.context.options.common.data_dir.clone();
        succession::takeover::start(self.admin.clone(), self.storage.clone(), data_dir, shutdown);
        remove_deleted_servers::start(self.admin.clone(), self.storage.clone(), shutdown);
        monitoring::start_services(&self.context.options, self.storage, &self.admin, shutdown);
        if !self.context.options.disable_apiserver {
            let recorder = client::Recorder::new(self.admin.clone(), "coracle-server", &self.node.name, shutdown);
            crate::network_admission::report_stored_excess(&self.server.config().registry, &recorder);
            addons::start(self.context, &self.admin, shutdown)?;
            let is_dns_ours = dns_service::start(&self.context.options, self.admin.clone(), shutdown);
            daemon_sets::start(self.context, is_dns_ours, &self.admin, shutdown);
        }
        Ok(())
    }

    fn start_elected(&self) -> anyhow::Result<()> {
        let shutdown = &self.stages.elected.current();
        let options = self.context.current_options();
        backups::start(&self.snapshots, &options, self.admin.clone(), shutdown, &self.stages.archive.current())?;
        backup_leader::start(self.context, self.storage.clone(), self.keys.settings.clone(), shutdown)?;
        crate::settings::pod_network::start_orders(&options.node, self.storage.clone(), self.admin.clone(), shutdown);
        if !options.disable_apiserver {
            dns_service::remove_unused(&options, self.admin.clone(), shutdown);
            daemon_sets::remove_unused(&options, &self.admin, shutdown);
            ingress::remove_unused_classes(&options, self.admin.clone(), shutdown);
            ingress::start_acme(self.context, self.server, !self.storage.is_alone(), shutdown)?;
        }
        elected_loops::start(self.context, self.server, self.node, &self.snapshots, &self.links, shutdown)
    }

    async fn stop(self, machine: Option<kubelet::shutdown::ShutdownSettings>) {
        self.keys.settings.set_ready(false);
        self.storage.set_unready(Some("is stopping"));
        self.addresses.hand_over().await;
        service::stop_pods_if_machine_stops(machine).await;
        tracing::info!("stopping; containers keep running");
        let ShutdownStages { gateway, elected, loops, api, archive, addresses } = self.stages;
        service::stop([gateway.current(), elected.current(), loops, api, addresses.current(), archive.current()]).await;
        self.storage.shutdown().await;
    }
}
