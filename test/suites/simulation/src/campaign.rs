//! Plays many seeds, one on each CPU, and reports those that fail and what all of them have reached.

use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::coverage::Coverage;
use crate::plan::GROUP;
use crate::planted::PlantedBug;
use crate::rules::no_panic::ALARMS;

const FAILED_SEEDS: &str = include_str!("../failed-seeds.tsv");
/// A campaign without `SEED` plays these to their end, however slow the machine is. Together they reach everything.
const FIRST_SEEDS: RangeInclusive<u64> = 5..=9;
/// CI goes on with these. They are fixed, so that a change is not blamed for a fault that it did not bring.
const FURTHER_SEEDS: RangeInclusive<u64> = 10..=u64::MAX;
/// So many seeds must reach everything. Another binary takes another course, so the first seeds may miss something.
const SEEDS_FOR_COVERAGE: u32 = 40;
/// So many seeds must find a planted bug.
const SEEDS_FOR_BUG: u64 = 20;

#[derive(clap::Args)]
pub struct CampaignOptions {
    #[arg(long)]
    seconds: Option<u64>,
    #[arg(long)]
    twice: bool,
    #[arg(long)]
    trace: bool,
    #[arg(long, conflicts_with_all = ["seconds", "twice"])]
    planted: bool,
}

/// What the process of a seed has printed.
struct SeedResult {
    hash: String,
    simulated: Duration,
    /// Its other lines: what it has reached, and its problems.
    lines: Vec<String>,
}

struct Campaign {
    /// They are played whatever the time is.
    first: std::vec::IntoIter<u64>,
    further: RangeInclusive<u64>,
    deadline: Option<Instant>,
    /// Whether it goes on after its deadline while something is not reached.
    insists: bool,
    begun: u32,
    passed: u32,
    failed: Vec<u64>,
    simulated: Duration,
    real: Duration,
    coverage: Coverage,
}

impl Campaign {
    /// The chosen seeds; or else the first ones, those that have ever failed, and then further ones.
    fn new(options: &CampaignOptions) -> Result<Self> {
        let chosen = testkit::chosen_seeds();
        let insists = chosen.is_none();
        let known = FAILED_SEEDS.lines().skip(1).map(|line| line.split('\t').next().unwrap_or_default().parse());
        let first: Vec<u64> = FIRST_SEEDS.map(Ok).chain(known).collect::<Result<_, _>>().context("failed-seeds.tsv")?;
        let seconds = options.seconds.or(insists.then_some(120));

        Ok(Self {
            first: if insists { first } else { Vec::new() }.into_iter(),
            further: chosen.unwrap_or_else(|| match options.seconds {
                Some(_) => u64::from(rand::random::<u32>()) * GROUP..=u64::MAX,
                None => FURTHER_SEEDS,
            }),
            deadline: seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds)),
            insists,
            begun: 0,
            passed: 0,
            failed: Vec::new(),
            simulated: Duration::ZERO,
            real: Duration::ZERO,
            coverage: Coverage::new(),
        })
    }

    fn next_seed(&mut self) -> Option<u64> {
        let has_time = self.deadline.is_none_or(|deadline| Instant::now() < deadline);
        let lacks_coverage = self.failed.is_empty() && !self.coverage.missing().is_empty();
        let goes_on = has_time || self.insists && lacks_coverage && self.begun < SEEDS_FOR_COVERAGE;
        let seed = self.first.next().or_else(|| self.further.next().filter(|_| goes_on))?;
        self.begun += 1;
        Some(seed)
    }

    fn conclude(self) -> Result<()> {
        let (minutes, speed) = (self.simulated.as_secs() / 60, self.simulated.div_duration_f64(self.real));
        if self.begun >= GROUP as u32 {
            print!("how often each thing was reached:\n{}", self.coverage);
        }
        println!("{minutes} simulated minutes, at {speed:.1} times real time on each CPU");
        println!("{} passed, {} failed", self.passed, self.failed.len());

        if let Some(seed) = self.failed.iter().min() {
            anyhow::bail!("the simulation fails with SEED={seed}");
        }
        let missing = self.coverage.missing().join(", ");
        let is_a_repeat = !self.insists && self.begun < SEEDS_FOR_COVERAGE;
        ensure!(is_a_repeat || missing.is_empty(), "no seed has reached {missing}");
        Ok(())
    }
}

pub fn run(options: &CampaignOptions) -> Result<()> {
    let directory = testkit::repository().join("build/simulation");
    fs::create_dir_all(&directory)?;
    let allowed = sched_getaffinity(None)?;
    let mut cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
    if options.planted {
        keep_to(cpus.next().context("no CPU")?)?;
        return PlantedBug::value_variants().iter().try_for_each(|bug| find(*bug, &directory, options));
    }

    check_alarms()?;
    let campaign = Mutex::new(Campaign::new(options)?);
    std::thread::scope(|scope| {
        let (campaign, directory) = (&campaign, &directory);
        let workers = Vec::from_iter(cpus.map(|cpu| scope.spawn(move || work(cpu, campaign, directory, options))));
        workers.into_iter().try_for_each(|worker| worker.join().expect("no panic"))
    })?;
    campaign.into_inner()?.conclude()
}

