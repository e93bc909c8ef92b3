//! The number of stored objects of each resource. They are counted for each scrape, which reads no object.

use std::fmt;
use std::sync::{Arc, LazyLock};

use component_base::metrics::register;
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;

use super::ServerState;

/// The group, the resource and the number.
type SharedCounts = Arc<Mutex<Vec<(&'static str, &'static str, usize)>>>;

#[derive(Clone, Debug)]
struct ObjectCounts {
    counts: SharedCounts,
    /// The older metric has the group in its label `resource`.
    joins_labels: bool,
}

static COUNTS: LazyLock<SharedCounts> = LazyLock::new(|| {
    let counts = SharedCounts::default();
    for (name, joins_labels) in [("apiserver_resource_objects", false), ("apiserver_storage_objects", true)] {
        register(name, "Stored objects.", ObjectCounts { counts: counts.clone(), joins_labels });
    }
    counts
});

pub fn observe(server: &ServerState) {
    let catalogue = server.catalogue();
    let stored = catalogue.all().iter().filter(|it| !it.virtual_resource && it.group == it.storage_group);
    let counts = stored.map(|it| (it.group, it.plural, server.config.registry.count(it, None))).collect();
    *COUNTS.lock() = counts;
}

impl EncodeMetric for ObjectCounts {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (group, resource, count) in self.counts.lock().iter() {
            let joined = format!("{resource}.{group}");
            let labels = match self.joins_labels {
                true => vec![("resource", joined.trim_end_matches('.'))],
                false => vec![("group", *group), ("resource", *resource)],
            };
            encoder.encode_family(&labels)?.encode_gauge(count)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}
