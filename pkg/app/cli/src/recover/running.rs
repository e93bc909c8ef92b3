//! The recoveries that keep the store: of an application, of a namespace, and of missing data.

use anyhow::{Context as _, anyhow, bail};
use backup_coverage::unfinished::way_out;
use config::volumes::BackupPlaceOptions;
use jiff::Timestamp;
use offsite::timelines::TimelineId;
use recovery::facts::backups::live_mismatches;
use recovery::facts::states::SavedState;
use recovery::facts::{history, objects, volumes};
use recovery::plan::choice::UndoOrigin;
use recovery::plan::data::{DataPlan, id_at};
use recovery::plan::history::{ChangeHistory, ChangeScope};
use recovery::plan::objects::{ObjectName, listed};
use recovery::{NamespaceSource, RecoveryError, RunningCluster, Undo, UndoRequest, effects};

use super::report;
use super::request::{RecoveryRequest, key_advice};
use crate::coverage::report_workloads;
use crate::output::printable;
use crate::snapshot::source::{SnapshotSource, require_bucket};
use crate::volume::versions::VersionList;

pub async fn application(
    request: &RecoveryRequest,
    running: &RunningCluster,
    name: &ObjectName,
    others: &[ObjectName],
) -> anyhow::Result<()> {
    let mut wanted = UndoRequest {
        others: others.to_vec(),
        moment: request.time(),
        version: request.options.version.clone(),
        into: request.options.into.clone().filter(|namespace| *namespace != name.namespace),
        ..UndoRequest::of(name.clone())
    };
    let command = wanted.command();
    if wanted.moment.is_some() && !wanted.is_only_data() {
        wanted.state = Some(named_state(request, &command).await?);
    }

    let planned = Undo::of_application(&request.context, running, &wanted).await;
    let undo = planned.map_err(|error| with_advice(request, error, &command))?;
    report::print_rows(&undo.rows, &command);
    if !undo.has_work() && undo.data.refusals.is_empty() {
        return explain_no_work(request, running, &undo, &command).await;
    }

    report::print_undo(&undo);
    if request.context.lacks_key() && !wanted.is_only_data() && matches!(undo.origin, UndoOrigin::Change(_)) {
        eprintln!(
            "warning: that state is of a snapshot or a backup, and may lack later changes. If you recover it now, you will \
             need --to TIME to get them back. {}",
            key_advice(&command)
        );
    }
    if wanted.is_only_data() && !undo.data.refusals.is_empty() {
        print_versions(request, running, &undo).await?;
    }
    ask_and_undo(request, running, &undo).await
}

async fn explain_no_work(
    request: &RecoveryRequest,
    running: &RunningCluster,
    undo: &Undo,
    command: &str,
) -> anyhow::Result<()> {
    let application = &undo.goal.application;
    let name = listed(application.names());
    report::print_notes(undo);
    let other_goals = match undo.rows.is_empty() {
        true => "--to TIME goes back to a point in time.",
        false => "To go back, choose a row above with --version, or a point in time with --to.",
    };
    match undo.origin {
        _ if application.is_only_data() => println!("{name} keeps its data."),
        UndoOrigin::Recovered => {
            println!("{name} has not changed since its recovery. {other_goals}");
            return Ok(());
        }
        UndoOrigin::Present if request.context.lacks_key() => {
            bail!("this machine's snapshots and the backups show no recent change of {name}. {}", key_advice(command));
        }
        UndoOrigin::Present => println!("{name} has no recent change to undo. {other_goals}"),
        UndoOrigin::State(_) | UndoOrigin::Change(_) | UndoOrigin::Backup(..) => {
            println!("{name} is as it was in that state.")
        }
    }
    print_versions(request, running, undo).await
}

