//! End-to-end tests: they use the built binary, kubectl, and real pods on real containerd, as users do.
//!
//! Everything runs in new network, mount and process namespaces, so a run does not affect the machine and leaves
//! nothing behind. `e2e [FILTER…]` runs the scenarios whose names contain a filter, `e2e conformance [FILTER…]` the
//! matching conformance tests on two nodes, and `e2e hosts [--lanes N] [FILTER…]` the matching scenarios with several
//! hosts, N at a time. `e2e lab COMMAND…` runs any command beside two nodes. With `--three-servers` before the
//! filters, scenarios and conformance tests run against three servers, and each connection goes to the next one.

pub mod balancer;
pub mod busy;
pub mod cluster;
pub mod families;
pub mod host;
pub mod hosts;
pub mod http;
mod kube_clients;
pub mod refusals;
mod scenarios;
pub mod wire;

pub use conformance::kubectl;
pub use kube_clients::{conformance_client, kube_client};

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::cluster::Cluster;

/// The argument that selects scenarios with several hosts.
const HOSTS: &str = "hosts";

/// Enters new namespaces, runs the chosen tests and reports.
pub fn main() -> std::process::ExitCode {
    if hosts::inside::is_inside() {
        return hosts::inside::main();
    }
    let words: Vec<String> = std::env::args().skip(1).collect();
    let only = hosts::lanes::only();
    let outcome = match words.split_first() {
        Some((first, words)) if first == HOSTS && only.is_none() => hosts::lanes::run(words),
        _ if !host::is_inside() => return host::enter(),
        Some((first, words)) if first == hosts::pair::CONFORMANCE => hosts::pair::conformance(words).map(|()| 0),
        Some((first, words)) if first == "lab" => hosts::pair::lab(words).map(|()| 0),
        _ => only.map_or_else(|| run(&words), run_one),
    };
    match outcome {
        Ok(0) => std::process::ExitCode::SUCCESS,
        Ok(_) => std::process::ExitCode::FAILURE,
        Err(error) => {
            // To stdout, like the rest of the report.
            println!("error: {error:#}");
            std::process::ExitCode::FAILURE
        }
    }
}

/// Runs the chosen scenarios in order on one cluster. Returns the number of failures.
fn run(words: &[String]) -> anyhow::Result<usize> {
    let (has_three, filters) = hosts::trio::chosen(words);
    let chosen: Vec<_> = scenarios::ALL
        .iter()
        .filter(|(name, _)| filters.is_empty() || filters.iter().any(|f| name.contains(f)))
        .filter(|(name, _)| !has_three || scenarios::OF_THE_API.contains(name))
        .collect();
    anyhow::ensure!(!chosen.is_empty(), "no scenario is named like {filters:?}");
    host::prepare()?;
    let started = Instant::now();
    let mut cluster = if has_three { Cluster::start_three() } else { Cluster::start() }?;
    println!("cluster ready after {:.1} s", started.elapsed().as_secs_f64());
    let mut report = Report::default();
    for (name, scenario) in &chosen {
        let logs = cluster.logs();
        let refused = || logs.iter().flat_map(|log| refusals::logged(log));
        let earlier: Vec<String> = refused().collect();
        let check = || refusals::check(name, refused().filter(|line| !earlier.contains(line)));
        if !report.run(name, || scenario(&mut cluster).and_then(|()| check())) {
            cluster.explain();
        }
    }
    cluster.stop();
    cluster.trio.iter().try_for_each(|trio| trio.balancer.check_spread())?;
    Ok(report.finish())
}

/// Runs this process's scenario with several hosts.
fn run_one((name, scenario): (&str, hosts::Scenario)) -> anyhow::Result<usize> {
    host::end_with_parent();
    hosts::prepare()?;
    scenario()?;
    refusals::check_hosts(name)?;
    Ok(0)
}

/// Set if the running scenario left out a part.
static HAS_SKIPPED: AtomicBool = AtomicBool::new(false);

/// Reports a part that this machine cannot run. The scenario then counts as skipped, unless it fails.
fn skip(part: &str) {
    println!("     SKIPPED: {part}");
    HAS_SKIPPED.store(true, Ordering::Relaxed);
}

/// Results of scenarios.
#[derive(Default)]
struct Report {
    passed: usize,
    skipped: usize,
    failed: Vec<String>,
}

impl Report {
    /// Runs a scenario, prints its result, and returns whether it passed.
    fn run(&mut self, name: &'static str, scenario: impl FnOnce() -> anyhow::Result<()>) -> bool {
        let begun = Instant::now();
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(scenario));
        self.add(name, begun.elapsed(), outcome.unwrap_or_else(|_| Err(anyhow::anyhow!("panicked"))))
    }

    /// Prints the result of a scenario and returns whether it passed.
    fn add(&mut self, name: &str, took: Duration, outcome: anyhow::Result<()>) -> bool {
        let seconds = took.as_secs_f64();
        let has_skipped = HAS_SKIPPED.swap(false, Ordering::Relaxed);
        match &outcome {
            Ok(()) if has_skipped => {
                println!("SKIP {name} ({seconds:.1} s): the other parts passed");
                self.skipped += 1;
            }
            Ok(()) => {
                println!("PASS {name} ({seconds:.1} s)");
                self.passed += 1;
            }
            Err(error) => {
                println!("FAIL {name} ({seconds:.1} s): {error:#}");
                self.failed.push(name.to_owned());
            }
        }
        outcome.is_ok()
    }

    /// Prints the totals and returns the number of failures.
    fn finish(self) -> usize {
        for name in &self.failed {
            println!("failed: {name}");
        }
        println!("{} passed, {} failed, {} skipped", self.passed, self.failed.len(), self.skipped);
        self.failed.len()
    }
}
