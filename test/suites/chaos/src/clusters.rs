//! Whole clusters with an application, under random and overlapping faults. Within 30 seconds of the last repair the
//! cluster must be whole again, without any help.

mod health;
mod schedule;

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::hosts::{Host, application};
use e2e::refusals;
use testkit::Wait;

use self::schedule::{GRACE, TOLERATION};
use crate::machines::Machines;
use crate::seeds::Seeds;

const HEALING_LIMIT: Duration = Duration::from_secs(30);
/// A spare stays this long after its original has returned.
const HANDOVER: Duration = Duration::from_secs(25);
/// A cluster that is not whole by then is wrong, and not only slow.
const UNTIMED_LIMIT: Duration = Duration::from_secs(120);

#[derive(clap::Args, Clone)]
pub struct Options {
    #[command(flatten)]
    pub seeds: Seeds,
    /// Keep the default grace period and tolerations, and make everything last three times as long
    #[arg(long)]
    default_periods: bool,
    /// Allow two minutes for the recovery instead of 55 seconds
    #[arg(long)]
    untimed: bool,
}

pub async fn play(machines: &mut Machines, seed: u64, options: &Options) -> anyhow::Result<()> {
    let shortened = format!(
        " --node-monitor-grace-period={GRACE}s --default-not-ready-toleration-seconds={TOLERATION} \
         --default-unreachable-toleration-seconds={TOLERATION}"
    );
    let (flags, stretch) = if options.default_periods { ("", 3) } else { (shortened.as_str(), 1) };
    for host in &machines.hosts {
        host.add_images(&["web-v2"])?;
    }

    application::start(&mut machines.hosts, flags)?;
    wait_until_whole(&mut machines.hosts).await.context("before the first fault")?;
    machines.hosts[0].coracle("snapshot save")?;
    machines.follow(schedule::of_seed(seed).into_iter().map(|(at, step)| (at * stretch, step))).await?;
    let took = wait_until_whole(&mut machines.hosts).await.context("after the last repair")?;
    let changes = machines.finish_changes();
    // A loop that hangs can leave a correct state behind.
    machines.hosts[0].kubectl()?.run("delete pods --all --wait=false")?;
    let replaced =
        wait_until_whole(&mut machines.hosts).await.context("after replacing all pods of the healed cluster")?;
    refusals::check_hosts("clusters")?;

    if !options.untimed {
        testkit::expect_within("healing after the last repair", took, HEALING_LIMIT + HANDOVER);
        testkit::expect_within("replacing all pods", replaced, HEALING_LIMIT);
    }
    testkit::summarize(&format!(
        "whole {:.1} s after the last repair; {changes} changes were accepted meanwhile",
        took.as_secs_f64()
    ));
    Ok(())
}

/// Returns the time until a check found no problem.
async fn wait_until_whole(hosts: &mut [Host]) -> anyhow::Result<Duration> {
    let begun = Instant::now();
    let check = async || {
        if let Err(ended) = hosts.iter_mut().try_for_each(Host::check_alive) {
            return Ok(Err(ended));
        }
        let problems = health::problems(hosts).await;
        ensure!(problems.is_empty(), "not whole:\n  {}", problems.join("\n  "));
        Ok(Ok(begun.elapsed()))
    };
    Wait::every(Duration::from_secs(1)).within(UNTIMED_LIMIT).until(check).await?
}
