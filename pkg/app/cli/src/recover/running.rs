//! The recoveries that keep the store: of an application, of a namespace, and of missing data.

use anyhow::{Context as _, anyhow, bail, ensure};
use backup_coverage::RunningWorkload;
use backup_coverage::unfinished::way_out;
use component_base::programs::shell_word;
use config::volumes::BackupPlaceOptions;
use jiff::Timestamp;
use offsite::timelines::TimelineId;
use recovery::facts::objects::NamespacePart;
use recovery::facts::states::SavedState;
use recovery::facts::{deletions, volumes};
use recovery::plan::data::{DataPlacement, DataPlan, id_at};
use recovery::plan::objects::{NAMESPACE, ObjectName, command_for, listed};
use recovery::{BackupList, MissingData, RecoveryError, RunningCluster, Undo, UndoRequest, Wanted, effects};
use volume_api::volume_operation::{OperationAction, VolumeOperation};

use super::report;
use super::request::{RecoveryRequest, key_advice};
use crate::coverage::await_workloads;
use crate::output::printable;
use crate::question;
use crate::snapshot::source::{SnapshotSource, require_bucket};
use crate::volume::versions::VersionList;

/// `names` are a namespace, or applications of one.
pub async fn in_namespace(
    request: &RecoveryRequest,
    running: &RunningCluster,
    names: Vec<ObjectName>,
) -> anyhow::Result<()> {
    let mut wanted = undo_request(request, running, names).await?;
    let mut undo = plan(request, running, &wanted).await?;
    if !undo.has_work() && undo.data.refusals.is_empty() {
        if let Some(command) = undo.other_unfinished {
            bail!(RecoveryError::OtherUndo { namespace: wanted.namespace().to_owned(), command });
        }
        let Some(id) = explain_no_work(request, running, &wanted, &undo).await? else { return Ok(()) };
        wanted.wanted = Wanted::Version(id);
        undo = plan(request, running, &wanted).await?;
    }

    report::print_undo(&undo);
    if request.context.lacks_key() && undo.is_from_snapshot_or_backup() && matches!(wanted.wanted, Wanted::Missing) {
        eprintln!("note: the objects may lack their last changes. {}", key_advice(&wanted.command()));
    }
    if wanted.is_only_data() && !undo.data.refusals.is_empty() {
        print_versions(request, running, &wanted).await?;
    }
    undo.check().context("nothing was changed")?;
    if !request.confirm()? {
        return Ok(());
    }

    report::until_interrupted(async {
        let way_out = way_out(Some(undo.goal.application.namespace()));
        let advice = format!("the recovery is not complete (the same command goes on, and `{way_out}` gives it up)");
        if let Some(command) = undo.run(&request.context, running).await.context(advice)? {
            println!("To take this back: {}", printable(&command));
        }
        finish(running, &undo.ran, false).await
    })
    .await
}

/// The one ending of all recoveries. `counts_earlier` is that of [`await_workloads`].
pub async fn finish(running: &RunningCluster, ran: &[RunningWorkload], counts_earlier: bool) -> anyhow::Result<()> {
    let noun = if running.servers.rehearsal { "rehearsal" } else { "recovery" };
    await_workloads(&running.client, ran, counts_earlier)
        .await
        .with_context(|| format!("the {noun} is not complete"))?;
    println!("The {noun} is complete.");
    Ok(())
}

async fn undo_request(
    request: &RecoveryRequest,
    running: &RunningCluster,
    names: Vec<ObjectName>,
) -> anyhow::Result<UndoRequest> {
    let options = &request.options;
    let mut wanted = UndoRequest::new(names, Wanted::Missing);
    wanted.into = options.into.clone().filter(|namespace| namespace != wanted.namespace());
    wanted.placement =
        DataPlacement { new_claim: options.new_claim.clone(), node: options.node.clone(), salvage: options.salvage };

    let command = format!("{} {}", command_for(&wanted.names), request.goal());
    let state = async || {
        let part = NamespacePart::new(&running.api, wanted.namespace()).await?;
        let SnapshotSource { path, archive, .. } = request.named_state(&command, &|key| part.has(key)).await?;
        anyhow::Ok(SavedState { path, archive })
    };
    wanted.wanted = match (request.backup_of_namespace(), request.time(), &options.source.file) {
        (Some(id), ..) => Wanted::Version(id.to_owned()),
        (_, Some(time), _) if wanted.is_only_data() => Wanted::Moment(time, None),
        (_, Some(time), _) => Wanted::Moment(time, Some(state().await?)),
        (_, _, Some(file)) => Wanted::Snapshot(file.display().to_string(), state().await?),
        _ if request.keeps_objects() => Wanted::Latest,
        _ => Wanted::Missing,
    };
    Ok(wanted)
}

async fn plan(request: &RecoveryRequest, running: &RunningCluster, wanted: &UndoRequest) -> anyhow::Result<Undo> {
    Undo::plan(&request.context, running, wanted).await.map_err(|error| {
        if !error.lacks_history() || !request.context.lacks_key() {
            return error.into();
        }
        // Without -n, the namespace is the likeliest mistake, so the advice must not repeat it.
        let namespace = request.options.namespace.as_deref().unwrap_or("NAMESPACE");
        let command = wanted.command().replacen(&format!("-n {}", wanted.namespace()), &format!("-n {namespace}"), 1);
        anyhow!("{error}. {}", key_advice(&command))
    })
}

