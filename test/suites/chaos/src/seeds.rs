//! Plays each seed with a cluster, a process and a directory of its own.

use std::num::NonZero;
use std::time::Instant;

use e2e::{host, hosts};
use testkit::{SEED, TestLabel, TestNotes, TestReport};

use crate::machines::Machines;

/// Set in the process that plays one seed.
const CHILD: &str = "CORACLE_CHAOS_CHILD";
const DEFAULT_SEED: u64 = 1;

#[derive(clap::Args, Clone)]
pub struct Seeds {
    /// Number of concurrent clusters
    #[arg(long, default_value = "1")]
    lanes: NonZero<usize>,
}

/// Whether [`run_all`] has started this process.
pub fn is_child() -> bool {
    std::env::var_os(CHILD).is_some()
}

/// The seed that this process plays. The same seed gives the same schedule.
pub fn own_seed() -> u64 {
    testkit::seed(DEFAULT_SEED)
}

/// The label of this run, or of one of its seeds.
pub fn label(seed: Option<u64>) -> TestLabel {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let test = words.first().map_or("", String::as_str);
    let (title, variable) =
        seed.map(|seed| (format!(" with seed {seed}"), format!("{SEED}={seed} "))).unwrap_or_default();
    TestLabel {
        name: format!("chaos {test}{title}"),
        repeat: format!("{variable}test/suites/chaos/run {}", words.join(" ")),
    }
}

/// Plays each seed in a process of its own.
pub fn run_all(options: &Seeds) -> anyhow::Result<()> {
    let seeds = testkit::chosen_seeds().unwrap_or(DEFAULT_SEED..=DEFAULT_SEED);
    let prefix = std::env::var(host::WORK_DIR).unwrap_or_else(|_| "chaos".to_owned());
    let report = TestReport::new(seeds.clone().count());
    testkit::run_in_lanes(seeds, options.lanes, |seed, lane| {
        let started = Instant::now();
        let work_dir = format!("{prefix}-{lane}");
        let outcome = run_apart(seed, &work_dir);
        report.add_with_logs(label(Some(seed)), started, outcome, &[host::repository().join("build").join(work_dir)]);
    });
    report.finish()
}

fn run_apart(seed: u64, work_dir: &str) -> anyhow::Result<TestNotes> {
    let mut command = host::child_command(work_dir)?;
    command
        .args(std::env::args_os().skip(1))
        .env(CHILD, "1")
        .env(SEED, seed.to_string())
        .env("CORACLE_BINARY", host::binary());
    testkit::run_child(&mut command)
}

/// Plays this process's seed on whole machines, and prints their state if it fails.
pub async fn run_one(play: impl AsyncFnOnce(&mut Machines, u64) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let mut machines = Machines::new()?;
    let outcome = play(&mut machines, own_seed()).await;
    outcome.inspect_err(|_| hosts::explain(&machines.hosts))
}
