//! The one process of a cluster on the host. It runs as the caller, and listens on 127.0.0.1 unless the description names
//! another address: for the API, the registry, and the ports of the nodes. For the nodes, it resolves names and connects
//! to the host's localhost.

mod assignments;
mod datagrams;
mod ports;
pub(crate) mod privileged;
mod redirects;
mod relay;
mod resolver;
mod wanted;

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use component_base::task::spawn;
use component_base::watcher::PathWatcher;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{Mutex, Notify, watch};

pub use self::ports::ForwardedPort;
use self::ports::PortTable;
use crate::control::{self, FORWARDER, ForwarderRequest, HOST_SERVICES};
use crate::host_ports::HostSocket;
use crate::record::DevCluster;

const PAUSE: Duration = Duration::from_millis(10);
const START_LIMIT: Duration = Duration::from_secs(30);

/// The ports that lead to the nodes. Fails if the forwarder does not run.
pub fn ports(cluster: &DevCluster) -> LocalBoxFuture<'_, anyhow::Result<Vec<ForwardedPort>>> {
    Box::pin(async move {
        control::call(&cluster.directory, FORWARDER, &ForwarderRequest::Ports, control::ANSWER_LIMIT).await
    })
}

/// Makes the forwarder follow the record. Returns whether some of its ports wait for root.
pub(crate) async fn follow_record(cluster: &DevCluster) -> anyhow::Result<bool> {
    if ports(cluster).await.is_err() {
        quit(cluster).await?;
        start(cluster).await?;
    }
    let denied: Vec<HostSocket> =
        control::call(&cluster.directory, FORWARDER, &ForwarderRequest::Reload, control::ANSWER_LIMIT).await?;
    Ok(!denied.is_empty())
}

async fn start(cluster: &DevCluster) -> anyhow::Result<()> {
    let log = cluster.open_log(FORWARDER)?;
    log.set_len(0)?;
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.args(["dev-process", "forwarder"]).arg(&cluster.directory).current_dir("/");
    let mut process = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
    let deadline = Instant::now() + START_LIMIT;
    while ports(cluster).await.is_err() {
        let is_starting = process.try_wait()?.is_none() && Instant::now() < deadline;
        ensure!(is_starting, "{}", cluster.log_tail(FORWARDER).trim_start_matches("error: "));
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Returns when the process has ended and its ports are free.
pub(crate) async fn quit(cluster: &DevCluster) -> anyhow::Result<()> {
    // It may not run, or end before it answers.
    let _ = control::call::<()>(&cluster.directory, FORWARDER, &ForwarderRequest::Quit, control::ANSWER_LIMIT).await;
    let deadline = Instant::now() + control::ANSWER_LIMIT;
    while cluster.open_log(FORWARDER)?.try_lock().is_err() {
        ensure!(Instant::now() < deadline, "the process `coracle dev-process forwarder` does not end");
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

pub(crate) async fn run(cluster: DevCluster) -> anyhow::Result<()> {
    // It outlives the terminal of the command.
    rustix::process::setsid()?;
    let running: File = cluster.open_log(FORWARDER)?;
    running.try_lock().context("the forwarder runs already")?;
    // Only the end of the process releases the lock.
    std::mem::forget(running);

    let table = Mutex::new(PortTable::new(cluster.clone())?);
    let state = Arc::new(ForwarderState { table, names: resolver::for_nodes()?, quit: Notify::new() });
    let host_services = control::listen(&cluster.directory, HOST_SERVICES)?;
    let hosts_file = PathWatcher::new([resolver::HOSTS_FILE])?;
    let answering = state.clone();
    spawn(control::serve(control::listen(&cluster.directory, FORWARDER)?, move |request| {
        answering.clone().answer(request)
    }));

    let (publisher, mut wanted) = watch::channel(wanted::WantedPorts::new());
    let kubeconfig = cluster.own_kubeconfig();
    let mut following = std::pin::pin!(wanted::follow(&kubeconfig, publisher));
    loop {
        tokio::select! {
            outcome = &mut following => return outcome,
            () = state.quit.notified() => return Ok(()),
            Ok(()) = hosts_file.changed() => resolver::refresh(&state.names, &state.table.lock().await.cluster),
            Ok(()) = wanted.changed() => {
                let mut table = state.table.lock().await;
                table.wanted = wanted.borrow_and_update().clone();
                if let Err(error) = table.reconcile().await {
                    tracing::warn!("{error:#}");
                }
            }
            accepted = host_services.accept() => match accepted {
                Ok((node, _)) => drop(spawn(state.clone().carry_to_localhost(node).map(drop))),
                Err(_) => tokio::time::sleep(control::ACCEPT_PAUSE).await,
            },
        }
    }
}

struct ForwarderState {
    table: Mutex<PortTable>,
    names: dns::server::Server<resolver::NoCluster>,
    quit: Notify,
}

impl ForwarderState {
    async fn answer(self: Arc<Self>, request: ForwarderRequest) -> anyhow::Result<Value> {
        Ok(match request {
            ForwarderRequest::Ports => serde_json::to_value(self.table.lock().await.list())?,
            ForwarderRequest::Resolve { query, is_udp } => json!(self.names.respond(&query, is_udp).await),
            ForwarderRequest::Reload => {
                let mut table = self.table.lock().await;
                table.cluster = DevCluster::read(table.cluster.directory.clone())?;
                resolver::refresh(&self.names, &table.cluster);
                serde_json::to_value(table.reconcile().await?)?
            }
            ForwarderRequest::Quit => {
                self.quit.notify_one();
                Value::Null
            }
        })
    }

    async fn carry_to_localhost(self: Arc<Self>, mut node: UnixStream) -> anyhow::Result<()> {
        let port = tokio::time::timeout(control::ANSWER_LIMIT, node.read_u16()).await??;
        ensure!(self.table.lock().await.cluster.host_services().contains(&port), "the description lacks this port");

        let addresses =
            [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()].map(|ip| SocketAddr::new(ip, port));
        let mut service = tokio::time::timeout(control::ANSWER_LIMIT, TcpStream::connect(&addresses[..])).await??;
        service.set_nodelay(true)?;
        tokio::io::copy_bidirectional(&mut node, &mut service).await?;
        Ok(())
    }
}
