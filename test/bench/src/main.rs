//! Measures Coracle, and with `--peer` another Kubernetes API server under the same load in the same run.
//!
//! `bench api` loads the API server and the scheduler, `bench node` runs a complete node in its own namespaces, `bench
//! network` measures its Services, policies, DNS and gateway, `bench group` compares three members with one, `bench
//! scheduling` measures decisions alone, and `bench build` the first build from source. Each writes its rows to a JSON file;
//! `hack/bench` runs them. These are not tests: no figure causes a failure.

mod api;
mod api_rows;
mod archive;
mod build;
mod changes;
mod chart;
mod churn;
mod claims;
mod compare;
mod corpus;
mod definitions;
mod dev;
mod drain;
mod drive;
mod fill;
mod finished_pods;
mod group;
mod growth;
mod hollow;
mod homelab;
mod images;
mod ingress;
mod load;
mod mix;
mod network;
mod node;
mod outage;
mod proxies;
mod report;
mod scale;
mod scheduling;
mod server;
mod subject;
mod tools;
mod volumes;
mod watches;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

use crate::api_rows::Row;
use crate::report::Report;

#[derive(Parser)]
#[command(name = "hack/bench", about = "Measures Coracle and prints a table")]
enum Options {
    /// Measure the API server and the scheduler
    Api(ApiOptions),
    /// Measure a load that looks like use: rollouts and installations, with all loops and the watches of operators
    ///
    /// A peer needs its controllers and its scheduler. It keeps all objects, so use a new one for each run.
    Mix(mix::Options),
    /// Run a part with two binaries in turns, and print the ratio of each row with its spread
    Compare(compare::Options),
    /// Draw the ratios of runs beside a peer
    Chart(chart::Options),
    /// Measure a node: startup, pods, idle cost
    Node {
        /// Instead, measure the memory that so many finished pods of a Job hold on an agent, such as 1500
        #[arg(long, value_name = "COUNT")]
        finished_pods: Option<usize>,
        /// File for the rows, as JSON
        #[arg(long, default_value = "build/bench-node.json")]
        output: PathBuf,
    },
    /// Measure a node's Services, network policies, DNS and gateway
    Network {
        /// Only the rows of the gateway
        #[arg(long)]
        gateway: bool,
        /// File for the rows, as JSON
        #[arg(long, default_value = "build/bench-network.json")]
        output: PathBuf,
    },
    /// Measure a node with forty pods, the objects of 14 projects, operators and monitoring
    Homelab(homelab::Options),
    /// Measure one more change of each kind, and each command, at a usual size and at ten times that size
    Changes(changes::Options),
    /// Fill a server that has 256 MiB with each kind of the corpus, and measure its memory
    Fill(fill::Options),
    /// Measure a server's memory while pods come and go
    Churn(churn::Options),
    /// Measure the cost of the largest requests, and the delays of other clients meanwhile
    Growth(growth::Options),
    /// Measure the start of a pod with a large image, from a registry and from another node
    Images {
        /// File for the rows, as JSON
        #[arg(long, default_value = "build/bench-images.json")]
        output: PathBuf,
    },
    /// Measure the start of development clusters, and a change of an image
    Dev {
        /// File for the rows, as JSON
        #[arg(long, default_value = "build/bench-dev.json")]
        output: PathBuf,
    },
    /// Compare the rate of writes with and without the log archive
    Archive {
        /// File for the rows, as JSON
        #[arg(long, default_value = "build/bench-archive.json")]
        output: PathBuf,
    },
    /// Measure backups of local volumes beside restic, and the API's latency meanwhile
    Volumes {
        /// Use a tenth of the data, to try things out
        #[arg(long)]
        quick: bool,
        /// File for the rows, as JSON
        #[arg(long, default_value = "build/bench-volumes.json")]
        output: PathBuf,
    },
    /// Measure the outage of PostgreSQL when its node is drained
    Drain {
        /// Use a tenth of the data, to try things out
        #[arg(long)]
        quick: bool,
        /// File for the rows, as JSON
        #[arg(long, default_value = "build/bench-drain.json")]
        output: PathBuf,
    },
    /// Compare three members with one, and measure an agent
    Group(GroupOptions),
    /// Measure the failed requests of an application's clients when machines fail or restart
    Outage(outage::Options),
    /// Measure the scheduler's decisions, without a server
    Scheduling {
        /// Measure only workloads with this in their name
        #[arg(long, default_value = "")]
        only: String,
        /// Schedule a tenth of the pods, to try things out
        #[arg(long)]
        quick: bool,
        /// File for the rows, as JSON
        #[arg(long, default_value = "build/bench-scheduling.json")]
        output: PathBuf,
    },
    /// Measure the first build from source
    Build {
        /// File for the rows, as JSON
        #[arg(long, default_value = "build/bench-build.json")]
        output: PathBuf,
    },
    /// Measure a cluster with thousands of hollow nodes
    Scale {
        #[command(flatten)]
        size: scale::Size,
        /// File for the rows, as JSON
        #[arg(long, default_value = "build/bench-scale.json")]
        output: PathBuf,
    },
}

