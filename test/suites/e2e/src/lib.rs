//! End-to-end tests: they use the built binary, kubectl, and real pods on real containerd, as users do.
//!
//! Everything runs in new network, mount and process namespaces, so a run does not affect the machine and leaves
//! nothing behind. `e2e [FILTER…]` runs the scenarios whose names contain a filter, `e2e conformance [FILTER…]` the
//! matching conformance tests on two nodes, and `e2e hosts [--lanes N] [FILTER…]` the matching scenarios with several
//! hosts, N at a time. `e2e lab COMMAND…` runs any command beside two nodes. With `--three-servers` before the
//! filters, scenarios and conformance tests run against three servers, and each connection goes to the next one.
//! `--list` and `--skip FILTER` can stand among the filters. `e2e suite basic` runs the tests of `hack/test` in one pool
//! of lanes, and `e2e suite rest` the further ones of CI.

pub mod balancer;
pub mod busy;
pub mod cluster;
pub mod families;
mod gateway_definitions;
mod helm;
pub mod host;
pub mod hosts;
pub mod http;
mod kube_clients;
pub mod kubectl;
pub mod refusals;
mod resolver;
mod scenarios;
mod suite;
pub mod wire;

pub use kube_clients::{conformance_client, kube_client};

use std::time::Instant;

use testkit::{TestReport, TestSelection};

use crate::cluster::Cluster;

/// The argument that selects scenarios with several hosts.
const HOSTS: &str = "hosts";
const SUITE: &str = "suite";

/// Enters new namespaces, runs the chosen tests and reports.
pub fn main() -> std::process::ExitCode {
    if hosts::inside::is_inside() {
        return hosts::inside::main();
    }
    testkit::end_with_pool();
    let words: Vec<String> = std::env::args().skip(1).collect();
    let only = hosts::lanes::only();

    testkit::exit_code(match words.split_first() {
        Some((first, words)) if first == SUITE => suite::run(words),
        Some((first, words)) if first == HOSTS && only.is_none() => hosts::lanes::run(words),
        _ if !host::is_inside() => return host::enter(),
        Some((first, words)) if first == hosts::pair::CONFORMANCE => hosts::pair::conformance(words),
        Some((first, words)) if first == "lab" => hosts::pair::lab(words),
        _ => only.map_or_else(|| run(&words), run_one),
    })
}

/// The command by which people run this program with these arguments.
fn repeat_command(words: &[String]) -> String {
    match words.split_first() {
        Some((first, words)) if first == HOSTS => format!("test/suites/e2e/run {}", words.join(" ")),
        _ => format!("hack/test --e2e {}", words.join(" ")),
    }
}

/// Runs the chosen scenarios in order on one cluster.
fn run(words: &[String]) -> anyhow::Result<()> {
    let (has_three, words) = hosts::trio::chosen(words);
    let suite = scenarios::ALL.iter().filter(|(name, _)| !has_three || scenarios::OF_THE_API.contains(name));
    let Some(chosen) = TestSelection::parse(words)?.choose(suite, |(name, _)| name)? else { return Ok(()) };
    let _groups = hosts::inside::enter_own_groups()?;
    host::prepare()?;
    let started = Instant::now();
    let mut cluster = if has_three { Cluster::start_three() } else { Cluster::start() }?;
    println!("cluster ready after {:.1} s", started.elapsed().as_secs_f64());
    let report = TestReport::new(chosen.len());
    for (name, scenario) in &chosen {
        let logs = cluster.logs();
        let refused = || logs.iter().flat_map(|log| refusals::logged(log));
        let earlier: Vec<String> = refused().collect();
        let check = || refusals::check(name, refused().filter(|line| !earlier.contains(line)));
        let test = || scenario(&mut cluster).and_then(|()| check()).inspect_err(|_| cluster.explain());
        report.run(hosts::trio::label("", has_three, name), test);
    }
    cluster.stop();
    report.finish()?;
    cluster.trio.iter().try_for_each(|trio| trio.balancer.check_spread())
}

/// Runs this process's scenario with several hosts.
fn run_one((name, scenario): (&str, hosts::Scenario)) -> anyhow::Result<()> {
    testkit::end_with_parent();
    hosts::prepare()?;
    scenario()?;
    refusals::check_hosts(name)
}
