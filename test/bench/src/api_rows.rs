//! The loads of `bench api`. Each is bounded in count or time and deletes its namespace at the end.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::{Method, StatusCode};
use serde_json::json;

use e2e::http::Target;

use crate::claims;
use crate::definitions;
use crate::drive::Until;
use crate::load::{Size, add_nodes, config_map, discard, pod_maker, posts, until_scheduled};
use crate::report::{self, Report};
use crate::subject::Subject;
use crate::tools;
use crate::watches;

const WATCHERS: usize = 200;
const WATCH_CREATES: usize = 2_000;
/// After this time without an event, no more are expected.
const SILENCE: Duration = Duration::from_secs(10);
const GET_TIME: Duration = Duration::from_secs(5);

/// The rows by their names for `--rows`. Gets read the objects that creates made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Row {
    Creates,
    Gets,
    /// Tables, metadata, applies and patches.
    Tools,
    Custom,
    FanOut,
    Watches,
    Pods,
    Schedule,
    Claims,
    /// Runs on a separate server: see `definitions`.
    Definitions,
}

impl Row {
    /// Returns true if the server's controllers and scheduler do the work that is measured.
    pub fn needs_loops(self) -> bool {
        matches!(self, Self::Schedule | Self::Claims)
    }
}

/// Measures these rows.
pub async fn all(subject: &Subject, size: Size, rows: &[Row], report: &mut Report) -> anyhow::Result<()> {
    let target = &subject.target;
    let wanted = |row| rows.contains(&row);
    let mut connection = target.connect().await?;
    let namespace = format!("bench-{}", std::process::id());
    let body = json!({"metadata": {"name": namespace}}).to_string();
    connection.call(Method::POST, "/api/v1/namespaces", body).await?;
    // Pods need this account. A controller creates it, but a peer may run without controllers.
    let account = json!({"metadata": {"name": "default"}}).to_string();
    let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
    let made = connection.send(Method::POST, &accounts, account.into()).await?;
    ensure!(made.status().is_success() || made.status() == StatusCode::CONFLICT, "{accounts}: {}", made.status());
    made.into_body().collect().await?;

    if wanted(Row::Creates) || wanted(Row::Gets) {
        creates(subject, size, &namespace, report).await?;
    }
    if wanted(Row::Gets) {
        gets(subject, &namespace, report).await?;
    }
    if wanted(Row::Tools) {
        let deployments = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
        tools::all(subject, &deployments, report).await?;
        discard(target, &deployments).await?;
        let custom = definitions::in_two_versions(target, &namespace, 200).await?;
        tools::other_version(subject, &custom, report).await?;
        definitions::discard(target).await?;
    }
    if wanted(Row::Custom) {
        definitions::creates(subject, size, &namespace, report).await?;
    }
    if wanted(Row::FanOut) {
        fan_out(subject, &namespace, report).await?;
    }
    if wanted(Row::Watches) {
        watches::many(subject, &namespace, report).await?;
    }
    if wanted(Row::Pods) {
        pods(subject, size, &namespace, report).await?;
    }
    if wanted(Row::Schedule) {
        schedule(target, size, &namespace, report).await?;
    }
    if wanted(Row::Claims) {
        claims::claims(subject, size, &namespace, report).await?;
    }
    let mut connection = target.connect().await?;
    connection.call(Method::DELETE, &format!("/api/v1/namespaces/{namespace}"), "").await?;
    Ok(())
}

async fn creates(subject: &Subject, size: Size, namespace: &str, report: &mut Report) -> anyhow::Result<()> {
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    let make = move |i: usize| (path.clone(), config_map(&format!("c{i:06}")));
    let driven = subject.drive(Method::POST, Until::Answers(size.creates), make).await?;
    report.load("create ConfigMap (300 B), 32 clients, durable", &subject.target.name, &driven, "");
    Ok(())
}

async fn gets(subject: &Subject, namespace: &str, report: &mut Report) -> anyhow::Result<()> {
    let path = format!("/api/v1/namespaces/{namespace}/configmaps/c000007");
    let make = move |_| (path.clone(), String::new());
    let driven = subject.drive(Method::GET, Until::Elapsed(GET_TIME), make).await?;
    report.load("GET one object, 32 clients", &subject.target.name, &driven, "");
    Ok(())
}