/// Shows what else the user could mean. Returns the version that a person at the terminal picks.
async fn explain_no_work(
    request: &RecoveryRequest,
    running: &RunningCluster,
    wanted: &UndoRequest,
    undo: &Undo,
) -> anyhow::Result<Option<String>> {
    let names = listed(&wanted.names);
    if wanted.names[0].kind == NAMESPACE {
        report::print_undo(undo);
        println!("Nothing of that state is missing.");
        list_deletions(request, running, Some(wanted.namespace())).await;
        return Ok(None);
    }
    report::print_notes(undo);
    if !matches!(wanted.wanted, Wanted::Missing | Wanted::Latest) {
        println!("{} is as it was then.", printable(&names));
        return Ok(None);
    }

    let command = command_for(&wanted.names);
    let has_rows = match wanted.is_only_data() {
        true => print_versions(request, running, wanted).await.map(|()| true)?,
        false => report::print_backups(&BackupList::of(&request.context, running, wanted).await?),
    };
    let choice = if has_rows { format!("`{command} --version VERSION`, or ") } else { String::new() };
    let advice = format!("{names} lacks nothing. To set it back, run {choice}`{command} --to TIME`");
    if request.options.dry_run {
        println!("{}.", printable(&advice));
        return Ok(None);
    }
    let may_ask = has_rows && question::is_at_terminal();
    let answer = may_ask.then(|| question::ask_for_text("Go back to which VERSION? (Enter cancels)")).flatten();
    answer.filter(|id| !id.is_empty()).map(Some).with_context(|| format!("nothing was changed: {advice}"))
}

async fn print_versions(
    request: &RecoveryRequest,
    running: &RunningCluster,
    wanted: &UndoRequest,
) -> anyhow::Result<()> {
    let place = BackupPlaceOptions {
        data_dir: request.data_dir().to_owned(),
        snapshot_dir: Some(request.context.snapshots.clone()),
        bucket: request.options.source.bucket.clone(),
    };
    for claim in &wanted.names {
        VersionList::read(&running.client, &place, Some(&claim.namespace), Some(&claim.name)).await?.print();
    }
    Ok(())
}

/// The list is an extra, so its failure is only a warning.
async fn list_deletions(request: &RecoveryRequest, running: &RunningCluster, namespace: Option<&str>) {
    match deletions::recent(&request.context, running, namespace).await {
        Ok(deletions) => report::print_deletions(&deletions, &request.key_flag()),
        Err(error) => eprintln!("warning: cannot list the recent deletions: {error}"),
    }
    if request.context.lacks_key() {
        let command = namespace.map_or("coracle recover".to_owned(), |name| format!("coracle recover -n {name}"));
        println!("This list comes from this machine's snapshots. {}", key_advice(&command));
    }
}

/// Lists the recent deletions, and gives each claim that lacks its data the newest source.
pub async fn fill(request: &RecoveryRequest, running: &RunningCluster) -> anyhow::Result<()> {
    let plan = plan_missing(request, running, &id_at(Timestamp::now())).await?;
    if !plan.has_work() && !running.servers.rehearsal {
        name_other_clusters(request, running, plan.data.is_empty()).await?;
    }
    list_deletions(request, running, None).await;
    match ask_and_fill(request, running, &plan).await? {
        Some(ran) => report::until_interrupted(finish(running, &ran, false)).await,
        None if request.options.dry_run => Ok(()),
        None => await_workloads(&running.client, &[], true).await,
    }
}

pub async fn plan_missing(
    request: &RecoveryRequest,
    running: &RunningCluster,
    id: &str,
) -> anyhow::Result<MissingData> {
    let data = volumes::plan_cluster(&request.context, running, id, request.time()).await?;
    if request.keeps_objects() {
        return Ok(MissingData::alone(data));
    }
    let planned = MissingData::with_objects(&request.context, running, data).await;
    planned.context("cannot plan the objects that fit the data (--to latest keeps the present ones)")
}

/// Returns the workloads that should run, if it has changed anything.
pub async fn ask_and_fill(
    request: &RecoveryRequest,
    running: &RunningCluster,
    plan: &MissingData,
) -> anyhow::Result<Option<Vec<RunningWorkload>>> {
    if !plan.has_work() && plan.data.refusals.is_empty() {
        println!("Nothing was changed, because each PVC that exists has its data.");
        return Ok(None);
    }
    report::print_missing(plan, request.time());
    if plan.has_work() && request.confirm()? {
        return Ok(Some(plan.run(&request.context, running).await?));
    }
    Ok(plan.data.check_refusals().map(|()| None)?)
}

pub async fn operations(
    request: &RecoveryRequest,
    running: &RunningCluster,
    wanted: &[VolumeOperation],
) -> anyhow::Result<()> {
    let id = id_at(Timestamp::now());
    let plan = MissingData::alone(volumes::plan_operations(&request.context, running, &id, wanted).await?);
    report::print_missing(&plan, None);
    plan.data.check_refusals().context("nothing was changed")?;
    if !plan.has_work() {
        // A script must not take this for a restore.
        let spares_data = |it: &VolumeOperation| it.spec.action == OperationAction::Restore && !it.spec.replace;
        ensure!(
            !wanted.iter().any(spares_data),
            "nothing was changed: each PVC has data, which only --replace sets aside"
        );
        return Ok(());
    }
    back_up_first(running, &plan.data, &id).await?;
    let ran = plan.run(&request.context, running).await?;
    report::until_interrupted(finish(running, &ran, false)).await
}

async fn back_up_first(running: &RunningCluster, plan: &DataPlan, id: &str) -> anyhow::Result<()> {
    if plan.replaces_data() {
        for warning in effects::data::back_up_first(&running.client, &plan.refilled(), id).await?.warnings {
            eprintln!("warning: {warning}");
        }
    }
    Ok(())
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
    let file = request.options.source.recovery_key.as_deref().unwrap_or("recovery.key".as_ref());
    report::print_clusters(&current, running.id, &shell_word(&file.to_string_lossy()));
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
