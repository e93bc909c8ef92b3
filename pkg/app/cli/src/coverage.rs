//! The answer of `backup_coverage` for a snapshot, and at the end of a recovery.

use std::time::Duration;

use backup_coverage::record::AwaitedWorkloads;
use backup_coverage::{ClusterObjects, Outlook, RunningWorkload, StrandedWorkload, stranded};
use client::Client;
use tokio::time::Instant;

use crate::output::printable;

/// Large applications take minutes to start.
const START_LIMIT: Duration = Duration::from_secs(300);
/// A client may crash until its database is back, and then waits up to 40 s for its next start.
const FAILING_LIMIT: Duration = Duration::from_secs(60);
/// A pod's last complaint may be older than the return of its volume, or of its database.
const SETTLE_LIMIT: Duration = Duration::from_secs(10);
/// A restored pod says that it is ready until its node reports otherwise, and one without a probe until it crashes.
const STEADY: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_secs(1);

pub fn objects_in(state: &mvcc::Snapshot, keys: &pki::SecretKeys) -> ClusterObjects {
    ClusterObjects::of(|group, resource| export::objects_in_group(state, keys.clone(), group, resource))
}

/// Waits for the workloads that `ran` before a recovery, and leaves those that do not run now to the status. It fails if
/// there is one. `counts_earlier` says the same of those that an earlier recovery has left.
pub async fn await_workloads(client: &Client, ran: &[RunningWorkload], counts_earlier: bool) -> anyhow::Result<()> {
    if ran.is_empty() && AwaitedWorkloads::read(client).await?.workloads.is_empty() {
        return Ok(());
    }

    let objects = wait_for_start(client, ran).await?;
    let mut awaited = AwaitedWorkloads::read(client).await?;
    awaited.add(ran);
    let mut missing = stranded(&awaited.workloads, &objects);
    awaited.keep(&missing);
    awaited.write(client).await?;

    missing.retain(|it| counts_earlier || ran.iter().any(|own| own.workload == it.workload));
    print(&missing);
    anyhow::ensure!(missing.is_empty(), "the objects and the data are back, but the workloads above do not run");
    Ok(())
}

async fn wait_for_start(client: &Client, ran: &[RunningWorkload]) -> kube::Result<ClusterObjects> {
    let began = Instant::now();
    let mut ready_since = began;
    let mut is_announced = false;
    loop {
        let objects = backup_coverage::read(client).await?;
        let limit = stranded(ran, &objects).iter().map(patience).max();
        if ran.is_empty() || limit.map_or(ready_since.elapsed() >= STEADY, |limit| began.elapsed() >= limit) {
            return Ok(objects);
        }
        if !is_announced {
            println!("Waiting up to {} s for the workloads to start.", START_LIMIT.as_secs());
            is_announced = true;
        }
        tokio::time::sleep(PAUSE).await;
        if limit.is_some() {
            ready_since = Instant::now();
        }
    }
}

fn patience(missing: &StrandedWorkload) -> Duration {
    match missing.outlook {
        Outlook::Starting => START_LIMIT,
        Outlook::Failing => FAILING_LIMIT,
        // An operator may create it again.
        Outlook::Gone if missing.workload.kind != "pod" => FAILING_LIMIT,
        Outlook::Gone | Outlook::Stuck => SETTLE_LIMIT,
    }
}

fn print(missing: &[StrandedWorkload]) {
    if missing.is_empty() {
        println!("All workloads that ran before run again.");
        return;
    }

    println!("These workloads ran before and do not now:");
    for StrandedWorkload { workload, cause, remedy, .. } in missing {
        println!("- {}", printable(&format!("{workload}: {cause}")));
        println!("  {}", printable(remedy));
    }
    println!("`coracle status` lists those that exist until they run.");
}
