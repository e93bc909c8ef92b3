//! A load that looks like use, with controllers and scheduler on both sides: Deployments roll on hollow nodes, and
//! projects are installed, while the informers of five operators watch.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::{Bytes, BytesMut};
use e2e::http::Target;
use http_body_util::BodyExt as _;
use hyper::Method;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::corpus::Corpus;
use crate::hollow::{Node, Tally};
use crate::load::{posts, until};
use crate::report::{Report, Row};
use crate::scale::deployment;
use crate::server::Server;
use crate::subject::{PeerOptions, Subject};
use crate::watches;

const NODES: usize = 10;
const DEPLOYMENTS: usize = 100;
const REPLICAS: usize = 3;
const ROLLED: &str = "/apis/apps/v1/namespaces/default/deployments";
const PATIENCE: Duration = Duration::from_secs(1_800);
/// A watch that ends sooner than this counts as refused. A server can answer 200 and then send only an error event.
/// Repeating such a watch would keep the server busy and inflate its CPU time.
const SHORTEST_WATCH: Duration = Duration::from_secs(1);
/// The controllers have finished when no pod has started for this long.
const QUIET: Duration = Duration::from_secs(10);

pub const JSON: &str = "application/json";
pub const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
pub const METADATA: &str = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";
pub const PODS: &str = "/api/v1/pods";
pub const SECRETS: &str = "/api/v1/secrets";
pub const SERVICES: &str = "/api/v1/services";
pub const MAPS: &str = "/api/v1/configmaps";
pub const WORKLOADS: &str = "/apis/apps/v1/deployments";
pub const INGRESSES: &str = "/apis/networking.k8s.io/v1/ingresses";
pub const SLICES: &str = "/apis/discovery.k8s.io/v1/endpointslices";
pub const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// The watches of operators for certificates, ingress, metrics, GitOps and databases.
const OPERATORS: [&[(&str, &str)]; 5] = [
    &[(SECRETS, METADATA), (INGRESSES, JSON), (PODS, METADATA), (SERVICES, METADATA)],
    &[(INGRESSES, PROTOBUF), (SERVICES, PROTOBUF), (SLICES, PROTOBUF), (SECRETS, PROTOBUF)],
    &[(PODS, PROTOBUF), (WORKLOADS, PROTOBUF), (SERVICES, PROTOBUF), ("/api/v1/nodes", PROTOBUF)],
    &[(DEFINITIONS, JSON), (WORKLOADS, JSON), (PODS, JSON), (SERVICES, JSON), (MAPS, JSON), (SECRETS, JSON)],
    &[("/apis/apps/v1/statefulsets", PROTOBUF), (PODS, PROTOBUF), (SECRETS, PROTOBUF), (MAPS, METADATA)],
];

#[derive(clap::Args)]
pub struct Options {
    /// Directory with objects.jsonl.zst, whose lines have the form {"project": NAME, "object": OBJECT}
    corpus: PathBuf,
    #[command(flatten)]
    peer: PeerOptions,
    /// Install only every fifth project
    #[arg(long)]
    quick: bool,
    /// File for the rows, as JSON
    #[arg(long, default_value = "build/bench-mix.json")]
    pub output: PathBuf,
}

pub async fn all(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    let corpus = Corpus::read(&options.corpus, if options.quick { 5 } else { 1 })?;
    let peer = options.peer.subject(true).await?;
    // A missing directory is no error.
    let _ = std::fs::remove_dir_all(e2e::host::repository().join("build/bench/mix"));
    let server = Server::start("mix", true).await?;
    measure(&Subject::of(std::slice::from_ref(&server), true).await?, &corpus, report).await?;
    drop(server);
    match peer {
        Some(peer) => measure(&peer, &corpus, report).await,
        None => Ok(()),
    }
}

async fn measure(subject: &Subject, corpus: &Corpus, report: &mut Report) -> anyhow::Result<()> {
    let target = &subject.target;
    let peak = Arc::new(AtomicU64::new(0));
    let done = Arc::new(AtomicBool::new(false));
    let looking = tokio::spawn(watches::look(subject.processes.clone(), peak.clone(), done.clone()));
    let tally = Arc::new(Tally::default());
    let mut nodes: JoinSet<()> =
        (0..NODES).map(|number| Node::new(number, target.clone(), tally.clone()).run()).collect();
    let mut operators: JoinSet<_> = OPERATORS.iter().map(|watches| operate(target.clone(), watches)).collect();
    until(PATIENCE, async || Ok(tally.registered.load(Ordering::Relaxed) == NODES as u64)).await?;

    let rolled = async { roll(target).await.map(|()| (Instant::now(), String::new())) };
    report.push(phase(subject, "mix: start and roll 100 Deployments", rolled).await?);
    let installed = async {
        let before = tally.running.load(Ordering::Relaxed);
        let accepted = corpus.apply(target).await?;
        let end = last_start(&tally).await;
        let pods = tally.running.load(Ordering::Relaxed) - before;
        Ok((end, format!("({accepted} of {} objects accepted, {pods} pods started)", corpus.objects())))
    };
    report.push(phase(subject, "mix: install the projects", installed).await?);

    operators.try_join_next().transpose()?.transpose().context("an operator has failed")?;
    nodes.shutdown().await;
    done.store(true, Ordering::Relaxed);
    looking.await?;
    if subject.processes.memory_mb().is_some() {
        report.add("mix: memory at its peak", &target.name, peak.load(Ordering::Relaxed) as f64, "MB", "");
    }
    Ok(())
}

