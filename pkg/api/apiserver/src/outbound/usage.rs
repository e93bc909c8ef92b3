//! Resource usage of nodes and containers, as their kubelets measure it.
//!
//! Nothing is measured while nobody asks. CPU usage is the mean between two measurements: if the last one is too
//! old, two are made one after the other.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use component_base::http::{Body, open_http1};
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use http::Request;
use http_body_util::{BodyExt as _, Limited};
use serde_json::Value;
use tokio::time::Instant;

use super::kubelets::KubeletDialer;
use crate::http::body::BoxError;

/// For this long, a measurement is returned again.
const FRESH: Duration = Duration::from_secs(10);
/// The longest time between two measurements that are compared: older usage says little about the present.
const SPAN_MAX: Duration = Duration::from_secs(60);
/// The time between two measurements if there is no earlier one.
const SPAN_MIN: Duration = Duration::from_secs(1);
const NODES_AT_ONCE: usize = 64;
/// Time for a node to respond.
const LIMIT: Duration = Duration::from_secs(5);
/// Far above what a node with hundreds of containers sends.
const BODY_MAX: usize = 16 << 20;

/// Namespace and name of a pod.
pub type PodKey = (String, String);

/// What a container or a node used.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ResourceUsage {
    /// Milliseconds since 1970.
    pub at: i64,
    /// The time over which CPU usage was measured.
    pub span: Duration,
    /// Billionths of a core.
    pub nanocores: u64,
    /// The working set in bytes.
    pub memory: u64,
}

/// The usage of the whole cluster.
#[derive(Default)]
pub struct ClusterUsage {
    /// By name.
    pub nodes: HashMap<String, ResourceUsage>,
    /// The containers of each pod.
    pub pods: HashMap<PodKey, Vec<(String, ResourceUsage)>>,
}

/// A measured value: CPU seconds since the start, and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct UsageSample {
    at: i64,
    seconds: f64,
    memory: f64,
}

/// The measurement of one node. The node itself has an empty key.
type Counters = HashMap<(String, String, String), UsageSample>;

#[derive(Default)]
struct LastUsageScrape {
    at: Option<Instant>,
    counters: HashMap<String, Counters>,
    usages: Arc<ClusterUsage>,
}

#[derive(Default)]
pub struct UsageCollector {
    /// Concurrent requests wait for the same measurement.
    last: tokio::sync::Mutex<LastUsageScrape>,
}

impl UsageCollector {
    /// Returns the usage of these nodes. Nodes that do not respond are left out.
    pub async fn usages(&self, kubelets: &KubeletDialer, nodes: &[Value]) -> Arc<ClusterUsage> {
        let mut last = self.last.lock().await;
        if last.at.is_some_and(|at| at.elapsed() < FRESH) {
            return last.usages.clone();
        }
        if last.at.is_none_or(|at| at.elapsed() > SPAN_MAX) {
            last.counters = measure(kubelets, nodes).await;
            tokio::time::sleep(SPAN_MIN).await;
        }
        let now = measure(kubelets, nodes).await;
        last.usages = Arc::new(compare(&last.counters, &now));
        last.counters = now;
        last.at = Some(Instant::now());
        last.usages.clone()
    }
}

async fn measure(kubelets: &KubeletDialer, nodes: &[Value]) -> HashMap<String, Counters> {
    let asked: Vec<BoxFuture<'_, Option<(String, Counters)>>> =
        nodes.iter().map(|node| Box::pin(measure_node(kubelets, node)) as _).collect();
    stream::iter(asked).buffer_unordered(NODES_AT_ONCE).filter_map(std::future::ready).collect().await
}

async fn measure_node(kubelets: &KubeletDialer, node: &Value) -> Option<(String, Counters)> {
    match tokio::time::timeout(LIMIT, ask(kubelets, node)).await {
        Ok(Ok(text)) => Some((node.name().to_owned(), parse(&text))),
        Ok(Err(error)) => {
            tracing::debug!(node = node.name(), error = error.to_string(), "cannot read the usage of a node");
            None
        }
        Err(_) => None,
    }
}

/// Reads the metrics that metrics-server reads, too.
async fn ask(kubelets: &KubeletDialer, node: &Value) -> Result<String, BoxError> {
    let mut sender = open_http1(kubelets.dial(node).await?).await?;
    let request = Request::get("/metrics/resource").header("host", node.name()).body(Body::default())?;
    let response = sender.send_request(request).await?;
    if !response.status().is_success() {
        return Err(response.status().to_string().into());
    }
    let body = Limited::new(response.into_body(), BODY_MAX).collect().await?;
    Ok(String::from_utf8(body.to_bytes().into())?)
}

