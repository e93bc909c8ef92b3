//! Writes requests, and shows their progress until all have ended.

use std::collections::HashMap;
use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use client::{Informers, WatchScope};
use component_base::Shutdown;
use indicatif::{HumanBytes, ProgressBar};
use k8s_openapi::api::core::v1::PersistentVolume;
use volume_api::operation::{Operation, OperationResult};
use volume_api::volume::{self, LocalVolume};

use super::cluster::VolumeCluster;

/// The time between two lines of progress, if the output is no terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_millis(200);

/// The end of a request.
pub struct RequestEnd {
    pub has_failed: bool,
    pub message: String,
}

/// What the volume is doing, for people.
pub fn activity(volume: &LocalVolume) -> Option<String> {
    let record = &volume.record;
    let progress = record.progress.as_ref().filter(|it| !it.activity.is_empty()).map(|it| match it.total {
        0 => it.activity.clone(),
        total => format!("{}, {} of {}", it.activity, HumanBytes(it.done.min(total)), HumanBytes(total)),
    });
    let Some(operation) = &record.operation else {
        return progress.or_else(|| record.backup_request.as_ref().map(|_| "waiting for its backup".to_owned()));
    };
    let trouble = operation.failure.as_ref().map(|failure| format!(" ({failure})")).unwrap_or_default();
    let doing = progress.unwrap_or_else(|| operation.step.describe().to_owned());
    Some(format!("{} to {}: {doing}{trouble}", operation.kind.noun(), operation.to))
}

/// Gives each volume its part of one operation.
pub async fn request(cluster: &VolumeCluster, names: &[String], operation: &Operation) -> anyhow::Result<()> {
    names.iter().filter_map(|name| cluster.volume(name)).try_for_each(require_at_rest)?;
    for name in names {
        write_request(cluster, name, operation.clone().among(names, name)).await?;
    }
    Ok(())
}

pub async fn write_request(cluster: &VolumeCluster, name: &str, operation: Operation) -> anyhow::Result<()> {
    let request = |volume: &mut LocalVolume| {
        require_at_rest(volume)?;
        volume.record.operation = Some(operation.clone());
        volume.record.progress = None;
        Ok(())
    };
    volume::update(&cluster.client, name, request).await?
}

pub fn require_at_rest(volume: &LocalVolume) -> anyhow::Result<()> {
    let Some(operation) = &volume.record.operation else { return Ok(()) };
    let claim = &volume.claim;
    bail!(
        "a {} of {claim} is under way; wait for it, or run `coracle volume cancel -n {} {}`",
        operation.kind.noun(),
        claim.namespace,
        claim.name
    )
}

/// Waits for the operations with these IDs, by volume. A result in `accepted` is no failure.
pub async fn operations(
    cluster: &VolumeCluster,
    ids: HashMap<String, String>,
    accepted: OperationResult,
) -> anyhow::Result<()> {
    let end = |volume: &LocalVolume| {
        let outcome = volume.record.outcome.as_ref().filter(|outcome| Some(&outcome.id) == ids.get(&volume.name))?;
        let has_failed = outcome.result != OperationResult::Done && outcome.result != accepted;
        Some(RequestEnd { has_failed, message: outcome.message.clone() })
    };
    until_ended(cluster, ids.keys().cloned().collect(), end).await
}

/// Prints a line for each volume when `end` has a result for it. Call it after the requests are written.
pub async fn until_ended(
    cluster: &VolumeCluster,
    mut waiting: Vec<String>,
    end: impl Fn(&LocalVolume) -> Option<RequestEnd>,
) -> anyhow::Result<()> {
    let count = waiting.len();
    let shutdown = Shutdown::new();
    let volumes = Informers::new(cluster.client.clone(), shutdown).get::<PersistentVolume>(WatchScope::all());
    let mut changes = volumes.subscribe();
    let bar = ProgressBar::new_spinner();
    bar.enable_steady_tick(TICK);
    let mut last_line = Instant::now();
    let mut failures = 0;
    while !waiting.is_empty() {
        let change = tokio::select! {
            Some(change) = changes.next() => change,
            _ = tokio::signal::ctrl_c() => bail!("the work goes on; `coracle volume ls` shows it, and `cancel` rolls it back"),
        };
        let Some(index) = waiting.iter().position(|name| *name == change.key.name) else { continue };
        let Some(object) = change.new else { bail!("the volume {} was deleted", change.key.name) };
        let volume = LocalVolume::of((*object).clone())?;
        let subject = &volume.claim;
        if let Some(RequestEnd { has_failed, message }) = end(&volume) {
            waiting.remove(index);
            if has_failed && count == 1 {
                bar.finish_and_clear();
                bail!("{subject}: {message}");
            }
            failures += usize::from(has_failed);
            bar.suspend(
                || if has_failed { eprintln!("{subject}: {message}") } else { println!("{subject}: {message}") },
            );
        } else if let Some(activity) = activity(&volume) {
            bar.set_message(format!("{subject}: {activity}"));
            if !std::io::stderr().is_terminal() && last_line.elapsed() >= LINE_INTERVAL {
                eprintln!("{subject}: {activity}");
                last_line = Instant::now();
            }
        }
    }
    bar.finish_and_clear();
    ensure!(failures == 0, "it failed for {failures} of {count} volumes");
    Ok(())
}
