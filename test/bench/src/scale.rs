//! A large cluster on this machine: hollow nodes, Deployments that fill them, and the service levels of Kubernetes while
//! pods come and go.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::StreamExt as _;
use http_body_util::BodyExt as _;
use hyper::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use e2e::http::Target;
use pki::{CertificateAuthority, KeyPair};

use crate::drive::percentiles;
use crate::hollow::{Node, Tally, name};
use crate::load::{posts, until};
use crate::report::Report;
use crate::server::Server;
use crate::subject::Processes;
use crate::watches;

const SERVER: &str = "coracle";
const REPLICAS: usize = 30;
const DEPLOYMENTS_EACH_NAMESPACE: usize = 100;
const TIMED: &str = "scale-timed";
/// Time limit for each phase of the preparation.
const PATIENCE: Duration = Duration::from_secs(1_800);
/// Enough addresses for pods on 8,192 nodes.
const NETWORK: &str = "--cluster-cidr=10.64.0.0/11";
/// Nodes that register at the same time.
const STARTING: usize = 64;
/// A pod of the steady phase ends after this time.
const LIFETIME: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, clap::Args)]
pub struct Size {
    /// Number of hollow nodes
    #[arg(long, default_value_t = 5_000)]
    nodes: usize,
    /// Number of pods that run on them
    #[arg(long, default_value_t = 150_000)]
    pods: usize,
    /// Duration of the steady phase
    #[arg(long, default_value_t = 120)]
    seconds: u64,
    /// Pods that are created or deleted each second of the steady phase
    #[arg(long, default_value_t = 20)]
    changes: u64,
}

pub async fn all(size: Size, report: &mut Report) -> anyhow::Result<()> {
    let dir = e2e::host::repository().join("build/bench/scale");
    // A missing directory is no error.
    let _ = std::fs::remove_dir_all(&dir);
    let server = Server::start_with("scale", true, &[NETWORK]).await?;
    let target = server.target()?;
    let processes = Processes::from(server.pid());
    let peak = Arc::new(AtomicU64::new(0));
    let done = Arc::new(AtomicBool::new(false));
    let looking = tokio::spawn(watches::look(processes.clone(), peak.clone(), done.clone()));
    let tally = Arc::new(Tally::default());

    let started = Instant::now();
    let nodes = start_nodes(&target, &dir, size.nodes, &tally).await?;
    let registered = size.nodes as f64 / started.elapsed().as_secs_f64();
    report.add("scale: nodes registered", SERVER, registered, "/s", format!("({} nodes)", size.nodes));

    let started = Instant::now();
    fill(&target, size.pods, &tally).await?;
    let rate = size.pods as f64 / started.elapsed().as_secs_f64();
    report.add("scale: pods of Deployments, created to running", SERVER, rate, "/s", format!("({} pods)", size.pods));

    steady(&target, size, &processes, &tally, report).await?;
    done.store(true, Ordering::Relaxed);
    looking.await?;
    let note = format!("(peak {} MB)", peak.load(Ordering::Relaxed));
    report.add("scale: memory (RSS)", SERVER, processes.memory_mb().context("the server has ended")?, "MB", note);
    let failures = tally.failures.load(Ordering::Relaxed);
    report.add("scale: broken connections and failed calls of nodes", SERVER, failures as f64, "", "");
    drop(nodes);
    Ok(())
}

/// Starts the nodes, each with a certificate of the cluster, and waits until all have registered.
async fn start_nodes(target: &Target, dir: &Path, count: usize, tally: &Arc<Tally>) -> anyhow::Result<JoinSet<()>> {
    let file = |name: &str| dir.join("data/server/tls").join(name);
    let key = KeyPair::from_pem(&std::fs::read(file("client-ca.key"))?)?;
    let authority =
        CertificateAuthority::from_pem(&std::fs::read(file("client-ca.crt"))?, key)?.context("not a pair")?;
    let mut nodes = JoinSet::new();
    for number in 0..count {
        let leaf = authority.issue_client(&format!("system:node:{}", name(number)), &["system:nodes"])?;
        nodes.spawn(Node::new(number, target.by_certificate(&leaf)?, tally.clone()).run());
        let registered = || Ok(nodes.len() - usize::try_from(tally.registered.load(Ordering::Relaxed))? < STARTING);
        until(PATIENCE, async || registered()).await?;
    }
    until(PATIENCE, async || Ok(tally.registered.load(Ordering::Relaxed) == count as u64)).await?;
    Ok(nodes)
}

pub fn deployment(name: &str, replicas: usize) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": {
            "metadata": {"labels": {"app": name}},
            "spec": {"containers": [container()], "nodeSelector": {"bench": "true"}},
        }},
    })
}

fn container() -> Value {
    json!({"name": "main", "image": "registry.example/team/application-01:v1.1.0",
        "resources": {"requests": {"cpu": "10m", "memory": "10Mi"}},
        "env": [{"name": "SETTING", "value": "value"}],
        "readinessProbe": {"httpGet": {"path": "/healthz", "port": 8080}}})
}

