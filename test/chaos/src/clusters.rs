//! Whole clusters with an application, under random and overlapping faults. Within 30 seconds of the last repair the
//! cluster must be whole again, without any help.

mod health;
mod machines;
mod schedule;

use std::io::Read as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::hosts::{self, Host, application};
use e2e::{host, refusals};
use parking_lot::Mutex;
use tokio::time::sleep;

use self::machines::Machines;
use self::schedule::{GRACE, TOLERATION};

/// Set in the process that plays one seed.
const SEED: &str = "CORACLE_CHAOS_SEED";
const HEALING_LIMIT: Duration = Duration::from_secs(30);
const UNTIMED_LIMIT: Duration = Duration::from_secs(120);

#[derive(clap::Args, Clone)]
pub struct Options {
    /// First seed; the same seed gives the same schedule
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of clusters, with consecutive seeds
    #[arg(long, default_value_t = 1)]
    count: u64,
    /// Number of concurrent clusters
    #[arg(long, default_value_t = 1)]
    lanes: u64,
    /// Keep the default grace period and tolerations, and make everything last three times as long
    #[arg(long)]
    default_periods: bool,
    /// Allow two minutes for the recovery instead of 30 seconds
    #[arg(long)]
    untimed: bool,
}

/// The seed that this process plays, unless it is the one that starts the others.
pub fn own_seed() -> Option<u64> {
    std::env::var(SEED).ok()?.parse().ok()
}

/// Plays each seed in a process of its own. Returns whether all passed.
pub fn run_all(options: &Options) -> bool {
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
pub async fn run_one(options: &Options) -> anyhow::Result<bool> {
    host::end_with_parent();
    let mut machines = Machines::new()?;
    let outcome = play(&mut machines, own_seed().context("no seed")?, options).await;
    if let Err(error) = &outcome {
        println!("error: {error:#}");
        hosts::explain(&machines.hosts);
    }
    Ok(outcome.is_ok())
}

async fn play(machines: &mut Machines, seed: u64, options: &Options) -> anyhow::Result<()> {
    let shortened = format!(
        " --node-monitor-grace-period={GRACE}s --default-not-ready-toleration-seconds={TOLERATION} \
         --default-unreachable-toleration-seconds={TOLERATION}"
    );
    let (flags, stretch) = if options.default_periods { ("", 3) } else { (shortened.as_str(), 1) };
    application::start(&mut machines.hosts, flags)?;
    wait_until_whole(&mut machines.hosts, UNTIMED_LIMIT).await.context("before the first fault")?;
    machines.hosts[0].coracle("snapshot save")?;
    let mut now = 0;
    for (at, step) in schedule::of_seed(seed) {
        sleep(Duration::from_secs((at - std::mem::replace(&mut now, at)) * stretch)).await;
        println!("{:.1} {step:?}", jiff::Timestamp::now());
        machines.take(&step).with_context(|| format!("{step:?}"))?;
    }
    let limit = if options.untimed { UNTIMED_LIMIT } else { HEALING_LIMIT };
    let took = wait_until_whole(&mut machines.hosts, limit).await.context("after the last repair")?;
    let changes = machines.finish_changes();
    // A loop that hangs can leave a correct state behind.
    machines.hosts[0].kubectl()?.run("delete pods --all --wait=false")?;
    wait_until_whole(&mut machines.hosts, limit).await.context("after replacing all pods of the healed cluster")?;
    refusals::check_hosts("clusters")?;
    println!("whole {:.1} s after the last repair; {changes} changes were accepted meanwhile", took.as_secs_f64());
    Ok(())
}

/// Returns the time until a check found no problem.
async fn wait_until_whole(hosts: &mut [Host], limit: Duration) -> anyhow::Result<Duration> {
    let (begun, mut last) = (Instant::now(), Vec::new());
    loop {
        hosts.iter_mut().try_for_each(Host::check_alive)?;
        let problems = health::problems(hosts).await;
        ensure!(begun.elapsed() <= limit, "not whole within {limit:?}:\n  {}", last.join("\n  "));
        if problems.is_empty() {
            return Ok(begun.elapsed());
        }
        last = problems;
        sleep(Duration::from_secs(1)).await;
    }
}
