//! The cluster under test: the built binary in its own process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};
use testkit::Wait;

use crate::families::Families;
use crate::host::binary;
use crate::hosts::trio::Trio;
use crate::kubectl::Kubectl;
use crate::{balancer, host, hosts};

/// The file that the server writes.
const KUBECONFIG: &str = "kubeconfig.yaml";

pub struct Cluster {
    pub kubectl: Kubectl,
    pub kubeconfig: PathBuf,
    server: Option<Child>,
    /// The other servers, if there are three.
    pub trio: Option<Trio>,
}

impl Cluster {
    /// Starts with an empty data directory and waits for a Ready node.
    pub fn start() -> anyhow::Result<Self> {
        let mut cluster = Self::prepared()?;
        cluster.launch(&[])?;
        cluster.wait_ready()?;
        Ok(cluster)
    }

    /// Like [`Self::start`], with two more servers. Clients reach all three through a balancer.
    pub fn start_three() -> anyhow::Result<Self> {
        hosts::prepare_switch()?;
        let mut cluster = Self::prepared()?;
        cluster.launch(&["--cluster-init"])?;
        cluster.wait_ready()?;
        let token = fs::read_to_string(host::work_dir().join("data/server/token"))?;
        let trio = Trio::join(host::node_ip(), token.trim())?;
        cluster.kubeconfig = trio.balancer.kubeconfig(&cluster.kubeconfig)?;
        cluster.kubectl = Kubectl::new(&cluster.kubeconfig);
        cluster.trio = Some(trio);
        Ok(cluster)
    }

    /// The address at which clients reach the API.
    pub fn address(&self) -> &'static str {
        if self.trio.is_some() { balancer::ADDRESS } else { balancer::DIRECT }
    }

    /// The logs of all servers.
    pub fn logs(&self) -> Vec<PathBuf> {
        let others = self.trio.iter().flat_map(|trio| &trio.others);
        others.map(hosts::Host::log_path).chain([log_path()]).collect()
    }

    /// Prepares an empty data directory with images to import; starts nothing.
    pub fn prepared() -> anyhow::Result<Self> {
        let dir = host::work_dir();
        let _ = fs::remove_dir_all(&dir);
        let images = dir.join("data/agent/images");
        fs::create_dir_all(&images)?;
        for image in fs::read_dir(host::repository().join("build/images")).context("run hack/images first")?.flatten() {
            if image.path().extension().is_some_and(|e| e == "tar") {
                fs::copy(image.path(), images.join(image.file_name()))?;
            }
        }
        let kubeconfig = dir.join(KUBECONFIG);
        Ok(Self { kubectl: Kubectl::new(&kubeconfig), kubeconfig, server: None, trio: None })
    }

    /// Starts the server process with the existing data directory.
    pub fn launch(&mut self, extra: &[&str]) -> anyhow::Result<()> {
        let dir = host::work_dir();
        let log = File::options().create(true).append(true).open(dir.join("coracle.log"))?;
        let child = Command::new(binary())
            .arg("server")
            .arg(format!("--data-dir={}", dir.join("data").display()))
            .arg(format!("--write-kubeconfig={}", dir.join(KUBECONFIG).display()))
            .args(["--node-name=node-1", "--node-ip", &host::node_ips(), host::EVICTION])
            .args(Families::of_run().flags())
            .args(extra)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("the coracle binary starts")?;
        self.server = Some(child);
        Ok(())
    }

    pub fn wait_ready(&mut self) -> anyhow::Result<()> {
        let Self { kubectl, server, .. } = self;
        hosts::wait_ready_nodes(kubectl, 1, || match server.as_mut().and_then(|it| it.try_wait().ok().flatten()) {
            Some(status) => anyhow::bail!("the server ended with {status}: {}", log_tail(20)),
            None => Ok(()),
        })?;

        // After a restart, the status is older than the node's server.
        let node = kubectl.until_ok("get nodes -o jsonpath={.items[0].metadata.name}")?;
        kubectl.until_ok(&format!("get --raw /api/v1/nodes/{node}/proxy/healthz")).map(drop)
    }

    pub fn wait_api(&self) -> anyhow::Result<()> {
        self.kubectl.until("get --raw /readyz", |answer| answer == "ok").map(drop)
    }

    pub fn pid(&self) -> u32 {
        self.server.as_ref().map_or(0, Child::id)
    }

    /// Kills the process with SIGKILL, whatever it is doing.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut server) = self.server.take() {
            server.kill()?;
            server.wait()?;
        }
        Ok(())
    }

    /// Sends SIGTERM and waits until the process ends.
    pub fn terminate(&mut self) -> anyhow::Result<()> {
        if let Some(mut server) = self.server.take() {
            host::shell(&format!("kill -TERM {}", server.id()))?;
            Wait::polling().within(hosts::STOP_LIMIT).until_blocking(|| {
                ensure!(server.try_wait()?.is_some(), "the server still runs");
                Ok(())
            })?;
        }
        Ok(())
    }

    pub fn stop(&mut self) {
        if let Err(error) = self.terminate() {
            eprintln!("stopping the server: {error:#}");
        }
    }

    /// Prints information that helps to explain a failure.
    pub fn explain(&self) {
        let lines = [
            ("get pods -A -o wide", 25),
            ("get jobs,pods -A -o yaml", 400),
            ("get events -A --sort-by=.metadata.creationTimestamp", 25),
        ];
        for (line, limit) in lines {
            let output = self.kubectl.run(line).unwrap_or_else(|e| format!("{e:#}"));
            let lines: Vec<&str> = output.lines().collect();
            println!("--- kubectl {line}\n{}", lines[lines.len().saturating_sub(limit)..].join("\n"));
        }
        println!("--- coracle.log\n{}", log_tail(25));
    }
}

pub fn log_tail(lines: usize) -> String {
    let text = fs::read_to_string(log_path()).unwrap_or_default();
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

pub fn log_path() -> PathBuf {
    Path::new(&host::work_dir()).join("coracle.log")
}
