//! Many concurrent clients, each with one request at a time.
//!
//! The load and the server share the machine's CPUs, so all clients run on one thread, with one connection each,
//! to keep their part of the cost small.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use hyper::Method;

use e2e::http::{Connection, Target};
use e2e::wire::Wire;

pub const CLIENTS: usize = 32;

/// The end of a load.
#[derive(Clone, Copy)]
pub enum Until {
    /// After this many responses.
    Answers(usize),
    /// After this time.
    Elapsed(Duration),
}

/// One client's connection.
enum Line {
    Http1(Box<Wire>),
    Http2(Connection),
}

impl Line {
    async fn open(target: &Target) -> anyhow::Result<Self> {
        let http2 = target.is_http2();
        Ok(if http2 { Self::Http2(target.connect().await?) } else { Self::Http1(Box::new(target.wire().await?)) })
    }

    async fn call(&mut self, method: &Method, path: &str, body: String) -> anyhow::Result<()> {
        match self {
            Self::Http1(wire) => wire.call(method, path, &body).await.map(drop),
            Self::Http2(connection) => connection.call(method.clone(), path, body).await.map(drop),
        }
    }
}

/// The result of a load.
pub struct Driven {
    /// Responses per second.
    pub rate: f64,
    /// Sorted latencies.
    pub latencies: Vec<Duration>,
    /// The server's CPU time per request in microseconds, if it was measured.
    pub cpu: Option<f64>,
}

/// Creates the path and the body of a request from its number.
pub trait Make: Fn(usize) -> (String, String) + Send + Sync + 'static {}
impl<F: Fn(usize) -> (String, String) + Send + Sync + 'static> Make for F {}

/// Sends requests over `CLIENTS` connections, spread over the targets. The first failure ends the load.
pub async fn drive(targets: &[Target], method: Method, until: Until, make: impl Make) -> anyhow::Result<Driven> {
    let targets = targets.to_vec();
    let load = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(clients(&targets, method, until, Arc::new(make)))
    };
    tokio::task::spawn_blocking(load).await?
}

async fn clients(targets: &[Target], method: Method, until: Until, make: Arc<impl Make>) -> anyhow::Result<Driven> {
    let mut lines = Vec::new();
    for target in targets.iter().cycle().take(CLIENTS) {
        lines.push(Line::open(target).await?);
    }
    let next = Arc::new(AtomicUsize::new(0));
    let started = Instant::now();
    let clients =
        lines.into_iter().map(|line| tokio::spawn(client(line, method.clone(), until, next.clone(), make.clone())));
    let mut latencies = Vec::new();
    for answered in try_join_all(clients).await? {
        latencies.extend(answered?);
    }
    let rate = latencies.len() as f64 / started.elapsed().as_secs_f64();
    latencies.sort();
    Ok(Driven { rate, latencies, cpu: None })
}

async fn client(
    mut line: Line,
    method: Method,
    until: Until,
    next: Arc<AtomicUsize>,
    make: Arc<impl Make>,
) -> anyhow::Result<Vec<Duration>> {
    let started = Instant::now();
    let mut latencies = Vec::new();
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        let over = match until {
            Until::Answers(count) => number >= count,
            Until::Elapsed(length) => started.elapsed() >= length,
        };
        if over {
            return Ok(latencies);
        }
        let (path, body) = make(number);
        let begun = Instant::now();
        line.call(&method, &path, body).await?;
        latencies.push(begun.elapsed());
    }
}

impl Driven {
    /// Returns the median and the 99th percentile.
    pub fn summary(&self) -> String {
        percentiles(&self.latencies, &[50, 99])
    }
}

/// Returns a percentile of sorted latencies, in milliseconds.
pub fn percentiles(sorted: &[Duration], which: &[usize]) -> String {
    let at = |p: usize| sorted.get((sorted.len() * p / 100).min(sorted.len().saturating_sub(1)));
    let shown = which.iter().filter_map(|p| Some((*p, at(*p)?.as_secs_f64() * 1000.0)));
    let shown: Vec<String> =
        shown.map(|(p, ms)| if p == 100 { format!("worst {ms:.2} ms") } else { format!("p{p} {ms:.2} ms") }).collect();
    format!("({})", shown.join(", "))
}
