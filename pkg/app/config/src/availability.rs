//! Flags of `coracle availability`.

use std::time::Duration;

use clap::Args;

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
