//! Three servers with default settings on slow disks, far apart, or on a busy machine. They must elect a leader, keep
//! it and the Leases of their loops, and replace it when it is killed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::busy::BusyProcess;
use hyper::Method;
use testkit::Wait;
use tokio::time::sleep;

use crate::distance;
use crate::group::{Group, START_LIMIT};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const SECRET: &str = r#"{"apiVersion":"v1","kind":"Secret","metadata":{"generateName":"timings-"}}"#;
const PATIENCE: Duration = Duration::from_secs(20);

#[derive(clap::Args, Clone)]
pub struct Options {
    /// Extra duration of every disk sync, in milliseconds
    #[arg(long, default_value_t = 0)]
    sync: u64,
    /// Extra round trip time between the servers, in milliseconds
    #[arg(long, default_value_t = 0)]
    round_trip: u64,
    /// Number of busy processes beside the servers
    #[arg(long, default_value_t = 0)]
    busy: usize,
    /// Seconds of writes during which no election may happen
    #[arg(long, default_value_t = 30)]
    duration: u64,
}

pub async fn run(options: &Options) -> anyhow::Result<()> {
    let group = Group::start(0).await?;
    wait_ready(&group).await?;
    restart_with_delays(&group, options).await?;
    println!("all servers are ready {:.1?} after a common start", wait_ready(&group).await?);
    controllers_work(&group, "before").await?;
    let stable = stays_stable(&group, options).await?;
    let leader = group.leader().await.context("nobody leads")?;
    let killed = Instant::now();
    group.servers[leader].host.lock().kill()?;
    until_success(&group, Method::POST, SECRETS, SECRET).await?;
    println!("first write {:.2?} after the leader was killed", killed.elapsed());
    controllers_work(&group, "after").await?;
    ensure!(stable, "a write failed or a leader changed before the kill");
    Ok(())
}

async fn restart_with_delays(group: &Group, options: &Options) -> anyhow::Result<()> {
    let library = std::env::current_exe()?.with_file_name("libpreload.so");
    ensure!(library.exists(), "{} is missing: test/suites/chaos/run builds it", library.display());
    group.servers.iter().try_for_each(|server| server.host.lock().kill())?;
    if options.round_trip > 0 {
        distance::separate(group, Duration::from_millis(options.round_trip)).await?;
    }
    for server in &group.servers {
        server.slow_down(options.sync * 1000)?;
        let mut host = server.host.lock();
        host.environment = vec![("LD_PRELOAD", library.clone()), ("CORACLE_FAULTS", "/etc/coracle/faults".into())];
        host.relaunch()?;
    }
    Ok(())
}

async fn wait_ready(group: &Group) -> anyhow::Result<Duration> {
    let begun = Instant::now();
    Wait::polling().within(START_LIMIT).until(async || group.servers[0].host.lock().coracle("status")).await?;
    Ok(begun.elapsed())
}

async fn until_success(group: &Group, method: Method, path: &str, body: &str) -> anyhow::Result<()> {
    let mut caller = group.caller(PATIENCE);
    let ask = async || caller.ask(method.clone(), path, body).await.with_context(|| format!("{method} {path} fails"));
    Wait::every(Duration::from_millis(20)).within(START_LIMIT).until(ask).await.map(drop)
}

/// A new namespace gets its ServiceAccount.
async fn controllers_work(group: &Group, name: &str) -> anyhow::Result<()> {
    let namespace = format!(r#"{{"apiVersion":"v1","kind":"Namespace","metadata":{{"name":"{name}"}}}}"#);
    until_success(group, Method::POST, "/api/v1/namespaces", &namespace).await?;
    until_success(group, Method::GET, &format!("/api/v1/namespaces/{name}/serviceaccounts/default"), "").await
}

/// Writes through all servers in turn. Returns whether every write succeeded and no leader changed.
async fn stays_stable(group: &Group, options: &Options) -> anyhow::Result<bool> {
    let changes = || anyhow::Ok((logged(group, "the store has a leader")?, logged(group, "lost the lease")?));
    let before = changes()?;
    ensure!(before.0 > 0, "the logs do not name leaders");
    let _busy = BusyProcess::start(options.busy)?;
    let mut caller = group.caller(PATIENCE);
    let mut times = Vec::new();
    let mut failed = 0;
    let until = Instant::now() + Duration::from_secs(options.duration);
    while times.is_empty() || Instant::now() < until {
        let begun = Instant::now();
        let answer = caller.call(times.len() % group.servers.len(), Method::POST, SECRETS, SECRET).await;
        failed += usize::from(answer.success().is_none());
        times.push(begun.elapsed());
        sleep(Duration::from_millis(100)).await;
    }
    let after = changes()?;
    times.sort();
    let count = times.len();
    let median = times[times.len() / 2];
    let worst = times[times.len() - 1];
    println!("{count} writes, {failed} failed; median {median:.2?}, worst {worst:.2?}");
    println!("the servers saw {} new leaders and lost {} Leases", after.0 - before.0, after.1 - before.1);
    Ok(failed == 0 && after == before)
}

/// Counts a text in the logs of all servers.
fn logged(group: &Group, text: &str) -> std::io::Result<usize> {
    let logs = group.servers.iter().map(|server| std::fs::read_to_string(server.host.lock().log_path()));
    logs.map(|log| Ok(log?.matches(text).count())).sum()
}
