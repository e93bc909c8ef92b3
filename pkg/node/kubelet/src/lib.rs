//! The node agent: runs the pods that are bound to this node and reports their status to the API server.
//! Follows `k8s.io/kubernetes/pkg/kubelet`.
//!
//! It uses the API server only through [`client`], and keeps working without it. Start reading at [`worker`] (one task
//! per unfinished pod), then the two pure cores: [`actions`] (what to do) and [`status`] (what to report).

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod actions;
mod admission;
mod allocatable;
mod api_pods;
mod bound_pod;
mod bus;
mod cgroups;
pub mod config;
mod confinement;
mod cpu_manager;
mod dns;
mod drain;
mod eviction;
mod finished_pods;
pub mod followed_cluster;
mod gc;
mod hooks;
mod inlet;
mod kubelet;
mod logs;
mod lookup_error;
mod metrics;
mod mirror;
mod node;
mod permit_sync;
pub mod permits;
mod pleg;
mod plugins;
mod pod_files;
pub mod pod_network;
mod pod_resources;
pub mod preconditions;
mod pressure;
mod probes;
mod recent;
mod resize;
mod resolv_conf;
mod runtime;
mod runtime_events;
mod server;
pub mod shutdown;
mod start_check;
mod start_reports;
mod static_pods;
mod stats;
mod status;
mod userns;
mod volume_data;
mod volume_disks;
mod volume_jobs;
mod worker;
mod worker_handle;

use std::sync::{Arc, OnceLock};

use component_base::Shutdown;
use component_base::task::supervise;
use cri::{RemoteRuntime, RuntimeService as _};
use futures::future::BoxFuture;
use kubelet_base::backoff;
use kubelet_base::checkpoint;
use kubelet_base::events;
use kubelet_devices::claims;
use kubelet_devices::devices;
use kubelet_images::images;
use kubelet_images::import;
use kubelet_volumes::volumes;

pub use config::{Config, HttpsServerConfig, RuntimeChoice, Timings};
pub use inlet::KubeletInlet;
pub use kubelet_images::{containerd, pause};
pub use resolv_conf::ResolvConfSource;
pub use runtime::pod_network::BANDWIDTH;
pub use volume_disks::saved_volume_roots;

/// The reason why the kubelet cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Containerd(#[from] containerd::Error),
    #[error("container runtime at {endpoint}: {source}")]
    Runtime {
        endpoint: String,
        #[source]
        source: cri::Error,
    },
    #[error("{what}: {source}")]
    Io {
        what: String,
        #[source]
        source: std::io::Error,
    },
    #[error("importing the pause image: {0}")]
    Pause(#[from] import::Error),
    #[error("stopping the pods: {0}")]
    StopPods(cri::Error),
    #[error("kubelet server: {0}")]
    Server(#[from] server::ListenError),
}

/// Runs until shutdown. The containers keep running afterwards.
pub fn run(config: Config, shutdown: Shutdown) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        // All tasks end with this call, even if it fails, so that a retry never runs beside an earlier attempt.
        let own = shutdown.child();
        let outcome = run_until(config, &own).await;
        own.trigger();
        outcome
    })
}

/// Kills the containers of all pods, and reports nothing to the cluster. The kubelet must not be running.
pub fn stop_all_pods(config: &Config) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        let supervision = Shutdown::new();
        let _supervision = supervision.token().drop_guard();
        let (runtime, _) = connect(config, &supervision).await?;

        let sandboxes = runtime.list_pod_sandboxes(None).await.map_err(Error::StopPods)?;
        let stops = futures::future::join_all(sandboxes.iter().map(|sandbox| runtime.stop_pod_sandbox(&sandbox.id)));
        stops.await.into_iter().collect::<Result<(), _>>().map_err(Error::StopPods)
    })
}

