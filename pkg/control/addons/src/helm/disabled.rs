//! With `--disable-helm-controller`: lets a deleted HelmChart go if no controller uninstalls it. Its release stays.

use std::collections::HashMap;
use std::time::Duration;

use client::{Client, Informers, WatchScope, raw};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::chart::{CHART_LABEL, HelmChart, HelmJob};
use super::requests::{BINDINGS, set_finalizer, unless_outdated};
use super::{CRDS, is_own_definition};

/// The time that another server, or a controller that the user has installed, gets to begin. An election fits in.
const PATIENCE: Duration = Duration::from_secs(30);

/// Runs until it is dropped or its first request fails.
pub fn run(informers: Informers) -> BoxFuture<'static, Result<(), kube::Error>> {
    Box::pin(async move {
        let client = informers.client();
        let definition = raw::get_object::<Value>(client, &format!("{CRDS}/helmcharts.helm.cattle.io")).await?;
        if !definition.as_ref().is_some_and(is_own_definition) {
            return std::future::pending().await;
        }

        let charts = informers.get::<HelmChart>(WatchScope::all());
        let jobs = informers.get::<HelmJob>(WatchScope::all().labels(CHART_LABEL));
        let mut changes = (charts.subscribe(), jobs.subscribe());
        tokio::join!(charts.synced(), jobs.synced());

        let mut deadlines = HashMap::<String, Instant>::new();
        loop {
            let before = std::mem::take(&mut deadlines);
            for chart in charts.store().list().iter().filter(|chart| chart.is_deleting() && chart.has_finalizer()) {
                let job = |uninstalls| jobs.store().get(&chart.metadata.namespace, &chart.job_name(uninstalls));
                let is_uninstalling = job(false).is_some_and(|job| job.metadata.deletion_timestamp.is_some())
                    || job(true).is_some_and(|job| !job.has_ended());
                match before.get(&chart.metadata.uid).copied().unwrap_or_else(|| Instant::now() + PATIENCE) {
                    _ if is_uninstalling => {}
                    deadline if deadline <= Instant::now() => {
                        if let Err(error) = release(client, chart).await {
                            let cause = client::refusals::without_values(&raw::root_cause(&error));
                            tracing::warn!(chart = %chart.metadata.key(), cause, "cannot let a deleted HelmChart go; retrying");
                            deadlines.insert(chart.metadata.uid.clone(), Instant::now() + PATIENCE);
                        }
                    }
                    deadline => _ = deadlines.insert(chart.metadata.uid.clone(), deadline),
                }
            }

            let next = deadlines.values().min().copied();
            tokio::select! {
                Some(_) = changes.0.next() => {}
                Some(_) = changes.1.next() => {}
                () = tokio::time::sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
                else => return Ok(()),
            }
        }
    })
}

async fn release(client: &Client, chart: &HelmChart) -> Result<(), kube::Error> {
    tracing::info!(chart = %chart.metadata.key(), "the Helm controller is disabled, so the release of a deleted HelmChart stays");
    unless_outdated(raw::send(client, "DELETE", &format!("{BINDINGS}/{}", chart.binding_name()), &json!({})).await)?;
    set_finalizer(client, chart, false).await
}
