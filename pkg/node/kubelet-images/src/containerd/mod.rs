//! A private containerd. It is configured and started here, or adopted if it is already running, and keeps running when
//! the kubelet stops. So a restart of the kubelet restarts no containers.

mod formats;
mod hosts;
mod log;
mod netns;
pub mod runtimes;
mod settings;
pub mod snapshotter;

use std::fs;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use component_base::backoff::Backoff;
use component_base::durable;
use component_base::lasting::ProblemKind;
use component_base::programs::{self, find};
use component_base::proxy::ProxySettings;
use component_base::{Shutdown, files};
use cri::{RemoteRuntime, RuntimeService as _};
use kubelet_base::warn_once;
use rustix::process::{Pid, PidfdFlags, Signal};
use tokio::io::unix::AsyncFd;

pub use self::formats::ContainerdVersion;
use crate::registries::{RegistriesFile, RegistriesFileError};

/// The startup timeout; most of that time goes into loading images and containers.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const READY_FIRST: Duration = Duration::from_millis(10);
const RESTART_DELAY: Duration = Duration::from_secs(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

const NOT_STARTING: ProblemKind = ProblemKind::repeating(
    "RuntimeNotStarting",
    "Repair what the error names; `coracle check-config` on that machine lists what it lacks. The node keeps trying.",
);

/// The locations and settings of the private containerd.
#[derive(Clone, Debug)]
pub struct ContainerdOptions {
    /// Images, snapshots and metadata: `<data-dir>/agent/containerd`.
    pub root: PathBuf,
    /// Sockets and runtime state: `/run/coracle/containerd`.
    pub state: PathBuf,
    pub cni_bin_dir: PathBuf,
    pub cni_conf_dir: PathBuf,
    /// The `certs.d` directory with registry mirrors and certificates.
    pub registry_config_dir: PathBuf,
    pub registries: RegistriesFile,
    /// The directory with the user's additions to the configuration.
    pub drop_in_dir: Option<PathBuf>,
    /// The runtimes besides runc.
    pub runtimes: Vec<runtimes::RuntimeHandler>,
    pub default_runtime: Option<String>,
    pub snapshotter: Option<String>,
    /// `None` for the built-in one.
    pub pause_image: Option<String>,
    pub selinux: bool,
    pub proxies: ProxySettings,
}

impl ContainerdOptions {
    /// The default layout below a data directory.
    pub fn below(data_dir: &Path) -> Self {
        let agent = data_dir.join("agent");
        Self {
            root: agent.join("containerd"),
            state: PathBuf::from("/run/coracle/containerd"),
            cni_bin_dir: agent.join("cni/bin"),
            cni_conf_dir: agent.join("cni/net.d"),
            registry_config_dir: agent.join("containerd/certs.d"),
            registries: RegistriesFile::default(),
            drop_in_dir: None,
            runtimes: Vec::new(),
            default_runtime: None,
            snapshotter: None,
            pause_image: None,
            selinux: false,
            proxies: ProxySettings::default(),
        }
    }

    /// Checks the settings, and changes nothing.
    pub fn check(&self) -> Result<(), Error> {
        if self.selinux && !Path::new("/sys/fs/selinux/enforce").exists() {
            return Err(Error::NoSelinux);
        }
        // The settings are also checked before runc is installed.
        settings::config_toml(self, Path::new("runc"), &settings::HostFeatures::detect(snapshotter::OVERLAYFS))?;
        hosts::check(&self.registry_config_dir, &self.registries.in_use())
    }

    /// Applies the present `registries.yaml`. After a mistake in it, the earlier settings stay.
    pub(crate) fn refresh_registries(&self) -> Result<(), Error> {
        let mut in_use = self.registries.in_use();
        let present = self.registries.read()?;
        hosts::write(&self.registry_config_dir, &present)?;
        *in_use = present;
        Ok(())
    }

    /// containerd reads the machine's CAs only once. `None` if an earlier Coracle has started it without a record.
    pub(crate) fn has_present_roots(&self) -> Option<bool> {
        Some(fs::read_to_string(self.roots_file()).ok()? == pki::machine_roots_version())
    }

    fn roots_file(&self) -> PathBuf {
        self.state.join("roots-version")
    }

    fn config(&self, default_snapshotter: &'static str) -> Result<String, Error> {
        settings::config_toml(
            self,
            &find("runc").ok_or(Error::MissingRunc)?,
            &settings::HostFeatures {
                version: ContainerdVersion::installed(),
                ..settings::HostFeatures::detect(default_snapshotter)
            },
        )
    }

    /// The configuration with which containerd was started last; empty before the first start.
    fn last_config(&self) -> String {
        let file = self.config_file();
        files::or_problem(&file, fs::read_to_string(&file)).unwrap_or_default()
    }

    /// The snapshotter that has the images of this node, if it is overlayfs or native.
    pub fn snapshotter_in_use(&self) -> Option<&'static str> {
        snapshotter::in_use(&self.root, settings::snapshotter_in(&self.last_config()).as_deref())
    }

    /// The sandbox image of the running containerd, which a drop-in may have set.
    pub(crate) fn sandbox_image(&self) -> Option<String> {
        settings::sandbox_image_in(&self.last_config())
    }

    /// The logins of `registries.yaml` for the hosts that may have an image. They go with each pull, because containerd has
    /// deprecated logins in its configuration.
    pub(crate) fn logins(&self, image: &str) -> Vec<cri::v1::AuthConfig> {
        let hosts = hosts::asked_for(&self.registry_config_dir, apimachinery::image::split_registry(image).0);
        hosts.iter().filter_map(|host| self.registries.in_use().login(host)).collect()
    }

    fn config_file(&self) -> PathBuf {
        self.root.join("config.toml")
    }

    pub fn socket(&self) -> PathBuf {
        self.state.join("containerd.sock")
    }

    pub fn endpoint(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    fn log_file(&self) -> PathBuf {
        self.root.join("containerd.log")
    }

    fn pid_file(&self) -> PathBuf {
        self.state.join("containerd.pid")
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "containerd was not found on PATH: install it (Debian: apt-get install containerd runc), or name a running one with --container-runtime-endpoint"
    )]
    Missing,
    #[error("runc was not found on PATH: install it (Debian: apt-get install runc)")]
    MissingRunc,
    #[error("{}: {why}", file.display())]
    DropIn { file: PathBuf, why: String },
    #[error("--default-runtime {0}: this runtime is not installed, and no file in --containerd-config-dir defines it")]
    UnknownRuntime(String),
    #[error(
        "--snapshotter {0}: containerd has no such snapshotter; declare it in proxy_plugins, in --containerd-config-dir"
    )]
    UnknownSnapshotter(String),
    #[error("--selinux: SELinux is not enabled on this machine")]
    NoSelinux,
    #[error("{} and registries.yaml describe the same registry; keep one of them", .0.display())]
    OwnHostsFile(PathBuf),
    #[error(transparent)]
    Registries(#[from] RegistriesFileError),
    #[error("cannot write the configuration of containerd: {0}")]
    Config(#[from] durable::WriteError),
    #[error("{what}: {source}")]
    Io {
        what: String,
        #[source]
        source: io::Error,
    },
    #[error("containerd did not become ready: {reason}; see {}", log.display())]
    NotReady { reason: String, log: PathBuf },
}

fn io_error(what: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io { what: what.into(), source }
}

/// Whether the private runtime should use the systemd cgroup driver.
pub fn uses_systemd_cgroups() -> bool {
    Path::new("/run/systemd/system").is_dir() && Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

/// Ensures that containerd is running, and restarts it until shutdown.
pub async fn supervise(options: &ContainerdOptions, shutdown: &Shutdown) -> Result<RemoteRuntime, Error> {
    let remote = RemoteRuntime::new(&options.endpoint())
        .map_err(|e| Error::NotReady { reason: e.to_string(), log: options.log_file() })?;
    let mut process = start_or_adopt(options, &remote).await?;
    let (stop, limiting) = (shutdown.clone(), log::limit_regularly(options.log_file()));
    shutdown.spawn(async move {
        stop.race(limiting).await;
    });

    let options = options.clone();
    let stop = shutdown.clone();
    let watched = remote.clone();
    shutdown.spawn(async move {
        while stop.race(process.ended()).await.is_some() {
            tracing::error!("containerd exited; restarting it");
            loop {
                if stop.race(tokio::time::sleep(RESTART_DELAY)).await.is_none() {
                    return;
                }
                let started = start_or_adopt(&options, &watched).await;
                NOT_STARTING.follow("", "it cannot start containerd", &started);
                match started {
                    Ok(started) => {
                        process = started;
                        break;
                    }
                    Err(error) => warn_once!((), error, "cannot start containerd, retrying"),
                }
            }
        }
    });
    Ok(remote)
}

/// Stops a private containerd, but not its containers.
pub async fn stop(options: &ContainerdOptions) -> Result<(), Error> {
    let Some(process) = ContainerdProcess::from_pid_file(options) else {
        return Ok(());
    };
    rustix::process::kill_process(process.pid, Signal::TERM).map_err(|e| io_error("stopping containerd")(e.into()))?;
    if tokio::time::timeout(STOP_TIMEOUT, process.ended()).await.is_err() {
        // Fails only if it has ended after all.
        let _ = rustix::process::kill_process(process.pid, Signal::KILL);
        let _ = tokio::time::timeout(STOP_TIMEOUT, process.ended()).await;
    }
    Ok(())
}

/// Writes the configuration. A containerd that runs with another one is stopped; its containers keep running.
async fn configure(options: &ContainerdOptions) -> Result<(), Error> {
    for directory in [&options.root, &options.state, &options.cni_bin_dir, &options.cni_conf_dir] {
        fs::create_dir_all(directory).map_err(io_error(format!("creating {}", directory.display())))?;
    }
    hosts::write(&options.registry_config_dir, &options.registries.in_use())?;
    let file = options.config_file();
    let last = options.last_config();
    let trial = snapshotter::try_overlay(&options.root);
    let text = options.config(snapshotter::default(options.snapshotter_in_use(), &trial))?;
    if let Some(chosen) = settings::snapshotter_in(&text).filter(|chosen| client::should_log(("snapshotter", chosen))) {
        snapshotter::explain(&chosen, settings::snapshotter_in(&last).as_deref(), &trial);
    }
    // Without a write, containerd also starts on a full disk.
    if last == text {
        return Ok(());
    }
    // The file changes only after the stop, so that it always describes the running containerd.
    let next = file.with_extension("next");
    durable::write_private(&next, text.as_bytes())?;
    if ContainerdProcess::from_pid_file(options).is_some() {
        tracing::info!("the configuration of containerd has changed; restarting it, while containers keep running");
        stop(options).await?;
    }
    durable::rename(&next, &file).map_err(io_error(format!("writing {}", file.display())))
}

async fn start_or_adopt(options: &ContainerdOptions, remote: &RemoteRuntime) -> Result<ContainerdProcess, Error> {
    configure(options).await?;
    if options.has_present_roots() == Some(false) {
        stop(options).await?;
    }
    if let Some(process) = ContainerdProcess::from_pid_file(options) {
        wait_ready(options, remote, &process).await?;
        tracing::info!(pid = process.pid.as_raw_nonzero().get(), "using the containerd that is already running");
        return Ok(process);
    }
    if let Err(error) = netns::prepare() {
        tracing::warn!(%error, "cannot make /run/netns a mount point");
    }
    let process = start(options)?;
    wait_ready(options, remote, &process).await?;
    tracing::info!(pid = process.pid.as_raw_nonzero().get(), socket = %options.socket().display(), "containerd started");
    Ok(process)
}

fn start(options: &ContainerdOptions) -> Result<ContainerdProcess, Error> {
    let program = find("containerd").ok_or(Error::Missing)?;
    let log_path = options.log_file();
    let log = fs::OpenOptions::new().create(true).append(true).open(&log_path);
    let log = log.map_err(io_error(format!("opening {}", log_path.display())))?;
    let errors = log.try_clone().map_err(io_error("opening the log twice"))?;
    fs::write(options.roots_file(), pki::machine_roots_version()).map_err(io_error("recording the machine's CAs"))?;
    let child = Command::new(program)
        .arg("--config")
        .arg(options.config_file())
        .envs(options.proxies.variables())
        .env("PATH", programs::search_path())
        // Otherwise it would report its own readiness as the service's.
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        // A separate process group, so that signals to our group do not reach it.
        .process_group(0)
        .spawn()
        .map_err(io_error("starting containerd"))?;
    fs::write(options.pid_file(), child.id().to_string()).map_err(io_error("writing containerd's pid"))?;
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    let process = pid.and_then(ContainerdProcess::open);
    // Waits for the process here, so that containerd leaves no zombie.
    std::thread::Builder::new()
        .name("containerd-wait".to_owned())
        .spawn(move || {
            let mut child = child;
            let _ = child.wait();
        })
        .map_err(io_error("starting a thread"))?;
    process.ok_or_else(|| Error::NotReady { reason: "it exited immediately".to_owned(), log: log_path })
}

/// Waits until containerd answers over CRI, or exits.
async fn wait_ready(
    options: &ContainerdOptions,
    remote: &RemoteRuntime,
    process: &ContainerdProcess,
) -> Result<(), Error> {
    let log = options.log_file();
    let answers = async {
        let mut backoff = Backoff::new(READY_FIRST, Duration::from_millis(100));
        while remote.version().await.is_err() {
            backoff.wait().await;
        }
    };
    tokio::select! {
        () = answers => Ok(()),
        () = process.ended() => Err(Error::NotReady { reason: format!("it ended: {}", last_line(&log)), log }),
        () = tokio::time::sleep(START_TIMEOUT) => {
            Err(Error::NotReady { reason: format!("no response within {START_TIMEOUT:?}"), log })
        }
    }
}

fn last_line(path: &Path) -> String {
    let text = files::read_text(path).map_or_else(|error| error.to_string(), Option::unwrap_or_default);
    text.lines().last().unwrap_or_default().to_owned()
}

/// A running containerd, started by this process or an earlier one.
struct ContainerdProcess {
    pid: Pid,
    handle: AsyncFd<std::os::fd::OwnedFd>,
}

impl ContainerdProcess {
    // `AsyncFd::new` is deprecated in favour of an `unsafe` constructor. Its condition holds here: an `OwnedFd` stays
    // open as long as its owner.
    #[allow(deprecated)]
    fn open(pid: Pid) -> Option<Self> {
        let handle = rustix::process::pidfd_open(pid, PidfdFlags::empty()).ok()?;
        Some(Self { pid, handle: AsyncFd::new(handle).ok()? })
    }

    /// The process in the pid file, if it is a containerd with our configuration.
    fn from_pid_file(options: &ContainerdOptions) -> Option<Self> {
        let pid: i32 = fs::read_to_string(options.pid_file()).ok()?.trim().parse().ok()?;
        let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let config = options.config_file();
        let ours = command.split(|b| *b == 0).any(|arg| arg == config.as_os_str().as_encoded_bytes());
        Pid::from_raw(pid).filter(|_| ours).and_then(Self::open)
    }

    /// A pidfd becomes readable when its process ends.
    async fn ended(&self) {
        let _ = self.handle.readable().await;
    }
}
