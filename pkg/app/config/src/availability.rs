//! Flags of `coracle availability`.

use std::time::Duration;

use clap::Args;

use crate::ServerOptions;
use crate::joining::AdminOptions;
use crate::store::StoreOutputFormat;

#[derive(Clone, Debug, Args)]
pub struct AvailabilityOptions {
    /// Show only these nodes
    #[arg(value_name = "NODE")]
    pub nodes: Vec<String>,
    /// Show and judge only the workloads of this namespace
    #[arg(long, short = 'n', value_name = "NAME")]
    pub namespace: Option<String>,
    /// Also exit with 3 if a workload would take longer than this to return
    #[arg(long, value_name = "DURATION", value_parser = crate::parsers::parse_duration)]
    pub within: Option<Duration>,
    /// Output format
    #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
    pub output: StoreOutputFormat,
    #[command(flatten)]
    pub admin: AdminOptions,
}

impl ServerOptions {
    /// The flags of this server that a prediction depends on.
    pub fn failover_settings(&self) -> availability::FailoverSettings {
        let has = |part: &str| !self.disable.iter().any(|disabled| disabled == part);
        availability::FailoverSettings {
            node_grace_seconds: self.monitor.node_monitor_grace_period.as_secs(),
            default_toleration_seconds: self.tolerations.default_unreachable_toleration_seconds,
            makes_spares: has("spare-pods"),
            checks_peers: has("peer-checks"),
            shares_images: self.node.images.embedded_registry,
            has_scheduler_config: self.scheduler_config.is_some(),
        }
    }
}