/// Measures work that returns the time of its end and a note.
async fn phase(
    subject: &Subject,
    what: &'static str,
    work: impl Future<Output = anyhow::Result<(Instant, String)>>,
) -> anyhow::Result<Row> {
    let started = Instant::now();
    let spent = subject.processes.cpu_micros();
    let (end, note) = tokio::time::timeout(PATIENCE, work).await.context(what)??;
    let cpu = subject.processes.cpu_since(spent, 1);
    Ok(Row { what, server: subject.target.name.clone(), value: (end - started).as_secs_f64(), unit: "s", cpu, note })
}

/// Reads the events of one operator's watches on one connection. Like an informer, it starts again if the server ends a
/// watch. Returns only if a request fails or a watch ends at once.
pub async fn operate(target: Target, watches: &[(&'static str, &'static str)]) -> anyhow::Result<()> {
    let connection = &Mutex::new(target.connect().await?);
    let follow = |(path, accept): (&str, &'static str)| {
        let path = format!("{path}?watch=true&allowWatchBookmarks=true");
        async move {
            loop {
                let headers = [("accept", accept)];
                let answer = connection.lock().await.send_with(Method::GET, &path, &headers, Bytes::new()).await?;
                ensure!(answer.status().is_success(), "{path}: {}", answer.status());
                let begun = Instant::now();
                let mut body = answer.into_body();
                while let Some(Ok(_)) = body.frame().await {}
                ensure!(begun.elapsed() > SHORTEST_WATCH, "{path}: the server ended the watch at once");
            }
        }
    };
    let watches: Vec<_> = watches.iter().copied().map(follow).collect();
    futures::future::try_join_all(watches).await.map(|_: Vec<()>| ())
}

/// Creates the Deployments and changes their image. Waits for their pods each time.
async fn roll(target: &Target) -> anyhow::Result<()> {
    let name = |number: usize| format!("application-{number:03}");
    posts(target, DEPLOYMENTS, move |number| (ROLLED.to_owned(), deployment(&name(number), REPLICAS).to_string()))
        .await?;
    until_complete(target, 1).await?;
    let mut connection = target.connect().await?;
    for number in 0..DEPLOYMENTS {
        let mut changed = deployment(&name(number), REPLICAS);
        changed["spec"]["template"]["spec"]["containers"][0]["image"] = "registry.example/team/application:v2".into();
        let patch = json!({"spec": changed["spec"]}).to_string();
        connection.call(Method::PATCH, &format!("{ROLLED}/{}", name(number)), patch).await?;
    }
    until_complete(target, 2).await
}

async fn until_complete(target: &Target, generation: u64) -> anyhow::Result<()> {
    let mut connection = target.connect().await?;
    let mut answer = connection.send(Method::GET, &format!("{ROLLED}?watch=true"), Bytes::new()).await?;
    let mut complete = HashSet::new();
    let mut buffer = BytesMut::new();
    while complete.len() < DEPLOYMENTS {
        let frame = answer.body_mut().frame().await.context("the watch of Deployments ended")??;
        buffer.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let event: Value = serde_json::from_slice(&buffer.split_to(end + 1))?;
            let status = &event["object"]["status"];
            let has_all =
                ["replicas", "updatedReplicas", "availableReplicas"].iter().all(|name| status[name] == REPLICAS);
            if has_all && status["observedGeneration"].as_u64() >= Some(generation) {
                complete.insert(event["object"]["metadata"]["name"].to_string());
            }
        }
    }
    Ok(())
}

/// Waits until pods have stopped starting. Returns the time of the last start, or of the call.
async fn last_start(tally: &Tally) -> Instant {
    let mut count = tally.running.load(Ordering::Relaxed);
    let mut last = Instant::now();
    while last.elapsed() < QUIET {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let now = tally.running.load(Ordering::Relaxed);
        if std::mem::replace(&mut count, now) != now {
            last = Instant::now();
        }
    }
    last
}
