//! Runs the built program as a server.

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use http::Request;
use testkit::{Wait, ensure};
use tokio::net::TcpSocket;

/// An empty configuration file, so that the machine's own is ignored.
pub const CONFIG: &str = "config.yaml";

pub const NO_AGENT: &str = "--disable-agent";
pub const NO_SCHEDULER: &str = "--disable-scheduler";
pub const NO_CONTROLLERS: &str = "--disable-controller-manager";

/// A server that is killed when this is dropped.
pub struct Server {
    pub port: u16,
    process: Child,
    log: PathBuf,
    _reserved: [TcpSocket; 2],
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have stopped already, which the test reports.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The server can listen on this socket's port, but the kernel does not offer the port to other tests.
pub fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    socket
}

pub fn coracle(directory: &Path, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
    let kept = std::env::vars_os().filter(|(name, _)| !name.to_string_lossy().starts_with("CORACLE_"));
    command.env_clear().envs(kept).current_dir(directory).stdin(Stdio::null());
    command.args(words);
    // The import reads no configuration file.
    if words.first() != Some(&"import") {
        command.args(["--config", CONFIG]);
    }
    command
}

impl Server {
    /// Starts a server without control loops, so that nothing changes its data.
    pub fn start(directory: &Path, data: &Path) -> Self {
        Self::start_with(directory, data, &[NO_AGENT, NO_SCHEDULER, NO_CONTROLLERS])
    }

    pub fn start_with(directory: &Path, data: &Path, flags: &[&str]) -> Self {
        let log = directory.join("log");
        let file = File::create(&log).unwrap();
        let reserved = [reserve_port(), reserve_port()];
        let [port, peer_port] = reserved.each_ref().map(|socket| socket.local_addr().unwrap().port());
        let process = coracle(directory, &["server"])
            .args(flags)
            .args(["--disable-snapshots", "--bind-address=127.0.0.1", "--node-ip=127.0.0.1"])
            .arg(format!("--https-listen-port={port}"))
            .arg(format!("--peer-port={peer_port}"))
            .arg(format!("--data-dir={}", data.display()))
            .arg(format!("--run-dir={}", directory.join("run").display()))
            .arg("--write-kubeconfig=kubeconfig")
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .spawn();
        Self { port, process: process.unwrap(), log, _reserved: reserved }
    }

    /// Waits until the server is ready, and returns a client.
    pub async fn client(&mut self, directory: &Path) -> client::Client {
        let ready = async || {
            let ended = self.process.try_wait().unwrap();
            assert!(ended.is_none(), "{ended:?}\n{}", self.log());
            let client = client::from_kubeconfig(&directory.join("kubeconfig")).await?;
            get(&client, "/readyz").await?;
            Ok(client)
        };
        Wait::polling().until(ready).await.unwrap_or_else(|error| panic!("{error:#}\n{}", self.log()))
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}

pub async fn get(client: &client::Client, path: &str) -> kube::Result<String> {
    client.request_text(Request::get(path).body(Vec::new()).unwrap()).await
}

/// Waits for something that no watch shows.
pub async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let check = async || {
        ensure!(holds().await, "in vain: {what}");
        Ok(())
    };
    Wait::polling().until(check).await.unwrap();
}
