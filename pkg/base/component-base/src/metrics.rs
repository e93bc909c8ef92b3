//! The process-wide registry of Prometheus metrics. Names equal upstream's.
//!
//! The encoder appends `_total` to counters: register `apiserver_request` to get `apiserver_request_total`.

mod process;

use std::fmt::{Debug, Write as _};
use std::hash::Hash;
use std::sync::{LazyLock, Mutex, PoisonError};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry};

/// Each metric with its name, in a registry of its own, so that a target renders only those that it shows.
static METRICS: Mutex<Vec<(String, Registry)>> = Mutex::new(Vec::new());
static OF_PROCESS: LazyLock<Registry> = LazyLock::new(|| {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(process::ProcessCollector));
    registry
});

/// Histograms of seconds, by labels.
pub type Durations<L> = Family<L, Histogram, fn() -> Histogram>;

/// Labels with fixed values.
pub type Labels<const N: usize> = [(&'static str, &'static str); N];

/// Registers histograms for durations from a millisecond to four minutes.
pub fn durations<L>(name: &str, help: &str) -> Durations<L>
where
    L: Clone + Debug + Eq + Hash + EncodeLabelSet + Send + Sync + 'static,
{
    register(name, help, Durations::new_with_constructor(|| Histogram::new(exponential_buckets(0.001, 4.0, 10))))
}

/// Registers `metric` under `name` and returns it. Metrics are cheap handles, so keep a clone.
pub fn register<M: Metric + Clone>(name: &str, help: &str, metric: M) -> M {
    let mut registry = Registry::default();
    registry.register(name, help, metric.clone());
    METRICS.lock().unwrap_or_else(PoisonError::into_inner).push((name.to_owned(), registry));
    metric
}

/// All metrics in OpenMetrics text format, as served on `/metrics`.
pub fn render() -> String {
    render_of(|_| true)
}

fn render_of(wanted: impl Fn(&str) -> bool) -> String {
    let metrics = METRICS.lock().unwrap_or_else(PoisonError::into_inner);
    let chosen = metrics.iter().filter(|(name, _)| wanted(name)).map(|(_, registry)| registry);
    let mut text = String::new();
    // Writing to a String cannot fail.
    for registry in chosen.chain([&*OF_PROCESS]) {
        let _ = encode_registry(&mut text, registry);
    }
    let _ = encode_eof(&mut text);
    text
}

/// Like [`render`], in the older text format for clients that do not ask for OpenMetrics. There, counters are declared
/// under the names of their samples.
pub fn render_plain() -> String {
    plain(&render())
}

/// Like [`render_plain`], with only those of the process, and those whose names are `wanted`. Components of one process are separate targets
/// for Prometheus, and its rules would count a metric once for each target that has it.
pub fn render_plain_of(wanted: impl Fn(&str) -> bool) -> String {
    plain(&render_of(wanted))
}

/// `/metrics/slis` of a component without checks of its own.
pub const PING_SLI: &str = "# HELP kubernetes_healthcheck Result of a health check\n# TYPE kubernetes_healthcheck gauge\n\
    kubernetes_healthcheck{name=\"ping\",type=\"healthz\"} 1\n";

fn plain(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut help = None;
    for line in text.lines() {
        if let Some(of_next) = line.strip_prefix("# HELP ") {
            help = of_next.split_once(' ');
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|line| line.split_once(' ')) {
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                "unknown" => ("", "untyped"),
                _ => ("", kind),
            };
            // Writing to a String cannot fail.
            if let Some((_, help)) = help.take() {
                let _ = writeln!(out, "# HELP {name}{suffix} {help}");
            }
            let _ = writeln!(out, "# TYPE {name}{suffix} {kind}");
        } else if !line.starts_with('#') {
            out.push_str(line);
            out.push('\n');
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plain_form_declares_counters_by_the_names_of_their_samples() {
        let open = "# HELP a_b Some text.\n# TYPE a_b counter\na_b_total{x=\"# TYPE\"} 1\n# HELP g G.\n# TYPE g gauge\n\
                    # UNIT g s\ng 2\n# HELP u U.\n# TYPE u unknown\nu 3\n# EOF\n";
        let want = "# HELP a_b_total Some text.\n# TYPE a_b_total counter\na_b_total{x=\"# TYPE\"} 1\n# HELP g G.\n\
                    # TYPE g gauge\ng 2\n# HELP u U.\n# TYPE u untyped\nu 3\n";
        assert_eq!(plain(open), want);
    }

    #[test]
    fn a_part_of_the_metrics_describes_the_process() {
        let _ =
            ["shown", "hidden"].map(|name| durations::<Labels<1>>(name, "").get_or_create(&[("a", "b")]).observe(1.0));
        let text = render_plain_of(|name| name == "shown");
        assert!(text.contains("shown_count") && !text.contains("hidden"), "{text}");
        let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
        assert!(value("process_resident_memory_bytes") > Some(1e5), "{text}");
        assert!(value("process_start_time_seconds") > Some(1.7e9) && value("process_open_fds") >= Some(3.0), "{text}");
        assert!(text.contains("# TYPE process_cpu_seconds_total counter\n"), "{text}");
        assert!(render_plain().contains("kubernetes_build_info{git_version=\"v1.37.0+coracle"));
    }
}