async fn print_versions(request: &RecoveryRequest, running: &RunningCluster, undo: &Undo) -> anyhow::Result<()> {
    let place = BackupPlaceOptions {
        data_dir: request.data_dir().to_owned(),
        snapshot_dir: Some(request.context.snapshots.clone()),
        bucket: request.options.source.bucket.clone(),
    };
    for claim in undo.objects.claims.iter().map(|claim| claim.source()) {
        VersionList::read(&running.client, &place, Some(&claim.namespace), Some(&claim.name)).await?.print();
    }
    Ok(())
}

pub async fn namespace(request: &RecoveryRequest, running: &RunningCluster, name: &str) -> anyhow::Result<()> {
    let context = &request.context;
    let goal = request.goal();
    let command = format!("coracle recover -n {name} {goal}").trim_end().to_owned();
    let source = match (request.backup_of_namespace(), request.time(), &request.options.source.file) {
        (Some(id), ..) => NamespaceSource::Backup(id.to_owned()),
        (_, Some(time), _) => NamespaceSource::Moment(named_state(request, &command).await?, time),
        (_, _, Some(_)) => NamespaceSource::Snapshot(named_state(request, &command).await?),
        (None, None, None) => NamespaceSource::Newest,
    };
    let names_a_state = !matches!(source, NamespaceSource::Newest);

    let undo = match Undo::of_namespace(context, running, name, source, &goal).await {
        Err(error @ RecoveryError::YoungNamespace(_)) => {
            return if undo_last_deletion(request, running, name).await? { Ok(()) } else { Err(error.into()) };
        }
        planned => planned.map_err(|error| with_advice(request, error, &command))?,
    };
    if !undo.has_work() && undo.data.refusals.is_empty() {
        if names_a_state || !undo_last_deletion(request, running, name).await? {
            if let Some(command) = undo.other_unfinished {
                bail!(RecoveryError::OtherUndo { namespace: name.to_owned(), command });
            }
            report::print_undo(&undo);
            println!("Nothing of that state is missing.");
        }
        return Ok(());
    }

    report::print_undo(&undo);
    if let Some(time) = request.time() {
        eprintln!(
            "note: this takes the whole namespace back. For one application: coracle recover -n {name} deployment/NAME --to {time}"
        );
    } else if context.lacks_key() && !names_a_state {
        eprintln!("note: the objects come from this machine's snapshots. {}", key_advice(&command));
    }
    ask_and_undo(request, running, &undo).await
}

/// The newest snapshot may be later than the mistake. Lists the changes, and returns whether one of them was obviously meant.
async fn undo_last_deletion(
    request: &RecoveryRequest,
    running: &RunningCluster,
    namespace: &str,
) -> anyhow::Result<bool> {
    let command = format!("coracle recover -n {namespace}");
    let history = list_changes(request, running, ChangeScope::Namespace(namespace.to_owned()), &command).await;
    let Some(deleted) = history.as_ref().and_then(ChangeHistory::last_deletion) else { return Ok(false) };

    let wanted = UndoRequest::of(deleted.before.name.clone());
    let undo = Undo::of_application(&request.context, running, &wanted).await?;
    report::print_undo(&undo);
    ask_and_undo(request, running, &undo).await.map(|()| true)
}

async fn ask_and_undo(request: &RecoveryRequest, running: &RunningCluster, undo: &Undo) -> anyhow::Result<()> {
    undo.check().context("nothing was changed")?;
    if !request.confirm()? {
        return Ok(());
    }

    report::until_interrupted(async {
        let outcome = undo.run(&request.context, running).await;
        let way_out = way_out(Some(undo.goal.application.namespace()));
        let way_back = outcome
            .context(format!("the recovery is not complete (the same command goes on, and `{way_out}` gives it up)"))?;
        println!("The recovery is complete.");
        if let Some(command) = way_back {
            println!("To take this back: {}", printable(&command));
        }
        report_workloads(&running.client, &undo.ran).await?;
        report::warn_of_mismatches(&undo.mismatches);
        Ok(())
    })
    .await
}

async fn named_state(request: &RecoveryRequest, command: &str) -> anyhow::Result<SavedState> {
    let SnapshotSource { path, archive, .. } = request.named_state(command).await?;
    Ok(SavedState { path, archive })
}

