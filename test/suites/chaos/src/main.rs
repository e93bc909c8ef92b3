//! Real servers that fail while clients write, read and watch, and a check of everything that these clients saw.
//!
//! `histories` kills, freezes and cuts off servers, and checks the clients' observations. `kills` kills the leader
//! repeatedly under load and measures the recovery. `clusters` breaks whole clusters with pods, and `permits` checks
//! that protected pods never run twice meanwhile. Start reading at [`history`], [`kills`], [`clusters`] and [`permits`].

mod caller;
mod clusters;
mod distance;
mod group;
mod history;
mod kills;
mod machines;
mod permits;
mod probes;
mod seeds;
mod timings;
mod watching;
mod writers;

use std::process::ExitCode;

use clap::Parser;
use e2e::{host, hosts};
use testkit::TestReport;

#[derive(Parser)]
#[command(name = "test/suites/chaos/run", about = "Lets real servers fail under load, and checks what clients saw")]
enum Options {
    /// Kill, freeze and cut off servers, and check that clients see a linearizable history
    Histories,
    /// Kill the leader repeatedly under steady writes
    Kills(KillOptions),
    /// Elect and write on slow disks, over a long distance, or beside busy processes
    Timings(timings::Options),
    /// Break the machines of whole clusters with an application, and check that they heal by themselves
    Clusters(clusters::Options),
    /// Cut off and freeze machines with protected pods, and check that no pod writes after its successor
    Permits(permits::Options),
}

#[derive(clap::Args, Clone)]
struct KillOptions {
    /// Number of kills
    #[arg(long, default_value_t = 100)]
    count: usize,
    /// Do not start another kill after this many seconds
    #[arg(long, default_value_t = 3600)]
    duration: u64,
    /// Writes per second over all clients
    #[arg(long, default_value_t = 1000)]
    rate: u64,
    /// Report slow recoveries, but do not fail because of them
    #[arg(long)]
    untimed: bool,
}

fn main() -> ExitCode {
    if hosts::inside::is_inside() {
        return hosts::inside::main();
    }
    testkit::end_with_pool();
    let options = Options::parse();
    let is_parent = !seeds::is_child();
    testkit::exit_code(match &options {
        Options::Clusters(clusters::Options { seeds, .. }) | Options::Permits(permits::Options { seeds, .. })
            if is_parent =>
        {
            seeds::run_all(seeds)
        }
        _ if !host::is_inside() => return host::enter(),
        _ => run(&options),
    })
}

/// Runs one test in this process's namespaces.
fn run(options: &Options) -> anyhow::Result<()> {
    if seeds::is_child() {
        testkit::end_with_parent();
    }
    hosts::prepare()?;
    // More threads than cores, because operations on hosts block their thread.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(8).enable_all().build()?;
    match options {
        Options::Histories => {
            let seed = seeds::own_seed();
            reported(Some(seed), || runtime.block_on(history::run(seed)))
        }
        Options::Clusters(options) => {
            runtime.block_on(seeds::run_one(async |machines, seed| clusters::play(machines, seed, options).await))
        }
        Options::Permits(options) => {
            runtime.block_on(seeds::run_one(async |machines, seed| permits::play(machines, seed, options).await))
        }
        Options::Timings(options) => reported(None, || runtime.block_on(timings::run(options))),
        Options::Kills(options) => {
            let seed = seeds::own_seed();
            reported(Some(seed), || runtime.block_on(kills::run(options, seed)))
        }
    }
}

/// Runs a test that has no parent process to report it.
fn reported(seed: Option<u64>, test: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let report = TestReport::new(1);
    report.run(seeds::label(seed), test);
    report.finish()
}
