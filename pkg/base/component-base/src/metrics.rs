//! The process-wide registry of Prometheus metrics. Names equal upstream's.
//!
//! The encoder appends `_total` to counters: register `apiserver_request` to get `apiserver_request_total`.

use std::fmt::Write as _;
use std::sync::{LazyLock, Mutex, PoisonError};

use prometheus_client::encoding::text::encode;
use prometheus_client::registry::{Metric, Registry};

static REGISTRY: LazyLock<Mutex<Registry>> = LazyLock::new(|| Mutex::new(Registry::default()));

/// Registers `metric` under `name` and returns it. Metrics are cheap handles, so keep a clone.
pub fn register<M: Metric + Clone>(name: &str, help: &str, metric: M) -> M {
    let mut registry = REGISTRY.lock().unwrap_or_else(PoisonError::into_inner);
    registry.register(name, help, metric.clone());
    metric
}

/// All metrics in OpenMetrics text format, as served on `/metrics`.
pub fn render() -> String {
    let registry = REGISTRY.lock().unwrap_or_else(PoisonError::into_inner);
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = encode(&mut text, &registry);
    text
}

/// Like [`render`], in the older text format for clients that do not ask for OpenMetrics. There, counters are declared
/// under the names of their samples.
pub fn render_plain() -> String {
    plain(&render())
}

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
}
