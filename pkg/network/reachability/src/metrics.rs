//! The verdicts as metrics.

use std::sync::LazyLock;

use component_base::metrics::register;
use prometheus_client::metrics::gauge::Gauge;

pub static UNREACHABLE: LazyLock<Gauge> = LazyLock::new(|| {
    register("coracle_peers_unreachable", "Machines whose endpoints this node avoids", Gauge::default())
});

pub static UNCHECKED: LazyLock<Gauge> = LazyLock::new(|| {
    register("coracle_peers_unchecked", "Machines that have never answered a check of this node", Gauge::default())
});