/// Parses metrics in Prometheus' text format.
fn parse(text: &str) -> Counters {
    let mut counters = Counters::new();
    for (name, labels, value, at) in text.lines().filter_map(sample) {
        let is_node = name.starts_with("node_");
        if !is_node && !name.starts_with("container_") {
            continue;
        }
        let label = |name: &str| if is_node { String::new() } else { label(labels, name).to_owned() };
        let counter = counters.entry((label("namespace"), label("pod"), label("container"))).or_default();
        match name.split_once('_').map(|(_, what)| what) {
            Some("cpu_usage_seconds_total") => (counter.seconds, counter.at) = (value, at),
            Some("memory_working_set_bytes") => counter.memory = value,
            _ => {}
        }
    }
    counters
}

/// Name, labels, value and time of a line, unless it is a comment.
fn sample(line: &str) -> Option<(&str, &str, f64, i64)> {
    let (series, numbers) = match line.split_once("} ") {
        Some((series, numbers)) => (series, numbers),
        None => line.split_once(' ').filter(|_| !line.starts_with('#'))?,
    };
    let (name, labels) = series.split_once('{').unwrap_or((series, ""));
    let (value, at) = numbers.split_once(' ')?;
    Some((name, labels, value.parse().ok()?, at.trim().parse().ok()?))
}

/// The value of a label. Names of namespaces, pods and containers need no escapes.
fn label<'a>(labels: &'a str, name: &str) -> &'a str {
    let mut pairs = labels.split(',').filter_map(|pair| pair.split_once('='));
    pairs.find(|(own, _)| *own == name).map_or("", |(_, value)| value.trim_matches('"'))
}

/// Computes the usage between two measurements.
fn compare(before: &HashMap<String, Counters>, now: &HashMap<String, Counters>) -> ClusterUsage {
    let mut usages = ClusterUsage::default();
    for (node, counters) in now {
        let Some(earlier) = before.get(node) else { continue };
        for (key, counter) in counters {
            let Some(used) = earlier.get(key).and_then(|earlier| between(earlier, counter)) else { continue };
            let (namespace, pod, container) = key.clone();
            if container.is_empty() {
                usages.nodes.insert(node.clone(), used);
            } else {
                usages.pods.entry((namespace, pod)).or_default().push((container, used));
            }
        }
    }
    usages.pods.values_mut().for_each(|containers| containers.sort_by(|a, b| a.0.cmp(&b.0)));
    usages
}

/// The counters of a restarted container begin anew; then there is no usage yet.
fn between(before: &UsageSample, now: &UsageSample) -> Option<ResourceUsage> {
    let millis = u64::try_from(now.at - before.at).ok().filter(|millis| *millis > 0)?;
    let span = Duration::from_millis(millis);
    let cores = (now.seconds - before.seconds) / span.as_secs_f64();
    (cores >= 0.0).then_some(ResourceUsage {
        at: now.at,
        span,
        nanocores: (cores * 1e9) as u64,
        memory: now.memory as u64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const METRICS: &str = "\
# HELP container_cpu_usage_seconds_total Cumulative cpu time consumed by the container in core-seconds
# TYPE container_cpu_usage_seconds_total counter
container_cpu_usage_seconds_total{container=\"main\",namespace=\"a\",pod=\"web\"} 10.5 1767225600000
container_cpu_usage_seconds_total{container=\"side\",namespace=\"a\",pod=\"web\"} 1 1767225600000
container_memory_working_set_bytes{container=\"main\",namespace=\"a\",pod=\"web\"} 4.096e+06 1767225600000
node_cpu_usage_seconds_total 100 1767225600000
node_memory_working_set_bytes 1.5e+09 1767225600000
pod_cpu_usage_seconds_total{namespace=\"a\",pod=\"web\"} 11.5 1767225600000
resource_scrape_error 0
";

    #[test]
    fn usage_is_the_mean_between_two_measurements() {
        let before = HashMap::from([("one".to_owned(), parse(METRICS))]);
        let later = METRICS
            .replace("1767225600000", "1767225602000")
            .replace(" 10.5 ", " 11.5 ")
            .replace(" 100 ", " 103 ")
            // This container was restarted.
            .replace("} 1 ", "} 0.5 ");
        let usages =
            compare(&before, &HashMap::from([("one".to_owned(), parse(&later)), ("two".to_owned(), parse(METRICS))]));
        let used = |nanocores, memory| ResourceUsage {
            at: 1_767_225_602_000,
            span: Duration::from_secs(2),
            nanocores,
            memory,
        };
        assert_eq!(usages.nodes, HashMap::from([("one".to_owned(), used(1_500_000_000, 1_500_000_000))]));
        let pod = ("a".to_owned(), "web".to_owned());
        assert_eq!(usages.pods, HashMap::from([(pod, vec![("main".to_owned(), used(500_000_000, 4_096_000))])]));
    }
}
