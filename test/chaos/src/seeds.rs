//! Plays each seed with a cluster, a process and a directory of its own.

use std::num::NonZero;
use std::path::Path;
use std::time::Instant;

use anyhow::Context as _;
use e2e::{host, hosts};
use testkit::{TestLabel, TestNotes, TestReport};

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
    #[arg(long, default_value = "1")]
    lanes: NonZero<usize>,
}

/// The seed that this process plays, unless it is the one that starts the others.
pub fn own_seed() -> Option<u64> {
    std::env::var(SEED).ok()?.parse().ok()
}

/// The label of this run, or of one of its seeds.
pub fn label(seed: Option<u64>) -> TestLabel {
    let mut words = std::env::args().skip(1);
    let test = words.next().unwrap_or_default();
    let mut label = TestLabel { name: format!("chaos {test}"), repeat: format!("test/chaos/run {test}") };

    while let Some(word) = words.next() {
        let (option, has_value) = word.split_once('=').map_or((&*word, false), |(option, _)| (option, true));
        if seed.is_none() || !["--seed", "--count", "--lanes"].contains(&option) {
            label.repeat += &format!(" {word}");
        } else if !has_value {
            words.next();
        }
    }
    if let Some(seed) = seed {
        label.name += &format!(" with seed {seed}");
        label.repeat += &format!(" --seed {seed}");
    }
    label
}

/// Plays each seed in a process of its own, whose servers run `binary`.
pub fn run_all(options: &Seeds, binary: &Path) -> anyhow::Result<()> {
    let report = TestReport::new(options.count.try_into()?);
    testkit::run_in_lanes(options.seed..options.seed + options.count, options.lanes, |seed, _| {
        let started = Instant::now();
        report.add(label(Some(seed)), started, run_apart(seed, binary));
    });
    report.finish()
}

fn run_apart(seed: u64, binary: &Path) -> anyhow::Result<TestNotes> {
    let directory = format!("{}-seed-{seed}", std::env::var(host::WORK_DIR).unwrap_or_else(|_| "chaos".to_owned()));
    let mut command = host::child_command(&directory)?;
    command.args(std::env::args_os().skip(1)).env(SEED, seed.to_string()).env("CORACLE_BINARY", binary);
    let notes = testkit::run_child(&mut command).with_context(|| format!("the logs are in build/{directory}"))?;
    // Hundreds of seeds would fill the disk.
    let _ = std::fs::remove_dir_all(host::repository().join("build").join(directory));
    Ok(notes)
}

/// Plays this process's seed on whole machines, and prints their state if it fails.
pub async fn run_one(play: impl AsyncFnOnce(&mut Machines, u64) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let mut machines = Machines::new()?;
    let outcome = play(&mut machines, own_seed().context("no seed")?).await;
    outcome.inspect_err(|_| hosts::explain(&machines.hosts))
}
