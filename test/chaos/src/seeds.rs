//! Plays each seed with a cluster, a process and a folder of its own.

use std::io::Read as _;

use anyhow::{Context as _, ensure};
use e2e::{host, hosts};
use parking_lot::Mutex;

use crate::machines::Machines;

/// Set in the process that plays one seed.
const SEED: &str = "CORACLE_CHAOS_SEED";

#[derive(clap::Args, Clone)]
pub struct Seeds {
    /// First seed; the same seed gives the same schedule
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of clusters, with consecutive seeds
    #[arg(long, default_value_t = 1)]
    count: u64,
    /// Number of concurrent clusters
    #[arg(long, default_value_t = 1)]
    lanes: u64,
}

/// The seed that this process plays, unless it is the one that starts the others.
pub fn own_seed() -> Option<u64> {
    std::env::var(SEED).ok()?.parse().ok()
}

/// Plays each seed in a process of its own. Returns whether all passed.
pub fn run_all(options: &Seeds) -> bool {
    let (seeds, failed) = (Mutex::new(options.seed..options.seed + options.count), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..options.lanes.max(1) {
            scope.spawn(|| {
                for seed in std::iter::from_fn(|| seeds.lock().next()) {
                    match run_apart(seed) {
                        Ok(summary) => println!("PASS seed {seed}: {summary}"),
                        Err(error) => {
                            println!("FAIL seed {seed}: {error:#}");
                            failed.lock().push(seed);
                        }
                    }
                }
            });
        }
    });
    let failed = failed.into_inner();
    println!("{} clusters passed; failed seeds: {failed:?}", options.count - failed.len() as u64);
    failed.is_empty()
}

fn run_apart(seed: u64) -> anyhow::Result<String> {
    let folder = format!("{}-seed-{seed}", std::env::var(host::WORK_DIR).unwrap_or_else(|_| "chaos".to_owned()));
    let mut child = host::Apart::start(&folder, |command| {
        command.args(std::env::args_os().skip(1)).env(SEED, seed.to_string());
    })?;
    let mut said = String::new();
    child.out().context("no output")?.read_to_string(&mut said)?;
    ensure!(child.wait()?.success(), "the logs are in build/{folder}\n{said}");
    Ok(said.lines().last().unwrap_or_default().to_owned())
}

/// Plays this process's seed. Returns whether it passed.
pub async fn run_one(play: impl AsyncFnOnce(&mut Machines, u64) -> anyhow::Result<()>) -> anyhow::Result<bool> {
    host::end_with_parent();
    let mut machines = Machines::new()?;
    let outcome = play(&mut machines, own_seed().context("no seed")?).await;
    if let Err(error) = &outcome {
        println!("error: {error:#}");
        hosts::explain(&machines.hosts);
    }
    Ok(outcome.is_ok())
}