#[derive(clap::Args)]
struct GroupOptions {
    /// Measure less, to try things out
    #[arg(long)]
    quick: bool,
    /// Number of times the leader is killed
    #[arg(long, value_name = "COUNT", default_value_t = 30)]
    failovers: usize,
    /// File for the rows, as JSON
    #[arg(long, default_value = "build/bench-group.json")]
    output: PathBuf,
}

#[derive(clap::Args)]
struct ApiOptions {
    #[command(flatten)]
    peer: subject::PeerOptions,
    /// Measure with controllers and scheduler running; the peer must have its own. Without this option, no server has
    /// them, except for the rows schedule and claims, which then measure Coracle only
    #[arg(long)]
    loops: bool,
    /// Protocol of all clients
    #[arg(long, value_name = "VERSION", value_parser = ["1.1", "2"], default_value = "1.1")]
    http: String,
    /// Number of Coracle's servers. Rows with 32 clients spread them over all servers; the others use the first
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=7))]
    servers: u8,
    /// Run a tenth of the load, to try things out
    #[arg(long)]
    quick: bool,
    /// Measure only these rows
    #[arg(long, value_name = "ROW", value_delimiter = ',')]
    rows: Vec<Row>,
    /// File for the rows, as JSON
    #[arg(long, default_value = "build/bench-api.json")]
    output: PathBuf,
}

fn main() -> ExitCode {
    // This program is also the first process of a host.
    if e2e::hosts::inside::is_inside() {
        return e2e::hosts::inside::main();
    }
    let outcome = match Options::parse() {
        Options::Api(options) => run_async(async |report| api::all(&options, report).await, &options.output),
        Options::Mix(options) => run_async(async |report| mix::all(&options, report).await, &options.output),
        Options::Compare(options) => compare::all(&options),
        Options::Chart(options) => chart::draw(&options),
        Options::Node { .. }
        | Options::Network { .. }
        | Options::Images { .. }
        | Options::Dev { .. }
        | Options::Archive { .. }
        | Options::Volumes { .. }
        | Options::Drain { .. }
        | Options::Homelab(_)
        | Options::Changes(_)
        | Options::Fill(_)
        | Options::Churn(_)
        | Options::Growth(_)
        | Options::Group(_)
        | Options::Outage(_)
            if !e2e::host::is_inside() =>
        {
            return e2e::host::enter();
        }
        Options::Node { finished_pods: None, output } => run(node::all, &output),
        Options::Node { finished_pods: Some(pods), output } => run(|report| finished_pods::all(pods, report), &output),
        Options::Images { output } => run(images::all, &output),
        Options::Dev { output } => run(dev::all, &output),
        Options::Archive { output } => run(archive::all, &output),
        Options::Volumes { quick, output } => run(|report| volumes::all(if quick { 10 } else { 1 }, report), &output),
        Options::Drain { quick, output } => run(|report| drain::all(if quick { 10 } else { 1 }, report), &output),
        Options::Network { gateway, output } => run(|report| network::all(report, gateway), &output),
        Options::Outage(options) => run(|report| outage::all(&options, report), &options.output),
        Options::Homelab(options) => run_async(async |report| homelab::all(&options, report).await, &options.output),
        Options::Changes(options) => run_async(async |report| changes::all(&options, report).await, &options.output),
        Options::Fill(options) => run_async(async |report| fill::all(&options, report).await, &options.output),
        Options::Churn(options) => run(|report| churn::all(&options, report), &options.output),
        Options::Growth(options) => run(|report| growth::all(&options, report), &options.output),
        Options::Group(GroupOptions { quick, failovers, output }) => {
            let (seconds, idle_seconds) = if quick { (2, 10) } else { (10, 60) };
            run(|report| group::all(group::Size { seconds, idle_seconds, failovers }, report), &output)
        }
        Options::Scheduling { only, quick, output } => {
            run(|report| scheduling::all(&only, if quick { 0.1 } else { 1.0 }, report), &output)
        }
        Options::Build { output } => run(build::first, &output),
        Options::Scale { size, output } => run_async(async |report| scale::all(size, report).await, &output),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Prints and writes the rows of a measurement, also those before a failure.
fn run(measure: impl FnOnce(&mut Report) -> anyhow::Result<()>, output: &Path) -> anyhow::Result<()> {
    let mut report = Report::default();
    let outcome = measure(&mut report);
    report.print();
    report.write(output)?;
    outcome
}

fn run_async(measure: impl AsyncFnOnce(&mut Report) -> anyhow::Result<()>, output: &Path) -> anyhow::Result<()> {
    run(|report| tokio::runtime::Runtime::new()?.block_on(measure(report)), output)
}
