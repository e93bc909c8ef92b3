//! Real servers that fail while clients write, read and watch, and a check of everything that these clients saw.
//!
//! `histories` injects random, overlapping faults and checks the clients' observations. `kills` kills the leader
//! repeatedly under load and measures the recovery. `clusters` breaks whole clusters with pods, and `permits` checks
//! that protected pods never run twice meanwhile. Start reading at [`history`], [`kills`], [`clusters`] and [`permits`].

mod caller;
mod clusters;
mod distance;
mod faults;
mod group;
mod history;
mod kills;
mod lanes;
mod machines;
mod permits;
mod plan;
mod probes;
mod registers;
mod seeds;
mod timings;
mod views;
mod watching;
mod writers;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use e2e::{host, hosts};

#[derive(Parser)]
#[command(name = "test/chaos/run", about = "Lets real servers fail under load, and checks what clients saw")]
enum Options {
    /// Inject random, overlapping faults: kills, pauses, partitions, slow disks, clock jumps, membership changes
    Histories(HistoryOptions),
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
struct HistoryOptions {
    /// First seed of the random schedules; the same seed gives the same schedule
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Duration of the faults in each history, in seconds
    #[arg(long, default_value_t = 60)]
    duration: u64,
    /// Number of histories, with consecutive seeds
    #[arg(long, default_value_t = 1)]
    count: u64,
    /// Number of concurrent histories
    #[arg(long, default_value_t = 1)]
    lanes: u64,
    /// Folder for the data of invalid histories
    #[arg(long, default_value = "build/chaos-violations")]
    keep: PathBuf,
}

#[derive(clap::Args, Clone)]
struct KillOptions {
    /// Seed for the times of the kills
    #[arg(long, default_value_t = 1)]
    seed: u64,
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
    let options = Options::parse();
    if let (Options::Histories(options), false) = (&options, lanes::is_one()) {
        return finish(lanes::run(options));
    }
    if let Options::Clusters(clusters::Options { seeds, .. }) | Options::Permits(permits::Options { seeds, .. }) =
        &options
        && seeds::own_seed().is_none()
    {
        return finish(Ok(seeds::run_all(seeds)));
    }
    if !host::is_inside() {
        return host::enter();
    }
    if lanes::is_one() {
        host::end_with_parent();
    }
    finish(hosts::prepare().and_then(|()| {
        // More threads than cores, because operations on hosts block their thread.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(8).enable_all().build()?;
        match options {
            Options::Histories(options) => runtime.block_on(history::run(&options)),
            Options::Clusters(options) => {
                runtime.block_on(seeds::run_one(async |machines, seed| clusters::play(machines, seed, &options).await))
            }
            Options::Permits(options) => {
                runtime.block_on(seeds::run_one(async |machines, seed| permits::play(machines, seed, &options).await))
            }
            Options::Timings(options) => runtime.block_on(timings::run(&options)),
            Options::Kills(options) => runtime.block_on(kills::run(&options)),
        }
    }))
}

/// The failures have already been printed.
fn finish(outcome: anyhow::Result<bool>) -> ExitCode {
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
