//! A server of this build without a node, on a free loopback port.

use std::fs::File;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use e2e::http::Target;

use crate::load;

/// The server. It ends when this is dropped; its files remain in `build/bench`.
pub struct Server {
    process: Child,
    dir: PathBuf,
    port: u16,
    /// Time from the start of the process to the first success of `/readyz`.
    pub ready_after: Duration,
}

impl Server {
    /// Starts a server, with the data of the last server of this name if there is any. `loops` are its controllers and
    /// scheduler.
    pub async fn start(name: &str, loops: bool) -> anyhow::Result<Self> {
        Self::start_with(name, loops, &[]).await
    }

    /// Starts the servers of one cluster.
    pub async fn start_cluster(name: &str, loops: bool, count: u8) -> anyhow::Result<Vec<Self>> {
        if count == 1 {
            return Ok(vec![Self::start(name, loops).await?]);
        }
        let token = format!("{:032x}", rand::random::<u128>());
        let mut servers: Vec<Self> = Vec::new();
        for number in 1..=count {
            let name = format!("{name}-{number}");
            let joining = match servers.first() {
                None => "--cluster-init".to_owned(),
                Some(first) => format!("--server=https://127.0.0.1:{}", first.port),
            };
            let flags = [
                joining,
                format!("--token={token}"),
                format!("--node-name={name}"),
                format!("--peer-port={}", free_port()?),
                "--node-ip=127.0.0.1".to_owned(),
            ];
            servers.push(Self::start_with(&name, loops, &flags.each_ref().map(String::as_str)).await?);
        }
        Ok(servers)
    }

    /// Like [`start`](Self::start), with more flags.
    pub async fn start_with(name: &str, loops: bool, flags: &[&str]) -> anyhow::Result<Self> {
        let dir = e2e::host::repository().join("build/bench").join(name);
        std::fs::create_dir_all(&dir)?;
        let port = free_port()?;
        let started = Instant::now();
        let process = Command::new(e2e::host::binary())
            .args(["server", "--disable-agent", "--bind-address=127.0.0.1", "--log-level=warn"])
            .args(["--disable-controller-manager", "--disable-scheduler"].iter().filter(|_| !loops))
            .args(flags)
            .arg(format!("--https-listen-port={port}"))
            .arg(format!("--data-dir={}", dir.join("data").display()))
            .arg(format!("--write-kubeconfig={}", dir.join("kubeconfig.yaml").display()))
            .stdout(Stdio::null())
            .stderr(File::create(dir.join("coracle.log"))?)
            .spawn()
            .context("the coracle binary starts")?;
        let mut server = Self { process, dir, port, ready_after: Duration::ZERO };
        load::until(Duration::from_secs(60), async || {
            ensure!(server.process.try_wait()?.is_none(), "the server has ended");
            let Ok(target) = server.target() else { return Ok(false) };
            let Ok(mut connection) = target.connect().await else { return Ok(false) };
            Ok(connection.call(hyper::Method::GET, "/readyz", "").await.is_ok())
        })
        .await
        .with_context(|| format!("the server is not ready; see {}/coracle.log", server.dir.display()))?;
        server.ready_after = started.elapsed();
        Ok(server)
    }

    pub fn target(&self) -> anyhow::Result<Target> {
        Target::from_kubeconfig("coracle", &self.dir.join("kubeconfig.yaml"))
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }
}

/// The port is free until a server takes it a moment later.
fn free_port() -> std::io::Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have ended by itself.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
