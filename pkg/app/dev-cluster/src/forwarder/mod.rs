//! The one process of a cluster on the host. It runs as the caller, and listens only on 127.0.0.1: for the API, the
//! registry, and the ports of Services. It also resolves the names that nodes ask for.

mod ports;
mod relay;
mod resolver;

use std::fs::File;
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use apimachinery::tree::json;
use component_base::task::spawn;
use futures::future::LocalBoxFuture;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};

pub use self::ports::ForwardedPort;
use self::relay::NodeDialer;
use crate::control::{self, FORWARDER, ForwarderRequest};
use crate::record::{API_PORT, DevCluster};
use crate::registry;

const PAUSE: Duration = Duration::from_millis(10);
const START_LIMIT: Duration = Duration::from_secs(30);

/// The ports that lead to Services, Ingresses and Gateways. Fails if the forwarder does not run.
pub fn ports(cluster: &DevCluster) -> LocalBoxFuture<'_, anyhow::Result<Vec<ForwardedPort>>> {
    Box::pin(async move {
        control::call(&cluster.directory, FORWARDER, &ForwarderRequest::Ports, control::ANSWER_LIMIT).await
    })
}

pub(crate) async fn ensure_running(cluster: &DevCluster) -> anyhow::Result<()> {
    if ports(cluster).await.is_ok() {
        return Ok(());
    }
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
    let nodes = cluster.nodes();
    let servers = NodeDialer::new(nodes.iter().filter(|node| node.is_server).map(|node| node.address), API_PORT);
    spawn(relay::serve(listen(cluster.api_port, "API").await?, servers));
    let pushes = listen(cluster.registry_port, "registry").await?;
    spawn(registry::serve(pushes, &cluster.directory, registry::RegistryAccess::Push));

    let (publisher, forwarded) = watch::channel(Vec::new());
    let names = Arc::new(resolver::for_nodes(cluster.gateway())?);
    let quit = Arc::new(Notify::new());
    let asked = quit.clone();
    let answer = move |request| {
        let forwarded = forwarded.clone();
        let names = names.clone();
        let asked = asked.clone();
        async move {
            Ok(match request {
                ForwarderRequest::Ports => json!(*forwarded.borrow()),
                ForwarderRequest::Resolve { query, is_udp } => json!(names.respond(&query, is_udp).await),
                ForwarderRequest::Quit => {
                    asked.notify_one();
                    Value::Null
                }
            })
        }
    };
    spawn(control::serve(control::listen(&cluster.directory, FORWARDER)?, answer));
    tokio::select! {
        outcome = ports::follow(&cluster, &publisher) => outcome,
        () = quit.notified() => Ok(()),
    }
}

async fn listen(port: u16, purpose: &str) -> anyhow::Result<TcpListener> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    listener.with_context(|| format!("the cluster's {purpose} needs the port {port} of 127.0.0.1"))
}
