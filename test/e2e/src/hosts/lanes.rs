//! Runs several scenarios at once, because they wait more than they work. Each has its own process, namespaces, hosts
//! and folder.

use std::io::{Read as _, Write as _};
use std::num::NonZero;
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context as _, bail, ensure};

use super::scenarios::{BUSY, CORE, FLEET, LONG, Scenario};
use crate::{Report, host};

/// Variable with the scenario that a process runs.
const ONLY: &str = "CORACLE_E2E_SCENARIO";
/// Variable with the seed of a scenario that makes random choices.
const SEED: &str = "CORACLE_SEED";
/// Number of concurrent scenarios by default.
const LANES: NonZero<usize> = NonZero::new(3).unwrap();

/// A scenario, and its seed if the caller chose one.
type Run = (&'static str, Option<u64>);

/// Returns the number of lanes and the runs for the arguments `[--lanes N] [--seeds A[-B]] [--core | --long] [FILTER…]`.
fn choose(words: &[String]) -> anyhow::Result<(NonZero<usize>, Vec<Run>)> {
    let mut seeds = vec![None];
    let (mut lanes, mut suite, mut filters) = (LANES, [LONG, CORE].concat(), Vec::new());
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "--lanes" => lanes = words.next().unwrap_or("").parse().context("--lanes takes a number from 1 on")?,
            "--seeds" => seeds = parse_seeds(words.next().unwrap_or("")).context("--seeds takes N or FIRST-LAST")?,
            "--core" => suite = CORE.to_vec(),
            "--long" => suite = LONG.to_vec(),
            _ if word.starts_with('-') => bail!("unknown option {word}; see test/cluster/run --help"),
            _ => filters.push(word),
        }
    }
    let mut chosen: Vec<&'static str> = suite.iter().map(|(name, _)| *name).collect();
    chosen.retain(|name| filters.is_empty() || filters.iter().any(|filter| name.contains(filter)));
    let is_named = |name: &&str| filters.iter().any(|filter| filter.starts_with("fleet_") && name.starts_with(filter));
    chosen.extend(FLEET.iter().map(|(name, _)| *name).filter(is_named));
    ensure!(!chosen.is_empty(), "no scenario of several hosts is named like {filters:?}");
    Ok((lanes, chosen.into_iter().flat_map(|name| seeds.iter().map(move |seed| (name, *seed))).collect()))
}

fn parse_seeds(text: &str) -> Option<Vec<Option<u64>>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let seeds = first.parse().ok()?..=last.parse().ok()?;
    (!seeds.is_empty()).then(|| seeds.map(Some).collect())
}

/// The seed of this process's scenario: that of `--seeds`, or a random one.
pub fn seed() -> anyhow::Result<u64> {
    std::env::var(SEED).map_or_else(|_| Ok(rand::random::<u32>().into()), |seed| seed.parse().context(SEED))
}

/// Runs the scenarios that the arguments select, and returns the number of failures.
pub fn run(words: &[String]) -> anyhow::Result<usize> {
    let (lanes, chosen) = choose(words)?;
    let (busy, others) = chosen.into_iter().partition(|(name, _)| *name == BUSY);
    let report = Mutex::new(Report::default());
    run_in_lanes(others, lanes, &report);
    run_in_lanes(busy, NonZero::<usize>::MIN, &report);
    Ok(report.into_inner().unwrap_or_else(|e| e.into_inner()).finish())
}

fn run_in_lanes(runs: Vec<Run>, lanes: NonZero<usize>, report: &Mutex<Report>) {
    let left = Mutex::new(runs.into_iter());
    std::thread::scope(|scope| {
        for lane in 0..lanes.get() {
            let left = &left;
            scope.spawn(move || {
                // Release the lock before the scenario runs.
                let next = || left.lock().unwrap_or_else(|e| e.into_inner()).next();
                while let Some((name, seed)) = next() {
                    let begun = Instant::now();
                    let outcome = run_apart((name, seed), lane);
                    let name = seed.map_or_else(|| name.to_owned(), |seed| format!("{name} with seed {seed}"));
                    report.lock().unwrap_or_else(|e| e.into_inner()).add(&name, begun.elapsed(), outcome);
                }
            });
        }
    });
}

/// Runs a scenario in its own process and prints its output if it fails.
fn run_apart((name, seed): Run, lane: usize) -> anyhow::Result<()> {
    let work_dir = std::env::var(host::WORK_DIR).unwrap_or_else(|_| "hosts".to_owned());
    let mut scenario = host::Apart::start(&format!("{work_dir}-{lane}"), |command| {
        command.env(ONLY, name).envs(seed.map(|seed| (SEED, seed.to_string())));
    })?;
    let mut said = String::new();
    // Keep the output that was read before an error.
    let _ = scenario.out().map(|mut out| out.read_to_string(&mut said));
    let status = scenario.wait()?;
    if !status.success() {
        let _ = std::io::stdout().lock().write_all(said.as_bytes());
    }
    ensure!(status.success(), "see above");
    Ok(())
}

/// Returns the scenario that this process runs, if any.
pub fn only() -> Option<(&'static str, Scenario)> {
    let name = std::env::var(ONLY).ok()?;
    CORE.iter().chain(LONG).chain(FLEET).find(|(known, _)| *known == name).copied()
}
