//! This machine's server: its settings, and how it is stopped and started.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use apimachinery::tree::json;
use backup::{mounted, rehearsal};
use component_base::durable;
use config::config_file::drop_in_directory;
use config::effective::EffectiveSettings;
use config::invocation::ServiceInvocation;
use config::{files, unit};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::request::{RecoveryRequest, RunningCluster, until};

const UNIT: &str = "coracle.service";
const DROP_IN: &str = "90-recovered.yaml";
/// For a start or a stop.
const PATIENCE: Duration = Duration::from_secs(180);

/// Whether neither a server nor an agent has used the directory.
pub fn is_blank(data_dir: &Path) -> bool {
    let server = data_dir.join("server");
    let is_absent = |path: &Path| matches!(path.try_exists(), Ok(false));
    (is_absent(&server) || mounted::is_vacant(&server)) && is_absent(&data_dir.join("agent/cluster"))
}

/// Volumes have the same paths in a rehearsal, so another data directory would not keep it from this machine's volumes.
pub fn is_spare(data_dir: &Path) -> anyhow::Result<bool> {
    let mut directories = vec![data_dir.to_owned()];
    for invocation in unit::invocations(&files::local, ServiceInvocation::running)? {
        directories.push(LocalServer::of(invocation)?.setting("data-dir").into());
    }
    Ok(directories.iter().all(|directory| is_blank(directory) || rehearsal::is_marked(directory)))
}

pub struct LocalServer {
    invocation: ServiceInvocation,
    settings: EffectiveSettings,
}

impl LocalServer {
    fn of(invocation: ServiceInvocation) -> anyhow::Result<Self> {
        Ok(Self { settings: EffectiveSettings::of(&invocation, &files::local)?, invocation })
    }

    /// The service or the process that has the data directory, or else a server with this command's places.
    pub fn find(request: &RecoveryRequest) -> anyhow::Result<Self> {
        let services = unit::invocations(&files::local, Vec::new)?.into_iter().filter(|one| one.source == UNIT);
        let services = services.map(Self::of).collect::<Result<Vec<_>, _>>()?;
        let processes = ServiceInvocation::running().into_iter().filter_map(|one| Self::of(one).ok());
        let has_directory = |server: &Self| Path::new(&server.setting("data-dir")) == request.data_dir();
        if let Some(server) = services.into_iter().chain(processes).find(has_directory) {
            ensure!(server.invocation.arguments[0] == "server", "this machine is an agent; run this on a server");
            return Ok(server);
        }

        let places = &request.options.places;
        let paths = [
            ("config", places.config.as_ref()),
            ("data-dir", Some(&places.data_dir)),
            ("snapshot-dir", places.snapshot_dir.as_ref()),
            ("write-kubeconfig", Some(&places.kubeconfig)),
        ];
        let mut arguments = vec!["server".to_owned()];
        arguments.extend(paths.into_iter().filter_map(|(flag, path)| Some(format!("--{flag}={}", path?.display()))));
        arguments.extend(places.node_name.iter().map(|name| format!("--node-name={name}")));

        // The variables of this shell are gone at the next start, so they do not count as settings.
        let invocation = ServiceInvocation::here(arguments)?;
        let mut lasting = invocation.clone();
        lasting.environment.retain(|name, _| !name.starts_with("AWS_"));
        Ok(Self { invocation, ..Self::of(lasting)? })
    }

    pub fn check_settings(&self) -> anyhow::Result<()> {
        ensure!(self.settings.problems.is_empty(), "the server would not start: {}", self.settings.problems.join("; "));
        ensure!(self.setting("disable-apiserver") != "true", "this server has only a store; run this on another one");
        Ok(())
    }

    /// Empty if the key has no value.
    pub fn setting(&self, key: &str) -> String {
        self.settings.values.get(key).map(|value| value.texts.join(",")).unwrap_or_default()
    }

    pub fn drop_in(&self) -> PathBuf {
        drop_in_directory(Path::new(&self.setting("config"))).join(DROP_IN)
    }

