//! Runs several scenarios at once, because they wait more than they work. Each has its own process, namespaces, hosts
//! and directory.

use std::num::NonZero;
use std::time::Instant;

use anyhow::Context as _;
use testkit::{SEED, TestLabel, TestNotes, TestReport, TestSelection};

use super::scenarios::Scenario;
use super::suites::{BUSY, CORE, FLEET, LONG, PRELOADED};
use crate::host;

/// Variable with the scenario that a process runs.
const ONLY: &str = "CORACLE_E2E_SCENARIO";
/// Number of concurrent scenarios by default.
const LANES: NonZero<usize> = NonZero::new(6).unwrap();
/// Scenarios whose names begin so play all seeds in one cluster. The others run once for each seed.
const WITH_ALL_SEEDS: &str = "an_editor";
/// With a static program, these run without their wrong clock or slow disk.
const PARTLY_PRELOADED: [&str; 2] = ["partial_faults_of_machines_are_named", "an_administrators_year"];

/// A scenario, and its value of `SEED` if the caller chose seeds.
type Run = (&'static str, Option<String>);

/// Runs the scenarios for the arguments `[--lanes N] [--core | --long | --preloaded]` and those of [`TestSelection`].
pub fn run(words: &[String]) -> anyhow::Result<()> {
    let mut lanes = LANES;
    let mut suite = [LONG, CORE].concat();
    let mut rest = Vec::new();
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "--lanes" => lanes = words.next().unwrap_or("").parse().context("--lanes takes a number from 1 on")?,
            "--core" => suite = CORE.to_vec(),
            "--long" => suite = LONG.to_vec(),
            "--preloaded" => suite.retain(|(name, _)| PRELOADED.contains(name) || PARTLY_PRELOADED.contains(name)),
            _ => rest.push(word),
        }
    }
    let selection = TestSelection::parse(&rest)?;
    let is_named =
        |name: &str| selection.filters.iter().any(|filter| filter.starts_with("fleet_") && name.starts_with(filter));
    suite.extend(FLEET.iter().filter(|(name, _)| is_named(name)));
    let Some(chosen) = selection.choose(suite, |(name, _)| name)? else { return Ok(()) };
    let runs = chosen.into_iter().flat_map(|(name, _)| runs_of(name));
    let (busy, others): (Vec<Run>, Vec<Run>) = runs.partition(|(name, _)| BUSY.contains(name));

    let report = TestReport::new(busy.len() + others.len());
    let prefix = std::env::var(host::WORK_DIR).unwrap_or_else(|_| "hosts".to_owned());
    let reported = |run: Run, lane: usize| {
        let started = Instant::now();
        let work_dir = format!("{prefix}-{lane}");
        let outcome = run_apart(&run, &work_dir);
        report.add_with_logs(label(&run), started, outcome, &[host::repository().join("build").join(work_dir)]);
    };
    testkit::run_in_lanes(others.into_iter(), lanes, reported);
    testkit::run_in_lanes(busy.into_iter(), NonZero::<usize>::MIN, reported);
    report.finish()
}

fn runs_of(name: &'static str) -> Vec<Run> {
    match testkit::chosen_seeds() {
        None => vec![(name, None)],
        Some(seeds) if name.starts_with(WITH_ALL_SEEDS) => {
            vec![(name, Some(format!("{}-{}", seeds.start(), seeds.end())))]
        }
        Some(seeds) => seeds.map(|seed| (name, Some(seed.to_string()))).collect(),
    }
}

fn label((name, seed): &Run) -> TestLabel {
    let (title, variable) =
        seed.as_ref().map(|seed| (format!(" with seed {seed}"), format!("{SEED}={seed} "))).unwrap_or_default();
    let script = if FLEET.iter().any(|(known, _)| known == name) { "fleet" } else { "run" };
    TestLabel { name: format!("{name}{title}"), repeat: format!("{variable}test/suites/e2e/{script} {name}") }
}

/// Runs a scenario in its own process.
fn run_apart((name, seed): &Run, work_dir: &str) -> anyhow::Result<TestNotes> {
    if PRELOADED.contains(name) && host::is_static() {
        return Ok(TestNotes::skip(host::STATIC_PROGRAM));
    }

    let mut command = host::child_command(work_dir)?;
    testkit::run_child(command.env(ONLY, name).envs(seed.iter().map(|seed| (SEED, seed))))
}

/// Returns the scenario that this process runs, if any.
pub fn only() -> Option<(&'static str, Scenario)> {
    let name = std::env::var(ONLY).ok()?;
    CORE.iter().chain(LONG).chain(FLEET).find(|(known, _)| *known == name).copied()
}
