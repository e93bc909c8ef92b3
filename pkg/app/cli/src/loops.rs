//! `coracle scheduler` and `coracle controller-manager`: control loops in a process of their own.

use std::path::Path;

use anyhow::Context as _;
use client::Client;
use client::election::ElectionTimings;
use component_base::Shutdown;
use config::{ControllerOptions, SchedulerOptions};
use futures::future::LocalBoxFuture;
use host::{identity, service};
use server::loops::{ControllerSetup, start_controllers, start_scheduler};

pub fn scheduler(options: SchedulerOptions) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let config = scheduler::Config {
            client: connect(&options.kubeconfig()?, "kube-scheduler").await?,
            identity: identity::lease_identity(),
            timings: ElectionTimings::default(),
            configuration: options.config.unwrap_or_default(),
        };
        run_until_signal(|shutdown| {
            start_scheduler(config, shutdown);
        })
        .await
    })
}

pub fn controllers(options: ControllerOptions) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let kubeconfig = &options.run.kubeconfig;
        let client = connect(kubeconfig, "kube-controller-manager").await?;
        let root_ca_pem = match &options.root_ca_file {
            Some(file) => {
                let bytes = std::fs::read(file).with_context(|| format!("--root-ca-file {}", file.display()))?;
                apimachinery::text::decode(&bytes).into_owned()
            }
            None => client::authority(kubeconfig).context("give --root-ca-file")?,
        };
        let controllers = ControllerSetup {
            client,
            client_for: None,
            cluster_cidr: options.cluster_cidr,
            node_grace: options.monitor.node_monitor_grace_period,
            spare_pods: (!options.disable.iter().any(|part| part == "spare-pods")).then(controller::SparePods::default),
            ended_pods_max: options.monitor.ended_pods_max(),
            root_ca_pem,
            identity: identity::lease_identity(),
            // The flags of the servers are not known here.
            failover: None,
            // Only servers have the keys.
            signers: None,
            token_signer: None,
            local_storage: controller::LocalStorage::Unmanaged,
            volume_copies: None,
            load_balancer: None,
        };
        run_until_signal(|shutdown| {
            start_controllers(controllers, ElectionTimings::default(), shutdown);
        })
        .await
    })
}

async fn connect(kubeconfig: &Path, agent: &str) -> anyhow::Result<Client> {
    let client = client::from_kubeconfig_with_agent(kubeconfig, agent).await.context("--kubeconfig")?;
    let version = client.apiserver_version().await.with_context(|| {
        format!("the API server of --kubeconfig {} does not answer; is it running?", kubeconfig.display())
    })?;
    tracing::info!(server = version.git_version, "connected");
    Ok(client)
}

async fn run_until_signal(start: impl FnOnce(&Shutdown)) -> anyhow::Result<()> {
    let shutdown = Shutdown::new();
    start(&shutdown);
    service::wait_for_signal().await?;
    tracing::info!("stopping");
    service::stop([shutdown]).await;
    Ok(())
}