    /// Keeps the keys that an earlier recovery has added.
    pub fn add_settings(&self, added: &BTreeMap<String, String>) -> anyhow::Result<()> {
        if added.is_empty() {
            return Ok(());
        }

        let file = self.drop_in();
        let earlier = if file.exists() { fs::read_to_string(&file)? } else { String::new() };
        let is_kept = |line: &&str| line.split_once(':').is_none_or(|(key, _)| !added.contains_key(key));
        let mut lines: Vec<String> = earlier.lines().filter(is_kept).map(str::to_owned).collect();
        for (key, text) in added {
            lines.push(format!("{key}: {}", text.parse().map_or_else(|_| json!(text), Value::Bool)));
        }

        fs::create_dir_all(file.parent().unwrap_or(&file)).with_context(|| file.display().to_string())?;
        Ok(durable::write_private(&file, (lines.join("\n") + "\n").as_bytes())?)
    }

    /// The process of a server that was started by hand.
    fn process(&self) -> Option<Pid> {
        Pid::from_raw(self.invocation.source.strip_prefix("process ")?.parse().ok()?)
    }

    fn process_runs(&self) -> bool {
        ServiceInvocation::running().iter().any(|one| one.source == self.invocation.source)
    }

    pub fn check_can_stop(&self) -> anyhow::Result<()> {
        // The first process of a development node is this program too, and ends with its server.
        let is_init =
            matches!((fs::read_link("/proc/1/exe"), std::env::current_exe()), (Ok(init), Ok(own)) if init == own);
        ensure!(
            self.process().is_none_or(|process| process != Pid::INIT && !is_init),
            "this container would end with its server; stop it, and run this in a new one with the same volumes"
        );
        Ok(())
    }

    pub async fn stop(&self) -> anyhow::Result<()> {
        if self.invocation.source == UNIT {
            return systemctl("stop");
        }
        let (Some(process), true) = (self.process(), self.process_runs()) else { return Ok(()) };

        kill_process(process, Signal::TERM).context("cannot stop the server")?;
        let lock =
            File::open(Path::new(&self.setting("data-dir")).join("server/db/LOCK")).context("the store's lock")?;
        until(PATIENCE, async || {
            ensure!(!self.process_runs() && lock.try_lock().is_ok(), "the server does not stop");
            Ok(())
        })
        .await
    }

    /// Returns when the server is ready. Only on a machine that `was_blank` can it have had no flags that are unknown here.
    pub async fn start(&self, request: &RecoveryRequest, was_blank: bool) -> anyhow::Result<RunningCluster> {
        if let Ok(running) = request.connect().await {
            return Ok(running);
        }

        let log = request.data_dir().join("server.log");
        let mut child = None;
        if self.invocation.source == UNIT {
            println!("Starting {UNIT}.");
            systemctl("restart")?;
        } else if self.process_runs() {
            println!("Waiting for the server.");
        } else if was_blank || self.process().is_some() {
            let id = child.insert(self.spawn(&log).context("cannot start the server")?).id();
            println!("This machine has no {UNIT}. The server runs as process {id}, and logs to {}.", log.display());
        } else {
            println!("This machine has no {UNIT}. Start the server as usual; this command waits for it.");
        }

        until(PATIENCE, async || match child.as_mut().and_then(|child| child.try_wait().ok()?) {
            Some(status) => Ok(Err(anyhow!("the server has ended with {status}; see {}", log.display()))),
            None => request.connect().await.map(Ok),
        })
        .await?
    }

    /// In a process group of its own, the server outlives this command and gets no Ctrl-C.
    fn spawn(&self, log: &Path) -> std::io::Result<Child> {
        let ServiceInvocation { arguments, environment, directory, .. } = &self.invocation;
        let log = File::options().create(true).append(true).mode(0o600).open(log)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(arguments).env_clear().envs(environment).current_dir(directory).process_group(0);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()
    }
}

fn systemctl(verb: &str) -> anyhow::Result<()> {
    let status = Command::new("systemctl").args([verb, UNIT]).stdin(Stdio::null()).status().context("systemctl")?;
    ensure!(status.success(), "`systemctl {verb} {UNIT}` has failed; see `journalctl -u {UNIT}`");
    Ok(())
}
