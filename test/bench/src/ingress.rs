//! The gateway beside nginx and Traefik, with TLS. They take turns, so that all meet the same moods of the machine.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::http::Target;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hyper::Method;
use rustix::process::{Resource, getrlimit};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::drive::{CLIENTS, Driven, Until, drive};
use crate::load;
use crate::report::Report;
use crate::subject::Processes;

const ROUNDS: usize = 3;
const LOAD: Duration = Duration::from_secs(4);
const LIMIT: Duration = Duration::from_secs(60);
const WEBSOCKETS: u64 = 10_000;
/// The open files that a server needs besides two for each WebSocket.
const OTHER_FILES: u64 = 400;

pub struct ReverseProxy {
    pub name: &'static str,
    pub target: Target,
    pub processes: Processes,
}

#[derive(Clone, Copy)]
enum ProxyLoad {
    Requests(&'static str),
    Http2,
    Handshakes,
}

pub async fn compare(proxies: &[ReverseProxy], report: &mut Report) -> anyhow::Result<()> {
    for proxy in proxies {
        let responds = async || {
            let Ok(mut connection) = proxy.target.connect().await else { return Ok(false) };
            Ok(connection.call(Method::GET, "/", "").await.is_ok())
        };
        load::until(LIMIT, responds).await.with_context(|| format!("{} does not respond", proxy.name))?;
    }
    // First, while none has free memory from a load.
    for proxy in proxies {
        idle_websockets(proxy, report).await?;
    }
    for (what, load) in [
        ("requests through the gateway, HTTPS, 32 clients", ProxyLoad::Requests("/")),
        ("the same over HTTP/2", ProxyLoad::Http2),
        ("responses of 1 MB through the gateway", ProxyLoad::Requests("/large")),
        ("new TLS connections with one request", ProxyLoad::Handshakes),
    ] {
        let mut rounds: Vec<Vec<Driven>> = proxies.iter().map(|_| Vec::new()).collect();
        for _ in 0..ROUNDS {
            for (proxy, results) in proxies.iter().zip(&mut rounds) {
                results.push(proxy.measure(load).await?);
            }
        }
        for (proxy, mut results) in proxies.iter().zip(rounds) {
            results.sort_by(|a, b| a.rate.total_cmp(&b.rate));
            let spread = format!(" {:.0} to {:.0}", results[0].rate, results[ROUNDS - 1].rate);
            report.load(what, proxy.name, &results[ROUNDS / 2], &spread);
        }
    }
    Ok(())
}

impl ReverseProxy {
    async fn measure(&self, load: ProxyLoad) -> anyhow::Result<Driven> {
        let requests = async |target: Target, path: &'static str| {
            drive(&[target], Method::GET, Until::Elapsed(LOAD), move |_| (path.to_owned(), String::new())).await
        };
        let before = self.processes.cpu_micros();
        let driven = match load {
            ProxyLoad::Requests(path) => requests(self.target.clone(), path).await?,
            ProxyLoad::Http2 => requests(self.target.over_http2(), "/").await?,
            ProxyLoad::Handshakes => handshakes(self.target.without_resumption()).await?,
        };
        Ok(Driven { cpu: self.processes.cpu_since(before, driven.latencies.len()), ..driven })
    }
}

async fn handshakes(target: Target) -> anyhow::Result<Driven> {
    let started = Instant::now();
    let client = async || {
        let mut latencies = Vec::new();
        while started.elapsed() < LOAD {
            let begun = Instant::now();
            target.wire().await?.call(&Method::GET, "/", "").await?;
            latencies.push(begun.elapsed());
        }
        anyhow::Ok(latencies)
    };
    let mut latencies = futures::future::try_join_all((0..CLIENTS).map(|_| client())).await?.concat();
    latencies.sort();
    Ok(Driven { rate: latencies.len() as f64 / started.elapsed().as_secs_f64(), latencies, cpu: None })
}

/// Each has carried one message in both directions.
async fn idle_websockets(proxy: &ReverseProxy, report: &mut Report) -> anyhow::Result<()> {
    let count = WEBSOCKETS.min(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).saturating_sub(OTHER_FILES) / 2);
    let memory = || proxy.processes.memory_mb().context("the proxy has ended");
    let before = memory()?;
    let open = async |_| {
        let mut socket = proxy.target.stream().await?;
        socket
            .write_all(b"GET /socket HTTP/1.1\r\nHost: app\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
            .await?;
        socket.flush().await?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            ensure!(socket.read_buf(&mut head).await? > 0, "{} has closed a WebSocket", proxy.name);
        }
        ensure!(head.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&head));
        socket.write_all(b"hello").await?;
        socket.flush().await?;
        socket.read_exact(&mut [0; 5]).await?;
        anyhow::Ok(socket)
    };
    let opening = stream::iter(0..count).map(open).buffer_unordered(CLIENTS).try_collect::<Vec<_>>();
    let sockets = tokio::time::timeout(LIMIT, opening).await??;
    report.add("memory for idle WebSockets", proxy.name, memory()? - before, "MB", format!("({count} of them)"));
    drop(sockets);
    // The application is a part of this process, and the next proxy needs its files.
    load::until(LIMIT, async || Ok(std::fs::read_dir("/proc/self/fd")?.count() < OTHER_FILES as usize / 2)).await
}
