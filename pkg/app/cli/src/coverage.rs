//! The answer of `backup_coverage` for a snapshot, and at the end of a recovery.

use std::time::Duration;

use backup_coverage::record::AwaitedWorkloads;
use backup_coverage::{ClusterObjects, Outlook, RunningWorkload, StrandedWorkload, stranded};
use client::Client;
use tokio::time::Instant;

use crate::output::printable;

const START_LIMIT: Duration = Duration::from_secs(60);
/// A pod's last complaint may be older than the return of its volume, or of its database.
const SETTLE_LIMIT: Duration = Duration::from_secs(10);
/// A restored pod says that it is ready until its node reports otherwise.
const REPORT_DELAY: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(1);

pub fn objects_in(state: &mvcc::Snapshot, keys: &pki::SecretKeys) -> ClusterObjects {
    ClusterObjects::of(|group, resource| export::objects_in_group(state, keys.clone(), group, resource))
}

/// Names the workloads that `ran` before this or an earlier recovery and do not now, and leaves them to the status. Returns
/// their number.
pub async fn report_workloads(client: &Client, ran: &[RunningWorkload]) -> anyhow::Result<usize> {
    let earlier = AwaitedWorkloads::read(client).await?;
    if ran.is_empty() && earlier.workloads.is_empty() {
        return Ok(0);
    }
    let objects = wait_for_start(client, ran).await?;

    let mut awaited = AwaitedWorkloads::read(client).await?;
    awaited.add(ran);
    let missing = stranded(&awaited.workloads, &objects);
    print(&missing);

    awaited.keep(&missing);
    awaited.write(client).await?;
    Ok(missing.len())
}

async fn wait_for_start(client: &Client, ran: &[RunningWorkload]) -> kube::Result<ClusterObjects> {
    let began = Instant::now();
    let mut is_announced = false;
    loop {
        let objects = backup_coverage::read(client).await?;
        let limit = stranded(ran, &objects).iter().map(patience).max().unwrap_or(REPORT_DELAY);
        if ran.is_empty() || began.elapsed() >= limit {
            return Ok(objects);
        }

        if !is_announced {
            println!("Waiting up to {} s for the workloads to start.", START_LIMIT.as_secs());
            is_announced = true;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn patience(missing: &StrandedWorkload) -> Duration {
    let waits_for_operator = missing.outlook == Outlook::Gone && missing.workload.kind != "pod";
    if missing.outlook == Outlook::Starting || waits_for_operator { START_LIMIT } else { SETTLE_LIMIT }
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