async fn run_until(mut config: Config, shutdown: &Shutdown) -> Result<(), Error> {
    // As in upstream's kubelet. With a stricter mask, users in containers could not read /etc/hosts or their volumes.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    volume_jobs::thaw_leftovers(&config.root_dir);
    let (remote, systemd) = connect(&config, shutdown).await?;
    config.systemd_cgroups = systemd;
    config.containerd = Some(remote.containerd());
    let kubelet = build(config, Arc::new(remote.clone()), Arc::new(remote.clone()), shutdown)?;
    if let Err(error) = kubelet.cgroups.setup().await {
        let version = kubelet.cgroups.version();
        tracing::warn!(%error, ?version, "cannot create cgroups for pods; pod-level limits are not enforced");
    }
    server::start(&kubelet).await?;
    kubelet.images.prepare(&*kubelet.runtime, &kubelet.machine.boot_id).await?;
    if let Some(permits) = &kubelet.permits {
        permits.resume().await;
    }
    start_loops(&kubelet);
    shutdown.triggered().await;
    Ok(())
}

/// Connects to the runtime, starting it if it is a private one. Also returns whether it uses the systemd cgroup driver.
async fn connect(config: &Config, shutdown: &Shutdown) -> Result<(RemoteRuntime, bool), Error> {
    match &config.runtime {
        RuntimeChoice::Private(options) => {
            Ok((containerd::supervise(options, shutdown).await?, containerd::uses_systemd_cgroups()))
        }
        RuntimeChoice::Endpoint(endpoint) => {
            let failed = |source| Error::Runtime { endpoint: endpoint.clone(), source };
            let remote = RemoteRuntime::new(endpoint).map_err(failed)?;
            remote.version().await.map_err(failed)?;
            let setup = remote.setup().await.map_err(failed)?;
            Ok((remote, setup.systemd_cgroups.unwrap_or(false)))
        }
    }
}