/// Creates Deployments with this many pods and waits until all run.
async fn fill(target: &Target, pods: usize, tally: &Tally) -> anyhow::Result<()> {
    let count = pods.div_ceil(REPLICAS);
    let namespaces = count.div_ceil(DEPLOYMENTS_EACH_NAMESPACE);
    let namespace = |number: usize| format!("scale-{number:03}");
    let make = move |number: usize| {
        ("/api/v1/namespaces".to_owned(), json!({"metadata": {"name": namespace(number)}}).to_string())
    };
    posts(target, namespaces, make).await?;
    let make = move |number: usize| {
        let path = format!("/apis/apps/v1/namespaces/{}/deployments", namespace(number % namespaces));
        let replicas = REPLICAS.min(pods - number * REPLICAS);
        (path, deployment(&format!("application-{number:05}"), replicas).to_string())
    };
    posts(target, count, make).await?;
    let mut shown = Instant::now();
    until(PATIENCE, async || {
        let running = tally.running.load(Ordering::Relaxed);
        if shown.elapsed() > Duration::from_secs(10) {
            eprintln!("    {running} pods run");
            shown = Instant::now();
        }
        Ok(running >= pods as u64)
    })
    .await
    .context("not all pods run")
}

/// Creates and deletes pods and measures all calls, two lists and the start of each pod.
async fn steady(
    target: &Target,
    size: Size,
    processes: &Processes,
    tally: &Arc<Tally>,
    report: &mut Report,
) -> anyhow::Result<()> {
    let mut connection = target.connect().await?;
    connection.call(Method::POST, "/api/v1/namespaces", json!({"metadata": {"name": TIMED}}).to_string()).await?;
    let account = format!("/api/v1/namespaces/{TIMED}/serviceaccounts/default");
    until(PATIENCE, async || Ok(connection.exchange(Method::GET, &account, "").await?.0.is_success())).await?;
    tally.record();
    let started = Instant::now();
    let spent = processes.cpu_micros();
    let end = started + Duration::from_secs(size.seconds);
    let every = Duration::from_secs(2) / u32::try_from(size.changes)?;
    let (starts, lists) = tokio::join!(churn(target, tally, end, every), read_lists(target, end));
    let starts = starts?;
    let lists = lists?;
    let cpu = processes.cpu_micros().zip(spent).map_or(0.0, |(now, before)| now - before);
    let share = cpu / started.elapsed().as_micros() as f64 * 100.0;

    let p99 = |sorted: &[Duration]| sorted.get(sorted.len() * 99 / 100).map_or(0.0, Duration::as_secs_f64);
    let latencies = tally.latencies();
    let note = format!("of {} {}", latencies.len(), percentiles(&latencies, &[50, 100]));
    report.add("scale: API calls, p99", SERVER, p99(&latencies) * 1e3, "ms", note);
    let note = format!("of {} {}", starts.len(), percentiles(&starts, &[50, 100]));
    report.add("scale: pod created → running, p99", SERVER, p99(&starts) * 1e3, "ms", note);
    let (slowest, bytes) = lists;
    let note = format!("({:.0} MB)", bytes as f64 / 1e6);
    report.add("scale: LIST of all pods, slowest", SERVER, slowest.as_secs_f64(), "s", note);
    let note = format!("({} changes a second)", size.changes);
    report.add("scale: CPU time meanwhile", SERVER, share, "% of a core", note);
    Ok(())
}

/// Creates pods at a steady pace, deletes each after its lifetime, and returns their start times, sorted.
async fn churn(target: &Target, tally: &Arc<Tally>, end: Instant, every: Duration) -> anyhow::Result<Vec<Duration>> {
    let path = format!("/api/v1/namespaces/{TIMED}/pods");
    let mut lives = JoinSet::new();
    let mut ticks = tokio::time::interval(every);
    let mut number = 0;
    while Instant::now() < end {
        ticks.tick().await;
        number += 1;
        let target = target.clone();
        let tally = tally.clone();
        let path = path.clone();
        lives.spawn(async move { live(&target, &tally, &path, &format!("timed-{number:05}")).await });
    }
    let mut starts = Vec::new();
    while let Some(start) = lives.join_next().await {
        starts.push(start??);
    }
    starts.sort();
    Ok(starts)
}

/// Creates a pod, waits for it in a watch, and deletes it later. Returns the time until it ran.
async fn live(target: &Target, tally: &Tally, path: &str, name: &str) -> anyhow::Result<Duration> {
    let mut connection = target.connect().await?;
    let mut watcher = target.connect().await?;
    let fields = format!("{path}?watch=true&fieldSelector=metadata.name%3D{name}");
    let mut events = watcher.send(Method::GET, &fields, Bytes::new()).await?;
    let spec = json!({"containers": [container()], "nodeSelector": {"bench": "true"}});
    let body = json!({"metadata": {"name": name}, "spec": spec}).to_string();
    let begun = Instant::now();
    connection.call(Method::POST, path, body).await?;
    tally.add(begun.elapsed());
    let mut seen = Vec::new();
    while !String::from_utf8_lossy(&seen).contains(r#""phase":"Running""#) {
        let frame = tokio::time::timeout(PATIENCE, events.body_mut().frame()).await?.context("the watch ended")??;
        seen.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
    }
    let start = begun.elapsed();
    tokio::time::sleep(LIFETIME).await;
    let begun = Instant::now();
    connection.call(Method::DELETE, &format!("{path}/{name}"), "").await?;
    tally.add(begun.elapsed());
    Ok(start)
}

/// Lists all pods repeatedly and returns the longest time and the size of the list.
async fn read_lists(target: &Target, end: Instant) -> anyhow::Result<(Duration, usize)> {
    let mut slowest = Duration::ZERO;
    let mut bytes = 0;
    while Instant::now() < end {
        let begun = Instant::now();
        let answer = target.connect().await?.send(Method::GET, "/api/v1/pods", Bytes::new()).await?;
        ensure!(answer.status().is_success(), "list: {}", answer.status());
        let mut body = answer.into_body().into_data_stream();
        bytes = 0;
        while let Some(part) = body.next().await {
            bytes += part?.len();
        }
        slowest = slowest.max(begun.elapsed());
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
    Ok((slowest, bytes))
}
