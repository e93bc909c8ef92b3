//! `--version current`: keeps all as it is, and so gives up an unfinished recovery.

use anyhow::Context as _;
use backup_coverage::unfinished::way_out;
use recovery::effects::journal::RecoveryJournal;
use recovery::plan::data::results;
use recovery::plan::writes::ObjectAction;
use recovery::{GiveUp, RunningCluster};

use super::report;
use super::request::RecoveryRequest;
use crate::output::printable;

pub async fn in_namespace(request: &RecoveryRequest, running: &RunningCluster, name: &str) -> anyhow::Result<()> {
    let plan = GiveUp::of(&request.context, running, name).await?;
    if !plan.has_work() {
        println!("The namespace {name} has no unfinished recovery.");
        return Ok(());
    }

    print(&plan);
    if !request.confirm()? {
        return Ok(());
    }
    report::until_interrupted(async {
        plan.run(&request.context, running).await?;
        println!("The recovery is given up.");
        Ok(())
    })
    .await
}

fn print(plan: &GiveUp) {
    for recovery in &plan.recoveries {
        println!("`{}` is given up. What it has changed stays.", printable(&recovery.command));
    }
    for workload in plan.objects.objects(ObjectAction::Hold) {
        println!("The {} starts as it is now.", printable(&import::describe(&workload.body)));
    }
    for volume in &plan.objects.held {
        println!("Pods can mount {} again.", volume.claim);
    }

    for operation in &plan.operations {
        if !operation.status.step.has_ended() {
            println!("The restore of {} is rolled back.", printable(&operation.spec.claims.join(", ")));
        } else if !results(operation).is_empty() {
            eprintln!("warning: the restored data stays. {}", printable(&operation.status.message));
        }
    }
}

pub fn of_cluster(request: &RecoveryRequest) -> anyhow::Result<()> {
    let journal = RecoveryJournal::read(request.data_dir())?.with_context(|| {
        format!("this server has no unfinished recovery of the cluster; for a namespace: {}", way_out(Some("NAME")))
    })?;

    println!("The recovery is given up. The restored objects stay, and PVCs may lack their data.");
    if request.confirm()? {
        journal.end(request.data_dir())?;
    }
    Ok(())
}
