//! A TCP load balancer that sends each connection to the next server, so that a test finds whatever a server keeps to
//! itself.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, ensure};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

/// The servers' certificates include this address.
pub const ADDRESS: &str = "127.0.0.1:7443";
/// The address in the kubeconfig that a server writes.
pub const DIRECT: &str = "127.0.0.1:6443";

/// Dropping it closes all connections.
pub struct Balancer {
    servers: Arc<[Server]>,
    _runtime: Runtime,
}

struct Server {
    address: String,
    connections: AtomicUsize,
}

impl Balancer {
    pub fn start(addresses: impl IntoIterator<Item = String>) -> anyhow::Result<Self> {
        let server = |address| Server { address, connections: AtomicUsize::new(0) };
        let servers: Arc<[Server]> = addresses.into_iter().map(server).collect();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind(ADDRESS)).context("the balancer listens")?;
        runtime.spawn(accept(listener, servers.clone()));
        Ok(Self { servers, _runtime: runtime })
    }

    /// Copies a server's kubeconfig with the balancer's address, and returns the path of the copy.
    pub fn kubeconfig(&self, direct: &Path) -> anyhow::Result<PathBuf> {
        let text = std::fs::read_to_string(direct)?;
        ensure!(text.contains(DIRECT), "{} does not name {DIRECT}", direct.display());
        let path = crate::host::work_dir().join("balanced.yaml");
        std::fs::write(&path, text.replace(DIRECT, ADDRESS))?;
        Ok(path)
    }

    /// Prints the connections of each server, and fails if one got none.
    pub fn check_spread(&self) -> anyhow::Result<()> {
        let counts: Vec<usize> = self.servers.iter().map(|server| server.connections.load(Ordering::Relaxed)).collect();
        println!("connections to each server: {counts:?}");
        ensure!(!counts.contains(&0), "a server got no connection");
        Ok(())
    }
}

async fn accept(listener: TcpListener, servers: Arc<[Server]>) {
    for turn in 0.. {
        let Ok((client, _)) = listener.accept().await else { return };
        tokio::spawn(pass(client, servers.clone(), turn));
    }
}

async fn pass(mut client: TcpStream, servers: Arc<[Server]>, turn: usize) -> std::io::Result<()> {
    let server = &servers[turn % servers.len()];
    let mut onward = TcpStream::connect(&server.address).await?;
    server.connections.fetch_add(1, Ordering::Relaxed);
    client.set_nodelay(true)?;
    onward.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut onward).await.map(drop)
}