fn check_alarms() -> Result<()> {
    let binary = std::env::var_os("CORACLE_BINARY").context("CORACLE_BINARY is not set")?;
    for alarm in ALARMS {
        let status = Command::new("grep").args(["-qF", alarm]).arg(&binary).status().context("grep")?;
        ensure!(status.success(), "the rule no_panic looks for \"{alarm}\", which the binary cannot print");
    }
    Ok(())
}

fn keep_to(cpu: usize) -> Result<()> {
    let mut own = CpuSet::new();
    own.set(cpu);
    Ok(sched_setaffinity(None, &own)?)
}

/// Plays seeds with the bug until its rule is broken.
fn find(bug: PlantedBug, directory: &Path, options: &CampaignOptions) -> Result<()> {
    let log = directory.join(format!("{bug:?}.log"));
    for seed in testkit::chosen_seeds().unwrap_or(1..=SEEDS_FOR_BUG) {
        let result = play(seed, Some(bug), &log, options.trace)?;
        if let Some(line) = result.lines.iter().find(|line| line.contains(&format!("{}: ", bug.rule()))) {
            println!("PASS {bug:?} is found by seed {seed}\n  {line}");
            return Ok(());
        }
    }
    anyhow::bail!("the rule {} holds in spite of {bug:?}; the last log is {}", bug.rule(), log.display())
}

fn work(cpu: usize, campaign: &Mutex<Campaign>, directory: &Path, options: &CampaignOptions) -> Result<()> {
    keep_to(cpu)?;
    let next = || campaign.lock().expect("no panic").next_seed();
    while let Some(seed) = next() {
        let begun = Instant::now();
        let logs = ["", "-again"].map(|ending| directory.join(format!("{seed}{ending}.log")));
        let mut result = play(seed, None, &logs[0], options.trace)?;
        if options.twice {
            let again = play(seed, None, &logs[1], options.trace)?;
            result.simulated += again.simulated;
            if again.hash != result.hash {
                result.lines.push(format!("a second run has the hash {}; --trace shows where they part", again.hash));
            }
        }

        let mut campaign = campaign.lock().expect("no panic");
        campaign.simulated += result.simulated;
        campaign.real += begun.elapsed();
        result.lines.retain(|line| !campaign.coverage.count(line));
        report(seed, &result, &logs, options);
        if result.lines.is_empty() { campaign.passed += 1 } else { campaign.failed.push(seed) }
    }
    Ok(())
}

/// Keeps the logs of a failure, and those of a single seed. Only problems are left among the lines.
fn report(seed: u64, result: &SeedResult, logs: &[PathBuf; 2], options: &CampaignOptions) {
    let verdict = if result.lines.is_empty() { "PASS" } else { "FAIL" };
    println!("{verdict} seed {seed}: {} simulated seconds, hash {}", result.simulated.as_secs(), result.hash);
    for problem in &result.lines {
        println!("  {problem}");
    }

    if !result.lines.is_empty() {
        println!("  its log: {}", logs[0].display());
        println!(
            "  to repeat it: SEED={seed} test/suites/simulation/run{}",
            if options.twice { " --twice" } else { "" }
        );
    } else if testkit::chosen_seeds() != Some(seed..=seed) {
        for log in logs {
            let _ = fs::remove_file(log);
        }
    }
}

fn play(seed: u64, bug: Option<PlantedBug>, log: &Path, has_trace: bool) -> Result<SeedResult> {
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    command.args(["--pid", "--kill-child", "--mount-proc", "--net", "--uts"]).arg(std::env::current_exe()?);
    command
        .args(["kernel", &seed.to_string()])
        .args(bug.map(PlantedBug::flag))
        .args(has_trace.then(|| log.with_extension("trace")));
    let output = command.stdin(Stdio::null()).stdout(File::create(log)?).output().context("unshare")?;

    let mut lines = Vec::from_iter(String::from_utf8_lossy(&output.stderr).lines().map(str::to_owned));
    let summary = lines.pop_if(|line| line.starts_with(crate::sandbox::SUMMARY)).unwrap_or_default();
    let mut words = summary.split(' ').skip(1);
    let hash = words.next().unwrap_or("unknown").to_owned();
    let simulated = Duration::from_millis(words.next().unwrap_or("0").parse()?);
    if !output.status.success() {
        lines.push(format!("its process has ended with {}", output.status));
    }
    Ok(SeedResult { hash, simulated, lines })
}
