//! The memory of a server with a node while real pods come and go.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::cluster::Cluster;
use e2e::host;
use e2e::host::binary;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::api::{Api, DeleteParams, ListParams};
use serde_json::Value;
use tokio::time::{Instant, MissedTickBehavior};

use crate::node::{anonymous_mb, rss_mb};
use crate::report::Report;

/// The store keeps its history for nine minutes, so memory is compared from a little later on.
const WARM_MINUTES: usize = 12;

#[derive(clap::Args)]
pub struct Options {
    /// Length of the run. Events live for an hour, so their number is level only after that
    #[arg(long, value_name = "COUNT", default_value_t = 80)]
    minutes: u64,
    /// Pods that are replaced each minute, if the machine is fast enough
    #[arg(long, value_name = "COUNT", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=6000))]
    pods_per_minute: u32,
    /// File for the rows, as JSON
    #[arg(long, default_value = "build/bench-churn.json")]
    pub output: PathBuf,
}

/// Sizes are in MB.
struct Sample {
    replaced: u32,
    resident: f64,
    anonymous: f64,
    history: f64,
    events: i64,
}

pub fn all(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    host::prepare()?;
    let mut cluster = Cluster::start()?;
    let k = &cluster.kubectl;
    k.run("create deployment web --image=coracle.invalid/web:v1 --replicas=4")?;
    k.run(r#"patch deployment web -p '{"spec":{"template":{"spec":{"terminationGracePeriodSeconds":1}}}}'"#)?;
    k.run("expose deployment web --port=80 --target-port=8080")?;
    k.run("rollout status deployment/web --timeout=120s")?;
    let samples = tokio::runtime::Runtime::new()?.block_on(churn(&cluster, options))?;
    cluster.stop();
    let rows = [
        ("memory (RSS) before the churn", samples.first()),
        ("memory (RSS) with a full history", samples.get(WARM_MINUTES)),
        ("memory (RSS) after the churn", samples.last()),
    ];
    for (what, sample) in rows {
        let Some(Sample { replaced, resident, anonymous, history, events }) = sample else { continue };
        let note = format!("({anonymous:.1} MB anonymous, {history:.1} MB history, {events} Events, {replaced} pods)");
        report.add(what, "coracle", *resident, "MB", note);
    }
    Ok(())
}

/// Replaces pods, and takes a sample at the start and after each minute.
async fn churn(cluster: &Cluster, options: &Options) -> anyhow::Result<Vec<Sample>> {
    let client = e2e::kube_client(&cluster.kubeconfig).await?;
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let mut turns = tokio::time::interval(Duration::from_mins(1) / options.pods_per_minute);
    turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let started = Instant::now();
    let mut replaced = 0;
    let mut samples = Vec::new();
    println!("minute   pods  RSS MB  anonymous MB  history MB  Events");
    for minute in 0..=options.minutes {
        while started.elapsed().as_secs() / 60 < minute {
            turns.tick().await;
            replaced += u32::from(delete_oldest(&pods).await?);
        }
        let sample = sample(cluster, &client, replaced).await?;
        let Sample { resident, anonymous, history, events, .. } = sample;
        println!("{minute:6} {replaced:6} {resident:7.1} {anonymous:13.1} {history:11.1} {events:7}");
        samples.push(sample);
    }
    Ok(samples)
}

/// Returns false if no pod is running yet.
async fn delete_oldest(pods: &Api<Pod>) -> anyhow::Result<bool> {
    let running = pods.list(&ListParams::default().fields("status.phase=Running")).await?;
    let staying = running.into_iter().map(|pod| pod.metadata).filter(|pod| pod.deletion_timestamp.is_none());
    let oldest = staying.min_by_key(|pod| pod.creation_timestamp.clone());
    let Some(name) = oldest.and_then(|pod| pod.name) else { return Ok(false) };
    pods.delete(&name, &DeleteParams::default()).await?;
    Ok(true)
}

async fn sample(cluster: &Cluster, client: &kube::Client, replaced: u32) -> anyhow::Result<Sample> {
    let resident = rss_mb(cluster.pid())?;
    let anonymous = anonymous_mb(cluster.pid())?;
    // A whole list would itself cost the server memory.
    let first = Api::<Event>::all(client.clone()).list(&ListParams::default().limit(1)).await?;
    let events = first.metadata.remaining_item_count.unwrap_or(0) + i64::from(!first.items.is_empty());
    Ok(Sample { replaced, resident, anonymous, history: history_bytes(cluster)? / 1e6, events })
}

fn history_bytes(cluster: &Cluster) -> anyhow::Result<f64> {
    let mut command = std::process::Command::new(binary());
    let output = command.args(["store", "status", "-o", "json", "--kubeconfig"]).arg(&cluster.kubeconfig).output()?;
    ensure!(output.status.success(), "coracle store status: {}", String::from_utf8_lossy(&output.stderr));
    let status: Value = serde_json::from_slice(&output.stdout)?;
    status["members"][0]["historyBytes"].as_f64().context("the status of the store lacks its history")
}
