//! This machine's server or agent: its settings, and how a command stops and starts it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use admin_api::service::ServiceManager;
use anyhow::{Context as _, anyhow, ensure};
use apimachinery::text;
use component_base::{durable, programs};
use config::config_file::drop_in_directory;
use config::effective::EffectiveSettings;
use config::invocation::ServiceInvocation;
use config::{files, openrc, unit};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

/// For a start or a stop.
const PATIENCE: Duration = Duration::from_secs(180);

pub struct LocalService {
    pub invocation: ServiceInvocation,
    pub settings: EffectiveSettings,
}

impl LocalService {
    pub fn of(invocation: ServiceInvocation) -> anyhow::Result<Self> {
        Ok(Self { settings: EffectiveSettings::of(&invocation, &files::local)?, invocation })
    }

    /// The unit or the process of this machine. Without one, the data tells the role.
    pub fn only(data_dir: Option<&Path>) -> anyhow::Result<Self> {
        let invocations = unit::invocations(&files::local, ServiceInvocation::running)?;
        let mut found = invocations.into_iter().map(Self::of).collect::<Result<Vec<_>, _>>()?;
        let directory = data_dir.map_or_else(|| Ok(found[0].data_dir()), std::path::absolute)?;
        ensure!(
            data_dir.is_some() || found.iter().all(|one| one.data_dir() == directory),
            "this machine runs several servers or agents, with different data directories"
        );

        let is_agent = join::node::has_joined(&directory) && !directory.join("server/db").exists();
        let role = if is_agent { "agent" } else { "server" };
        found.retain(|one| one.can_start() && one.data_dir() == directory);
        // The Debian package has a unit for each role.
        match found.into_iter().max_by_key(|one| one.role() == role) {
            Some(service) => Ok(service),
            None => {
                Self::of(ServiceInvocation::here(vec![role.to_owned(), format!("--data-dir={}", directory.display())])?)
            }
        }
    }

    /// `server` or `agent`.
    pub fn role(&self) -> &str {
        &self.invocation.arguments[0]
    }

    /// Empty if the key has no value.
    pub fn setting(&self, key: &str) -> String {
        self.settings.values.get(key).map(|value| value.texts.join(",")).unwrap_or_default()
    }

    pub fn data_dir(&self) -> PathBuf {
        self.setting("data-dir").into()
    }

    pub fn drop_in_named(&self, name: &str) -> PathBuf {
        drop_in_directory(Path::new(&self.setting("config"))).join(name)
    }

    /// Writes to a file in the drop-in directory, and keeps that file's other keys.
    pub fn add_settings(&self, file: &Path, added: &BTreeMap<String, String>) -> anyhow::Result<()> {
        if added.is_empty() {
            return Ok(());
        }

        let mut added = added.clone();
        let config = PathBuf::from(self.setting("config"));
        config::recovery_file::keep_files(&mut added, config.parent().unwrap_or(&config))?;

        let earlier = component_base::files::read(file)?.unwrap_or_default();
        let earlier = text::read(&earlier).with_context(|| file.display().to_string())?;
        let is_kept = |line: &&str| line.split_once(':').is_none_or(|(key, _)| !added.contains_key(key));
        let mut lines: Vec<String> = earlier.lines().filter(is_kept).map(str::to_owned).collect();
        for (key, text) in added {
            lines.push(format!("{key}: {}", text.parse().map_or_else(|_| json!(text), Value::Bool)));
        }

        fs::create_dir_all(file.parent().unwrap_or(file)).with_context(|| file.display().to_string())?;
        Ok(durable::write_private(file, (lines.join("\n") + "\n").as_bytes())?)
    }

    pub fn manager(&self) -> ServiceManager {
        match self.openrc_name() {
            Some(_) => ServiceManager::OpenRc,
            None if self.invocation.source.ends_with(".service") => ServiceManager::Systemd,
            None => ServiceManager::Other,
        }
    }

    fn is_unit(&self) -> bool {
        self.manager() != ServiceManager::Other
    }

