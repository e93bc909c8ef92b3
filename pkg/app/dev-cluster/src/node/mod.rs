//! The first process of a node. It prepares the node, and runs `coracle server` or `coracle agent` as a service manager
//! would: the node and its pods outlive that process. It answers the commands until SIGTERM shuts the node down.

mod files;
mod images;
mod network;
mod service;
mod settings;

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use component_base::task::spawn;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Mutex;

use self::images::NodeImages;
use self::network::NodeListeners;
use self::service::NodeService;
use self::settings::{ServiceFacts, ServiceSettings};
use crate::control::{self, NodeRequest, NodeStatus};
use crate::driver::root_fs::{BINARY, SHARED};
use crate::record::{API_PORT, DevCluster, DevNode};

struct RunningNode {
    name: String,
    service: Arc<NodeService>,
    images: NodeImages,
    facts: parking_lot::Mutex<ServiceFacts>,
    /// Locked while the service starts or stops.
    applied: Mutex<(ServiceSettings, NodeListeners)>,
}

pub(crate) async fn run(name: &str) -> anyhow::Result<()> {
    let cluster = DevCluster::read(SHARED.into())?;
    let outcome = serve(&cluster, &cluster.node(name)?).await;
    if let Err(error) = &outcome {
        writeln!(cluster.open_log(name)?, "error: {}", component_base::logging::printable(&format!("{error:#}")))?;
    }
    outcome
}

async fn serve(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    files::prepare_mounts(cluster, node)?;
    network::set_up(cluster, node).await?;
    let mut listeners = NodeListeners::default();
    let (settings, facts) = configure(cluster, node, &mut listeners).await?;
    let running = Arc::new(RunningNode {
        name: node.name.clone(),
        service: NodeService::new(cluster.open_log(&node.name)?)?,
        images: NodeImages::default(),
        facts: facts.clone().into(),
        applied: Mutex::new((settings, listeners)),
    });

    let boot = async {
        let applied = running.applied.lock().await;
        let answering = running.clone();
        spawn(control::serve(control::listen(&cluster.directory, &node.name)?, move |request| {
            answering.clone().answer(request)
        }));
        wait_for_first_server(&cluster.first_server()?, node, &facts).await;
        running.service.start(&applied.0.invocation, &facts.run_dir)?;
        drop(applied);

        if let Err(error) = running.images.catch_up(&facts).await {
            writeln!(cluster.open_log(&node.name)?, "warning: the node lacks the latest images: {error:#}")?;
        }
        std::future::pending::<anyhow::Result<()>>().await
    };
    tokio::select! {
        failed = boot => failed?,
        _ = terminate.recv() => {}
    }

    let _turn = running.applied.lock().await;
    fs::write(host::service::STOPPING_MARKER, "")?;
    running.service.stop().await
}

async fn configure(
    cluster: &DevCluster,
    node: &DevNode,
    listeners: &mut NodeListeners,
) -> anyhow::Result<(ServiceSettings, ServiceFacts)> {
    files::write_all(cluster, node)?;
    listeners.follow(cluster).await?;
    let settings = ServiceSettings::of(cluster, node)?;
    let facts = settings.install(node)?;
    Ok((settings, facts))
}

/// A first join fails if the server does not listen yet. Later starts need no particular server.
async fn wait_for_first_server(first: &DevNode, node: &DevNode, facts: &ServiceFacts) {
    const PAUSE: Duration = Duration::from_millis(20);
    const ATTEMPT_LIMIT: Duration = Duration::from_millis(200);
    let has_run = ["server/db", "agent/kubelet"].iter().any(|part| facts.data_dir.join(part).exists());
    if has_run || first.name == node.name {
        return;
    }
    while !matches!(tokio::time::timeout(ATTEMPT_LIMIT, TcpStream::connect((first.address, API_PORT))).await, Ok(Ok(_)))
    {
        tokio::time::sleep(PAUSE).await;
    }
}

impl RunningNode {
    async fn answer(self: Arc<Self>, request: NodeRequest) -> anyhow::Result<Value> {
        let facts = self.facts.lock().clone();
        Ok(match request {
            NodeRequest::Ping => Value::Null,
            NodeRequest::Kubeconfig => {
                fs::read_to_string(facts.kubeconfig).ok().context("the server has not started")?.into()
            }
            NodeRequest::Import { file } => self.images.import(&facts, file).await?.into(),
            NodeRequest::SyncImages => self.images.catch_up(&facts).await?.into(),
            NodeRequest::Images => serde_json::to_value(images::list(&facts).await?)?,
            NodeRequest::Apply => serde_json::to_value(self.apply().await?)?,
            NodeRequest::Status => json!(NodeStatus {
                is_running: self.applied.try_lock().is_err() || self.service.is_running(),
                can_restart: std::env::current_exe()? == Path::new(BINARY),
                has_kubelet: facts.has_kubelet,
                needs_network_plugin: facts.needs_network_plugin,
            }),
        })
    }

    async fn apply(&self) -> anyhow::Result<Option<Timestamp>> {
        let (applied, listeners) = &mut *self.applied.lock().await;
        let cluster = DevCluster::read(SHARED.into())?;
        let node = cluster.node(&self.name)?;
        let (settings, facts) = configure(&cluster, &node, listeners).await?;
        if settings == *applied && self.service.is_running() {
            return Ok(None);
        }

        self.service.stop().await?;
        let begun = Timestamp::now();
        self.service.start(&settings.invocation, &facts.run_dir)?;
        *applied = settings;
        *self.facts.lock() = facts;
        Ok(Some(begun))
    }
}
