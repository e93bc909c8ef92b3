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

pub static LOSSY: LazyLock<Gauge> = LazyLock::new(|| {
    register("coracle_peers_lossy", "Machines that this node avoids because their links lose packets", Gauge::default())
});

pub static SERVER_IS_LOSSY: LazyLock<Gauge> = LazyLock::new(|| {
    register("coracle_server_is_lossy", "Whether this server's links to the others lose packets", Gauge::default())
});