    fn openrc_name(&self) -> Option<&str> {
        self.invocation.source.strip_prefix(openrc::DIRECTORY)?.strip_prefix('/')
    }

    /// Whether all its flags are known.
    pub fn can_start(&self) -> bool {
        self.is_unit() || self.process().is_some()
    }

    /// The process of a service that was started by hand.
    fn process(&self) -> Option<Pid> {
        Pid::from_raw(self.invocation.source.strip_prefix("process ")?.parse().ok()?)
    }

    fn process_runs(&self) -> bool {
        ServiceInvocation::running().iter().any(|one| one.source == self.invocation.source)
    }

    pub fn check_can_stop(&self) -> anyhow::Result<()> {
        ensure!(
            self.process() != Some(Pid::INIT),
            "this container would end with its server; stop it, and run this in a new one with the same volumes"
        );
        Ok(())
    }

    pub async fn stop(&self) -> anyhow::Result<()> {
        if self.is_unit() {
            return self.ask_service_manager("stop");
        }
        let (Some(process), true) = (self.process(), self.process_runs()) else { return Ok(()) };

        kill_process(process, Signal::TERM).with_context(|| format!("cannot stop the {}", self.role()))?;
        let lock = File::open(self.data_dir().join("server/db/LOCK")).ok();
        until(PATIENCE, async || {
            let has_ended = !self.process_runs() && lock.iter().all(|lock| lock.try_lock().is_ok());
            ensure!(has_ended, "the {} does not stop", self.role());
            Ok(())
        })
        .await
    }

    /// Returns when `check` passes. Only on a machine that `was_blank` can it have had no flags that are unknown here.
    pub async fn start_until<T>(
        &self,
        was_blank: bool,
        check: impl AsyncFn() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let role = self.role();
        let unit = if role == "server" { "coracle.service" } else { "coracle-agent.service" };
        let log = self.data_dir().join(format!("{role}.log"));
        let mut child = None;
        if self.is_unit() {
            println!("Starting {}.", self.openrc_name().unwrap_or(unit));
            self.ask_service_manager("restart")?;
        } else if self.process_runs() {
            println!("Waiting for the {role}.");
        } else if was_blank || self.process().is_some() {
            let id = child.insert(self.spawn(&log).with_context(|| format!("cannot start the {role}"))?).id();
            println!("This machine has no {unit}. The {role} runs as process {id}, and logs to {}.", log.display());
        } else {
            println!("This machine has no {unit}. Start the {role} as usual; this command waits for it.");
        }

        until(PATIENCE, async || match child.as_mut().and_then(|child| child.try_wait().ok()?) {
            Some(status) => Ok(Err(anyhow!("the {role} has ended with {status}; see {}", log.display()))),
            None => check().await.map(Ok),
        })
        .await?
    }

    fn ask_service_manager(&self, verb: &str) -> anyhow::Result<()> {
        let (manager, service) = (self.manager(), self.openrc_name().unwrap_or(&self.invocation.source));
        let (line, log) =
            manager.command(verb, service).zip(manager.log_command(service)).context("no service manager runs it")?;

        let status =
            programs::command(line[0]).args(&line[1..]).stdin(Stdio::null()).status().context(line[0].to_owned())?;
        ensure!(status.success(), "`{}` has failed; see `{log}`", line.join(" "));
        Ok(())
    }

    /// In a process group of its own, the service outlives this command and gets no Ctrl-C.
    fn spawn(&self, log: &Path) -> std::io::Result<Child> {
        let ServiceInvocation { arguments, environment, directory, .. } = &self.invocation;
        let log = File::options().create(true).append(true).mode(0o600).open(log)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(arguments).env_clear().envs(environment).current_dir(directory).process_group(0);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()
    }
}

/// Repeats a check of processes or machines, which have no watch. After `limit`, it returns the last error.
pub async fn until<T>(limit: Duration, mut check: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    const PAUSE: Duration = Duration::from_millis(500);
    let begun = tokio::time::Instant::now();
    loop {
        match check().await {
            Err(_) if begun.elapsed() < limit => tokio::time::sleep(PAUSE).await,
            outcome => return outcome,
        }
    }
}
