//! This machine's server: how a recovery finds it, completes its settings and starts it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use backup::{mounted, rehearsal};
use component_base::durable;
use config::config_file::drop_in_directory;
use config::invocation::ServiceInvocation;
use config::{files, unit};
use recovery::RunningCluster;
use recovery::effects::machines::OwnServer;
use serde_json::{Value, json};

use super::request::RecoveryRequest;
use crate::local_service::LocalService;

const UNIT: &str = "coracle.service";
const DROP_IN: &str = "90-recovered.yaml";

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
        directories.push(LocalService::of(invocation)?.setting("data-dir").into());
    }
    Ok(directories.iter().all(|directory| is_blank(directory) || rehearsal::is_marked(directory)))
}

impl LocalService {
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

    pub fn describe(&self) -> anyhow::Result<OwnServer> {
        Ok(OwnServer {
            name: self.setting("node-name"),
            data_dir: self.data_dir(),
            api_port: self.setting("https-listen-port").parse().context("--https-listen-port")?,
            peer_port: self.setting("peer-port").parse().context("--peer-port")?,
            has_node: self.setting("disable-agent") != "true",
        })
    }

    pub fn is_given(&self, key: &str) -> bool {
        self.settings.values.get(key).is_some_and(|value| value.is_given)
    }

    pub fn drop_in(&self) -> PathBuf {
        drop_in_directory(Path::new(&self.setting("config"))).join(DROP_IN)
    }

    /// Keeps the keys that an earlier recovery has added.
    pub fn add_settings(&self, added: &BTreeMap<String, String>) -> anyhow::Result<()> {
        if added.is_empty() {
            return Ok(());
        }

        let mut added = added.clone();
        let config = PathBuf::from(self.setting("config"));
        config::recovery_file::keep_files(&mut added, config.parent().unwrap_or(&config))?;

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

    /// Returns when the server is ready. Only on a machine that `was_blank` can it have had no flags that are unknown here.
    pub async fn start(&self, request: &RecoveryRequest, was_blank: bool) -> anyhow::Result<RunningCluster> {
        if let Ok(running) = request.connect().await {
            return Ok(running);
        }

        self.start_until(was_blank, async || request.connect().await).await
    }
}
