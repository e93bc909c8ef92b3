//! Plays many seeds, one on each CPU, and reports those that fail.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

const FAILED_SEEDS: &str = include_str!("../failed-seeds.tsv");

#[derive(clap::Args)]
pub struct CampaignOptions {
    #[arg(long)]
    seconds: Option<u64>,
    #[arg(long)]
    twice: bool,
    #[arg(long)]
    trace: bool,
}

/// What the process of a seed has printed.
struct SeedResult {
    hash: String,
    simulated: Duration,
    problems: Vec<String>,
}

#[derive(Default)]
struct Totals {
    passed: u32,
    failed: Vec<u64>,
    simulated: Duration,
    real: Duration,
}

pub fn run(options: &CampaignOptions) -> Result<()> {
    let directory = testkit::repository().join("build/simulation");
    fs::create_dir_all(&directory)?;
    let seeds = Mutex::new(seeds(options)?);
    let totals = Mutex::new(Totals::default());
    let allowed = sched_getaffinity(None)?;

    std::thread::scope(|scope| {
        let cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
        let (seeds, totals, directory) = (&seeds, &totals, &directory);
        let workers = Vec::from_iter(cpus.map(|cpu| scope.spawn(move || work(cpu, seeds, totals, directory, options))));
        workers.into_iter().try_for_each(|worker| worker.join().expect("no panic"))
    })?;

    let Totals { passed, failed, simulated, real } = totals.into_inner()?;
    let (minutes, speed) = (simulated.as_secs() / 60, simulated.div_duration_f64(real));
    println!("{minutes} simulated minutes, at {speed:.1} times real time on each CPU");
    println!("{passed} passed, {} failed", failed.len());
    failed.iter().min().map_or(Ok(()), |seed| anyhow::bail!("the simulation fails with SEED={seed}"))
}

/// The chosen seeds; or else those that have ever failed, and then new ones.
fn seeds(options: &CampaignOptions) -> Result<Box<dyn Iterator<Item = u64> + Send>> {
    let end = |seconds| Instant::now() + Duration::from_secs(seconds);
    if let Some(chosen) = testkit::chosen_seeds() {
        let end = options.seconds.map(end);
        return Ok(Box::new(chosen.take_while(move |_| end.is_none_or(|end| Instant::now() < end))));
    }

    let known = FAILED_SEEDS.lines().skip(1).map(|line| line.split('\t').next().unwrap_or_default().parse());
    let known: Vec<u64> = known.collect::<Result<_, _>>().context("failed-seeds.tsv")?;
    let (seconds, mut deadline) = (options.seconds.unwrap_or(120), None);
    let new = (u64::from(rand::random::<u32>())..)
        .take_while(move |_| *deadline.get_or_insert_with(|| end(seconds)) > Instant::now());
    Ok(Box::new(known.into_iter().chain(new)))
}

fn work(
    cpu: usize,
    seeds: &Mutex<impl Iterator<Item = u64>>,
    totals: &Mutex<Totals>,
    directory: &Path,
    options: &CampaignOptions,
) -> Result<()> {
    let mut own = CpuSet::new();
    own.set(cpu);
    sched_setaffinity(None, &own)?;

    let next = || seeds.lock().expect("no panic").next();
    while let Some(seed) = next() {
        let begun = Instant::now();
        let logs = ["", "-again"].map(|ending| directory.join(format!("{seed}{ending}.log")));
        let mut result = play(seed, &logs[0], options.trace)?;
        if options.twice {
            let again = play(seed, &logs[1], options.trace)?;
            result.simulated += again.simulated;
            if again.hash != result.hash {
                result
                    .problems
                    .push(format!("a second run has the hash {}; --trace shows where they part", again.hash));
            }
        }

        let mut totals = totals.lock().expect("no panic");
        totals.simulated += result.simulated;
        totals.real += begun.elapsed();
        report(seed, &result, &logs, options);
        if result.problems.is_empty() { totals.passed += 1 } else { totals.failed.push(seed) }
    }
    Ok(())
}

/// Keeps the logs of a failure, and those of a single seed.
fn report(seed: u64, result: &SeedResult, logs: &[PathBuf; 2], options: &CampaignOptions) {
    let verdict = if result.problems.is_empty() { "PASS" } else { "FAIL" };
    println!("{verdict} seed {seed}: {} simulated seconds, hash {}", result.simulated.as_secs(), result.hash);
    for problem in &result.problems {
        println!("  {problem}");
    }

    if !result.problems.is_empty() {
        println!("  its log: {}", logs[0].display());
        println!("  to repeat it: SEED={seed} test/simulation/run{}", if options.twice { " --twice" } else { "" });
    } else if testkit::chosen_seeds() != Some(seed..=seed) {
        for log in logs {
            let _ = fs::remove_file(log);
        }
    }
}

fn play(seed: u64, log: &Path, has_trace: bool) -> Result<SeedResult> {
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    command.args(["--pid", "--kill-child", "--mount-proc", "--net", "--uts"]).arg(std::env::current_exe()?);
    command.args(["kernel", &seed.to_string()]).args(has_trace.then(|| log.with_extension("trace")));
    let output = command.stdin(Stdio::null()).stdout(File::create(log)?).output().context("unshare")?;

    let mut problems = Vec::from_iter(String::from_utf8_lossy(&output.stderr).lines().map(str::to_owned));
    let summary = problems.pop_if(|line| line.starts_with(crate::sandbox::SUMMARY)).unwrap_or_default();
    let mut words = summary.split(' ').skip(1);
    let hash = words.next().unwrap_or("unknown").to_owned();
    let simulated = Duration::from_millis(words.next().unwrap_or("0").parse()?);
    ensure!(output.status.success() || !problems.is_empty(), "seed {seed} has ended with {}", output.status);
    Ok(SeedResult { hash, simulated, problems })
}