fn with_advice(request: &RecoveryRequest, error: RecoveryError, command: &str) -> anyhow::Error {
    if error.lacks_history() && request.context.lacks_key() {
        return anyhow!("{error}. {}", key_advice(command));
    }
    error.into()
}

/// The list is an extra, so its failure is only a warning.
async fn list_changes(
    request: &RecoveryRequest,
    running: &RunningCluster,
    scope: ChangeScope,
    command: &str,
) -> Option<ChangeHistory> {
    let context = &request.context;
    let read = history::read_for_list(context, running, scope);
    let history = read.await.inspect_err(|error| eprintln!("warning: cannot list the recent changes: {error}")).ok()?;

    report::print_changes(&history, &request.key_flag());
    if context.lacks_key() {
        println!("This compares only this machine's snapshots. {}", key_advice(command));
    }
    Some(history)
}

/// Gives each claim that lacks its data the newest source. If there is none, it lists what else can be recovered.
pub async fn fill(request: &RecoveryRequest, running: &RunningCluster) -> anyhow::Result<()> {
    let plan = volumes::plan_cluster(&request.context, running, &id_at(Timestamp::now()), None).await?;
    if !plan.has_work() && !running.servers.rehearsal {
        name_other_clusters(request, running, plan.is_empty()).await?;
    }
    ask_and_fill(request, running, &plan).await?;

    if !plan.has_work() {
        list_changes(request, running, ChangeScope::Cluster, "coracle recover").await;
    }
    if request.options.dry_run {
        report::name_mismatches(live_mismatches(&request.context, running, &plan.promised).await);
        return Ok(());
    }
    report::until_interrupted(async {
        let users = objects::users_of(&request.context, &running.api, &plan.refilled()).await?;
        report_workloads(&running.client, &users).await?;
        report::name_mismatches(live_mismatches(&request.context, running, &plan.promised).await);
        Ok(())
    })
    .await
}

pub async fn ask_and_fill(request: &RecoveryRequest, running: &RunningCluster, plan: &DataPlan) -> anyhow::Result<()> {
    if !plan.has_work() && plan.refusals.is_empty() {
        println!("No claim lacks its data.");
        return Ok(());
    }

    report::print_promises(&plan.promised, false);
    report::warn_of_exceptions(&plan.promised, request.time());
    report::print_refusals(plan);
    if plan.has_work() && request.confirm()? {
        effects::data::run(&request.context, &running.client, plan).await?;
    }
    Ok(plan.check_refusals()?)
}

/// An installation starts a cluster that `is_empty`, in which nothing is missing.
async fn name_other_clusters(
    request: &RecoveryRequest,
    running: &RunningCluster,
    is_empty: bool,
) -> anyhow::Result<()> {
    let Some(bucket) = &request.context.bucket else { return Ok(()) };
    let survey = bucket.survey().await?;
    let current = survey.timelines.current();
    if current.iter().all(|timeline| timeline.id.0 == running.id) {
        return Ok(());
    }

    println!("The bucket has the backups of another cluster. Stop the one that you do not want, and choose:");
    report::print_clusters(&current, running.id, &request.key_flag());
    if is_empty {
        bail!(
            "nothing was recovered, because this machine runs a cluster of its own. If you have just installed it for the \
             recovery, run `coracle-uninstall`, install with INSTALL_CORACLE_SKIP_START=1, and run this command again"
        );
    }
    Ok(())
}

/// Settles a conflict in the bucket in favour of the running cluster.
pub async fn keep(request: &RecoveryRequest, running: &RunningCluster) -> anyhow::Result<()> {
    let bucket = require_bucket(&request.options.source.bucket.for_data_dir(request.data_dir()))?;
    println!(
        "This cluster stays as it is, and recoveries take its backups. Those of the other clusters stay in the bucket."
    );
    if request.confirm()? {
        bucket.choose(TimelineId(running.id)).await?;
        println!("The choice is stored.");
    }
    Ok(())
}