fn build(
    mut config: Config,
    runtime: Arc<dyn cri::RuntimeService>,
    images: Arc<dyn cri::ImageService>,
    shutdown: &Shutdown,
) -> Result<Arc<kubelet::Kubelet>, Error> {
    let io = |what: &str| {
        let what = what.to_owned();
        move |source| Error::Io { what, source }
    };
    std::fs::create_dir_all(&config.root_dir).map_err(io(&format!("creating {}", config.root_dir.display())))?;
    // The kernel reports mounts by their real paths.
    config.root_dir = config.root_dir.canonicalize().map_err(io("resolving the kubelet's directory"))?;
    let informers = config.client.clone().map(|client| client::Informers::new(client, shutdown.clone()));
    let recorder =
        config.client.clone().map(|client| client::Recorder::new(client, "kubelet", &config.node_name, shutdown));
    let events = events::KubeletEventRecorder::new(recorder, &config.node_name);
    let machine =
        kubelet_base::machine::MachineInfo::read(&config.root_dir).map_err(io("reading the machine's resources"))?;
    let keys = config.secrets.on_disk.keys.clone();
    let checkpoint = checkpoint::Checkpoint::open(config.root_dir.join(checkpoint::DIRECTORY), keys)
        .map_err(io("creating the checkpoint directory"))?;
    let node_ip = config.node_ips.first().map_or_else(|| "127.0.0.1".to_owned(), ToString::to_string);
    let node_scope = client::WatchScope::object("", &config.node_name);
    let bound = informers.as_ref().map(|i| i.get(kubelet::node_pods(&config.node_name)));
    let server = config.client.clone().zip(bound.as_ref().map(client::Informer::store));
    let directories = volumes::Directories::new(&config.root_dir);
    let csi = kubelet_volumes::drivers::CsiHost {
        node_name: config.node_name.clone(),
        root_dir: config.root_dir.clone(),
        client: config.client.clone(),
        informers: informers.clone(),
        drivers: Arc::default(),
    };
    let volumes = volumes::Plugins::new(directories.clone())
        .with_secrets_in_memory(config.secrets.are_in_memory)
        .with(volumes::CsiPlugin::new(&csi, directories.clone()));
    let sources = image_sources(&config);
    let statuses = status::manager::StatusManager::new(server, shutdown.clone());
    let kubelet = Arc::new(kubelet::Kubelet {
        images: images::ImageManager::new(images, &config.root_dir, sources),
        cpu_manager: cpu_manager::CpuManager::open(
            &config.root_dir,
            config.containers.static_cpus,
            &config.reservations,
        ),
        permits: config.permits.clone().map(permits::PermitManager::new),
        pressure: parking_lot::Mutex::default(),
        services: informers.as_ref().map(|i| i.get(client::WatchScope::all())),
        node: informers.as_ref().map(|i| i.get(node_scope)),
        user_namespaces: userns::UserNamespaces::new(directories),
        answers: recent::RuntimeResponseCache::default(),
        volumes,
        volume_disks: volume_disks::VolumeDisks::open(&config.root_dir),
        cluster: followed_cluster::FollowedCluster::new(config.client.clone().zip(config.ask_cluster)),
        csi,
        devices: Arc::new(devices::DeviceManager::open(&config.root_dir)),
        claims: Arc::new(claims::ClaimManager::open(&config.root_dir, config.client.clone())),
        tokens: volumes::tokens::TokenManager::new(config.client.clone()),
        probes: probes::ProbeManager::new(runtime.clone(), statuses.clone(), events.clone(), node_ip),
        statuses,
        starts: start_reports::StartReports::default(),
        pleg: Arc::new(pleg::Pleg::default()),
        crash_backoff: backoff::KeyedBackoff::kubernetes(),
        allocations: resize::PodAllocations::default(),
        admissions: tokio::sync::Mutex::default(),
        checkpoint: config.client.is_some().then_some(checkpoint),
        static_pods: tokio::sync::watch::Sender::default(),
        workers: parking_lot::Mutex::default(),
        this: OnceLock::new(),
        shutdown: shutdown.clone(),
        runtime,
        informers,
        bound_by_uid: bound.as_ref().map(bound_pod::by_uid),
        bound,
        events,
        cgroups: cgroups::CgroupManager::detect(config.systemd_cgroups),
        disk_size: machine.ephemeral_storage.into(),
        machine,
        config,
    });
    // Cannot fail: this is the only place that sets it.
    let _ = kubelet.this.set(Arc::downgrade(&kubelet));
    Ok(kubelet)
}

fn image_sources(config: &Config) -> images::ImageSources {
    images::ImageSources {
        providers: config.credential_providers.clone(),
        docker_config_files: config.docker_config_files.clone(),
        peers: config.image_peers.clone(),
        prefers_imported: config.prefers_imported_images,
        containerd: config.containerd.clone(),
        private: match &config.runtime {
            RuntimeChoice::Private(options) => Some((**options).clone()),
            RuntimeChoice::Endpoint(_) => None,
        },
    }
}

