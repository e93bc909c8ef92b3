//! The list of `coracle status` as a metric. A scrape gets the last list and asks for the next one, so a cluster without
//! Prometheus does no work for it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use admin_api::problem::{Problem, area};
use client::Client;
use component_base::Shutdown;
use component_base::metrics::register;
use health::CheckDepth;
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::Notify;

const PAUSE: Duration = Duration::from_secs(25);
const CHECK_LIMIT: Duration = Duration::from_secs(60);
/// The problems of servers and nodes come first in the list.
const SERIES_MAX: usize = 2000;

type ProblemLabels = [(&'static str, String); 3];

#[derive(Clone, Debug, Default)]
struct ProblemMetric {
    series: Arc<Mutex<Vec<ProblemLabels>>>,
    scraped: Arc<Notify>,
}

pub fn start(admin: Client, shutdown: &Shutdown) {
    let metric =
        register("coracle_problem", "1 for each problem that `coracle status` lists", ProblemMetric::default());
    let checked: Gauge = register(
        "coracle_problems_checked_timestamp_seconds",
        "Unix time of the last search for problems",
        Gauge::default(),
    );
    shutdown.spawn_until_triggered(async move {
        loop {
            metric.scraped.notified().await;
            metric.set(find(&admin).await);
            checked.set(jiff::Timestamp::now().as_second());
            tokio::time::sleep(PAUSE).await;
        }
    });
}

async fn find(admin: &Client) -> Vec<Problem> {
    match tokio::time::timeout(CHECK_LIMIT, health::check(admin, CheckDepth::Routine)).await {
        Ok(Ok(health)) => {
            health.still_awaited.try_write(admin).await;
            health.status.problems
        }
        _ => vec![Problem::unchecked(area::SERVERS, "the cluster", "the server does not answer")],
    }
}

impl ProblemMetric {
    fn set(&self, problems: Vec<Problem>) {
        let labels = |it: Problem| [("area", it.area), ("reason", it.reason), ("subject", it.subject)];
        let mut series: Vec<_> = problems.into_iter().take(SERIES_MAX).map(labels).collect();
        series.sort();
        series.dedup();
        *self.series.lock() = series;
    }
}

impl EncodeMetric for ProblemMetric {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        self.scraped.notify_waiters();
        for labels in self.series.lock().iter() {
            encoder.encode_family(labels)?.encode_gauge(&1_i64)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}
