//! This machine's server: how a recovery finds it, completes its settings and starts it.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use backup::directory::snapshot_directory;
use backup::disk::SnapshotDisk;
use backup::{mounted, rehearsal};
use config::invocation::ServiceInvocation;
use config::recover::RecoverOptions;
use config::{files, unit};
use recovery::RunningCluster;
use recovery::effects::machines::OwnServer;

use super::request::{RecoveryRequest, connect};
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

/// The directory with the snapshots, and without a bucket also with the backups of volumes.
pub fn snapshot_directory_of(options: &RecoverOptions, running: Option<&RunningCluster>) -> anyhow::Result<PathBuf> {
    let data_dir = &options.places.data_dir;
    let file = options.source.file.as_deref().filter(|file| file.exists());
    // A blank machine has no backups of volumes but those beside the snapshot.
    let beside = file.and_then(Path::parent).filter(|parent| is_blank(data_dir) && parent.join("volumes").is_dir());
    let beside = beside.map(|parent| Path::new(".").join(parent));
    // A `--snapshot-dir` on the server's command line is in no configuration file.
    let of_server = running.filter(|running| running.is_local).map(|running| running.snapshots.clone());
    let chosen = options.places.snapshot_dir.clone().or(beside).or(of_server);
    let directory = std::path::absolute(snapshot_directory(data_dir, chosen.as_deref())).context("--snapshot-dir")?;

    // The plan would take the missing backups for none at all.
    if let Some(disk) = options.source.bucket.disk() {
        SnapshotDisk::new(&disk.directory, data_dir).check()?;
    } else if !options.source.bucket.etcd_s3 && file.is_none() {
        SnapshotDisk::new(&directory, data_dir).check()?;
    }
    Ok(directory)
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
            ("snapshot-dir", places.snapshot_dir.as_ref().filter(|_| request.context.bucket.is_some())),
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

    /// Whether the server has to use the directory from now on, to find the backups of volumes and to go on with them.
    pub fn lacks_directory(&self, directory: &Path) -> bool {
        let configured = PathBuf::from(self.setting("snapshot-dir"));
        let own = snapshot_directory(&self.data_dir(), self.is_given("snapshot-dir").then_some(&*configured));
        own != directory && (is_blank(&self.data_dir()) || directory.join("volumes").is_dir())
    }

    pub fn is_given(&self, key: &str) -> bool {
        self.settings.values.get(key).is_some_and(|value| value.is_given)
    }

    pub fn drop_in(&self) -> PathBuf {
        self.drop_in_named(DROP_IN)
    }

    /// Returns when the server is ready. Only on a machine that `was_blank` can it have had no flags that are unknown here.
    pub async fn start(&self, request: &RecoveryRequest, was_blank: bool) -> anyhow::Result<RunningCluster> {
        if let Ok(running) = connect(&request.options).await {
            return Ok(running);
        }

        self.start_until(was_blank, async || connect(&request.options).await).await
    }
}