async fn fan_out(subject: &Subject, namespace: &str, report: &mut Report) -> anyhow::Result<()> {
    let target = &subject.target;
    let path = format!("/api/v1/namespaces/{namespace}/secrets");
    // Like informers, after a list.
    let from = format!("{path}?watch=true&resourceVersion={}", watches::now(target, &path).await?);
    let received = Arc::new(AtomicU64::new(0));
    let mut watchers = Vec::new();
    for _ in 0..WATCHERS {
        let mut connection = target.connect().await?;
        let mut answer = connection.send(Method::GET, &from, Bytes::new()).await?;
        ensure!(answer.status().is_success(), "watch: {}", answer.status());
        let received = received.clone();
        watchers.push(tokio::spawn(async move {
            // Dropping the connection would end the watch.
            let _connection = connection;
            while let Some(Ok(frame)) = answer.body_mut().frame().await {
                let lines = frame.data_ref().map_or(0, |data| data.iter().filter(|b| **b == b'\n').count());
                received.fetch_add(lines as u64, Ordering::Relaxed);
            }
        }));
    }
    let before = received.load(Ordering::Relaxed);
    let started = Instant::now();
    let spent = subject.processes.cpu_micros();
    let make = move |i: usize| {
        let body = json!({"metadata": {"name": format!("w{i:05}")}, "data": {"payload": "eA".repeat(100)}});
        (path.clone(), body.to_string())
    };
    let rate = posts(target, WATCH_CREATES, make).await?.rate;
    let expected = WATCHERS * WATCH_CREATES;
    let (count, last) = arrived(&received, before, expected as u64).await?;
    let events = count as f64 / (last - started).as_secs_f64();
    let cpu = subject.processes.cpu_since(spent, count);
    let lost = if count < expected { format!(", {} events not delivered", expected - count) } else { String::new() };
    watchers.iter().for_each(|w| w.abort());
    report.push(report::Row {
        what: "watch fan-out, 200 watchers, 2,000 creates",
        server: target.name.clone(),
        value: events,
        unit: "events/s",
        cpu,
        note: format!("({rate:.0} creates/s{lost})"),
    });
    Ok(())
}

/// Waits until all events have arrived, or none for some time: a server may drop slow watchers. Returns their number and
/// the time of the last one.
async fn arrived(received: &AtomicU64, before: u64, expected: u64) -> anyhow::Result<(usize, Instant)> {
    let mut count = 0;
    let mut last = Instant::now();
    while count < expected && last.elapsed() < SILENCE {
        tokio::time::sleep(Duration::from_millis(2)).await;
        let now = received.load(Ordering::Relaxed) - before;
        if now > count {
            (count, last) = (now, Instant::now());
        }
    }
    Ok((usize::try_from(count)?, last))
}

async fn pods(subject: &Subject, size: Size, namespace: &str, report: &mut Report) -> anyhow::Result<()> {
    let target = &subject.target;
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    let create = path.clone();
    // The node does not exist, so only the API server does any work.
    let pod = pod_maker(Some("bench-none"));
    let make = move |i: usize| (create.clone(), pod(&format!("p{i:06}")));
    let driven = subject.drive(Method::POST, Until::Answers(size.pods), make).await?;
    report.load("create Pod (0.4 KB in), 32 clients, durable", &target.name, &driven, "");

    let mut connection = target.connect().await?;
    let mut best = Duration::MAX;
    let mut bytes = 0;
    for _ in 0..3 {
        let started = Instant::now();
        bytes = connection.call(Method::GET, &path, "").await?.len();
        best = best.min(started.elapsed());
    }
    let note = format!("({} pods, {:.1} MB)", size.pods, bytes as f64 / 1e6);
    report.add("LIST pods", &target.name, best.as_secs_f64() * 1000.0, "ms", note);
    discard(target, &format!("{path}?gracePeriodSeconds=0")).await
}

async fn schedule(target: &Target, size: Size, namespace: &str, report: &mut Report) -> anyhow::Result<()> {
    add_nodes(target, size).await?;
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    let create = path.clone();
    let started = Instant::now();
    let pod = pod_maker(None);
    let make = move |i: usize| (create.clone(), pod(&format!("s{i:06}")));
    posts(target, size.schedule, make).await?;
    let created = started.elapsed();
    until_scheduled(target, &path).await?;
    let rate = size.schedule as f64 / started.elapsed().as_secs_f64();
    let note = format!("({} pods on {} nodes, created in {:.1} s)", size.schedule, size.nodes, created.as_secs_f64());
    report.add("schedule pods", &target.name, rate, "pods/s", note);
    discard(target, &format!("{path}?gracePeriodSeconds=0")).await?;
    discard(target, "/api/v1/nodes?labelSelector=bench%3Dtrue").await
}
