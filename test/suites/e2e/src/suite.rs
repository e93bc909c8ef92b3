//! `e2e suite`: the tests with a cluster that `hack/test` and CI run, as jobs in one pool of lanes.
//!
//! A job is another run of this program or of `chaos`, with its own namespaces and its own directory in `build/`.

use std::num::NonZero;
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use testkit::{PoolJob, TestLabel, TestNotes, TestReport, TestSelection};

use crate::hosts::pair::CONFORMANCE;
use crate::hosts::suites::CORE;
use crate::hosts::trio;
use crate::{HOSTS, host, scenarios};

const USAGE: &str = "usage: e2e suite basic|rest… [--lanes N] [--list] [--skip JOB] [JOB…]";
/// One scenario for each use: a development cluster, three servers that lose one, and an agent that joins.
const USES: [&str; 3] = ["dev_clusters_run_in_namespaces", "a_server_loses_its_power", "an_agent_that_was_away_heals"];
/// The scenarios of a single host share this many clusters.
const SCENARIO_JOBS: usize = 3;
/// What depends most on servers that answer as one.
const SCENARIOS_ON_THREE: [&str; 3] = ["node_ports", "roles_grant", "quota_and_limits"];
const CONFORMANCE_ON_THREE: [&str; 7] =
    ["next_request::", "node_ports::", "custom_life::", "definitions::", "namespaces::", "watchers::", "aggregation::"];
/// Ends a job that hangs.
const JOB_SECONDS: &str = "2400";

struct Job {
    name: String,
    is_basic: bool,
    program: &'static str,
    arguments: Vec<String>,
    /// The value of `SEED`. It is never the caller's, because the number of tests depends on it.
    seeds: &'static str,
    tests: usize,
}

impl Job {
    fn e2e(name: &str, arguments: &[&str], tests: usize) -> Self {
        let arguments = arguments.iter().map(|word| (*word).to_owned()).collect();
        Self { name: name.to_owned(), is_basic: false, program: "e2e", arguments, seeds: "", tests }
    }

    fn chaos(seeds: &'static str, line: &str, tests: usize) -> Self {
        let arguments: Vec<&str> = line.split(' ').collect();
        Self { program: "chaos", seeds, ..Self::e2e(&format!("chaos_{}", arguments[0]), &arguments, tests) }
    }

    fn conformance(name: &str, options: &[&str], filters: &[&str]) -> anyhow::Result<Self> {
        let tests = conformance::run::choose(filters)?.map_or(0, |tests| tests.len());
        Ok(Self::e2e(name, &[&[CONFORMANCE], options, filters].concat(), tests))
    }

    fn label(&self) -> TestLabel {
        let repeat = match self.program {
            "chaos" => format!("SEED={} test/suites/chaos/run {}", self.seeds, self.arguments.join(" ")),
            _ => crate::repeat_command(&self.arguments),
        };
        TestLabel { name: self.name.clone(), repeat }
    }

    /// Removes the job's files unless something has failed.
    fn run(&self, directory: &str, report: &TestReport) {
        let mut command = Command::new("timeout");
        command.args(["--foreground", "--signal=KILL", JOB_SECONDS]);
        command.arg(host::built_binary().with_file_name(self.program)).args(&self.arguments);
        command.env(host::WORK_DIR, directory).env(testkit::SEED, self.seeds).env(scenarios::KILLS, "8");

        // `e2e hosts` and `chaos` append the number of their lane.
        let build = host::repository().join("build");
        let directories = [build.join(directory), build.join(format!("{directory}-0"))];
        if (PoolJob { label: self.label(), tests: self.tests, command, work_dirs: directories.to_vec() }).run(report) {
            directories.iter().for_each(|directory| _ = std::fs::remove_dir_all(directory));
        } else if let Some(kept) = directories.iter().find(|directory| directory.exists()) {
            println!("the files of {} are in {}", self.name, kept.display());
        }
    }
}

/// The longest come first, so that all lanes end at about the same time.
fn jobs() -> anyhow::Result<Vec<Job>> {
    let mut jobs = vec![Job { is_basic: true, ..Job::conformance(CONFORMANCE, &[], &[])? }];
    for (number, part) in (1..).zip(scenarios::ALL.chunks(scenarios::ALL.len().div_ceil(SCENARIO_JOBS))) {
        let names: Vec<&str> = part.iter().map(|(name, _)| *name).collect();
        jobs.push(Job::e2e(&format!("scenarios_{number}"), &names, names.len()));
    }
    jobs.push(Job::chaos("6", "permits", 1));

    let with_hosts = |(name, _): &(&str, _)| Job { is_basic: USES.contains(name), ..Job::e2e(name, &[HOSTS, name], 1) };
    let (longer, shorter) = CORE.split_at(CORE.len() / 2);
    jobs.extend(longer.iter().map(with_hosts));
    jobs.extend([
        Job::conformance("conformance_on_three_servers", &[trio::OPTION], &CONFORMANCE_ON_THREE)?,
        // The speed of a shared machine proves nothing.
        Job::chaos("1", "kills --count 3 --rate 100 --untimed", 1),
    ]);
    jobs.extend(shorter.iter().map(with_hosts));

    let on_three = [&[trio::OPTION], &SCENARIOS_ON_THREE[..]].concat();
    jobs.push(Job::e2e("scenarios_on_three_servers", &on_three, SCENARIOS_ON_THREE.len()));
    ensure!(USES.iter().all(|name| jobs.iter().any(|job| job.name == *name)), "one of {USES:?} is no core scenario");
    Ok(jobs)
}

/// Jobs wait about half of their time, so two share a CPU. With more, the limits of failovers would be missed.
fn default_lanes() -> NonZero<usize> {
    let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
    NonZero::new((2 * cpus).min(8)).unwrap_or(NonZero::<usize>::MIN)
}

pub fn run(words: &[String]) -> anyhow::Result<()> {
    let (mut basic, mut rest, mut lanes) = (false, false, default_lanes());
    let mut others = Vec::new();
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "basic" => basic = true,
            "rest" => rest = true,
            "--lanes" => lanes = words.next().unwrap_or("").parse().context("--lanes takes a number from 1 on")?,
            _ => others.push(word),
        }
    }
    if !basic && !rest {
        bail!(USAGE);
    }

    let wanted = jobs()?.into_iter().enumerate().filter(|(_, job)| if job.is_basic { basic } else { rest });
    let Some(chosen) = TestSelection::parse(&others)?.choose(wanted, |(_, job)| &job.name)? else { return Ok(()) };
    let lacks_faults = chosen.iter().any(|(_, job)| job.program == "chaos") && host::is_static();
    let report = TestReport::new(chosen.iter().map(|(_, job)| job.tests).sum::<usize>() + usize::from(lacks_faults));
    if lacks_faults {
        let label = TestLabel { name: "slow disks and clock jumps".to_owned(), repeat: String::new() };
        report.add(label, std::time::Instant::now(), Ok(TestNotes::skip(host::STATIC_PROGRAM)));
    }

    // The names are short, because the paths of sockets below them may have only 107 bytes.
    let prefix = std::env::var(host::WORK_DIR).unwrap_or_else(|_| "j".to_owned());
    testkit::run_in_lanes(chosen.iter(), lanes, |(number, job), _| job.run(&format!("{prefix}{number}"), &report));
    report.finish()
}