/// Starts a loop as a supervised task, which is restarted if it fails.
fn start_loop<F, Fut>(name: &'static str, kubelet: &Arc<kubelet::Kubelet>, run: F)
where
    F: Fn(Arc<kubelet::Kubelet>) -> Fut + Send + 'static,
    Fut: Future<Output = ()> + Send + 'static,
{
    let owned = kubelet.clone();
    supervise(name, &kubelet.shutdown, move || {
        let work = run(owned.clone());
        async move {
            work.await;
            Ok::<(), std::convert::Infallible>(())
        }
    });
}

fn start_loops(kubelet: &Arc<kubelet::Kubelet>) {
    start_loop("kubelet-pleg", kubelet, runtime_events::run);
    start_loop("kubelet-relist", kubelet, runtime_events::relist);
    let images = gc::SharedImageGc::default();
    let collected = images.clone();
    start_loop("kubelet-gc", kubelet, move |kubelet| gc::run(kubelet, collected.clone()));
    start_loop("kubelet-logs", kubelet, |kubelet| {
        logs::rotate::run(kubelet.runtime.clone(), kubelet.config.containers.logs, move || kubelet.pods())
    });
    start_loop("kubelet-allocatable", kubelet, allocatable::run);
    start_loop("kubelet-cpus", kubelet, |kubelet| async move {
        kubelet.cpu_manager.follow(&*kubelet.runtime, || kubelet.unfinished_pods()).await;
    });
    start_loop("kubelet-eviction", kubelet, move |kubelet| eviction::run(kubelet, images.clone()));
    start_loop("kubelet-start-check", kubelet, start_check::run);
    start_loop("kubelet-clock", kubelet, follow_clock);
    start_loop("kubelet-plugins", kubelet, plugins::run);
    start_loop("kubelet-pod-resources", kubelet, pod_resources::run);
    start_loop("kubelet-unstage", kubelet, plugins::retry_unstaging);
    start_loop("kubelet-absent-drivers", kubelet, |kubelet| {
        claims::run(kubelet.claims.clone(), kubelet.config.node_name.clone())
    });
    start_loop("kubelet-devices", kubelet, |kubelet| {
        let devices = kubelet.devices.clone();
        devices::run(devices, Arc::new(move || kubelet.notify_all()))
    });
    if kubelet.config.node_shutdown.is_some() {
        start_loop("kubelet-shutdown", kubelet, drain::run);
        // Returns early on machines without logind.
        let followed = drain::follow_logind(kubelet.clone());
        let stop = kubelet.shutdown.clone();
        kubelet.shutdown.spawn(async move { stop.race(followed).await });
    }
    start_imports(kubelet);
    start_sources(kubelet);
}

/// When the clock is set, all pods get new tokens, and their workers look again at deadlines and certificates.
async fn follow_clock(kubelet: Arc<kubelet::Kubelet>) {
    let mut jumps = component_base::clock::jumps();
    while let Some(Ok(())) = kubelet.shutdown.race(jumps.changed()).await {
        kubelet.tokens.forget_all();
        kubelet.notify_all();
    }
}

/// Imports image archives in the background; pods that need an image wait for it.
fn start_imports(kubelet: &Arc<kubelet::Kubelet>) {
    start_loop("kubelet-images", kubelet, |kubelet| async move {
        kubelet.images.follow_runtime(&kubelet.machine.boot_id).await;
    });
    let Some(directory) = kubelet.config.images_dir.clone() else {
        return;
    };
    start_loop("kubelet-imports", kubelet, move |kubelet| {
        let directory = directory.clone();
        async move { kubelet.images.follow_directory(&directory, &kubelet.config.root_dir).await }
    });
}

fn start_sources(kubelet: &Arc<kubelet::Kubelet>) {
    if let Some(directory) = kubelet.config.static_pods_dir.clone() {
        start_loop("kubelet-static-pods", kubelet, move |kubelet| {
            let directory = directory.clone();
            async move {
                static_pods::run(kubelet.clone(), directory).await;
                kubelet.shutdown.triggered().await;
            }
        });
    }
    let Some(pods) = kubelet.bound.clone() else {
        return;
    };
    start_loop("kubelet-node", kubelet, node::run);
    start_loop("kubelet-volume-data", kubelet, volume_data::announce::run);
    if kubelet.permits.is_some() {
        start_loop("kubelet-permits", kubelet, permit_sync::run);
    }
    let mirrored = pods.clone();
    start_loop("kubelet-mirror-pods", kubelet, move |kubelet| mirror::run(kubelet, mirrored.clone()));
    start_loop("kubelet-checkpoints", kubelet, api_pods::flush_checkpoints);
    let followed = pods.clone();
    start_loop("kubelet-pods", kubelet, move |kubelet| api_pods::run(kubelet, followed.clone()));
    let kubelet = kubelet.clone();
    kubelet.shutdown.clone().spawn(async move {
        // Orphans can be identified only once all pods are known.
        let known = kubelet.shutdown.race(pods.synced()).await;
        if known.is_some() {
            gc::remove_first_orphans(&kubelet).await;
        }
    });
}
