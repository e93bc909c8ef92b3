//! Prints the plans, the progress and the lists of a recovery.

use apimachinery::time::format;
use async_trait::async_trait;
use client::{Cached as _, Client};
use jiff::Timestamp;
use offsite::timelines::BackupTimeline;
use recovery::facts::states::describe_time;
use recovery::plan::choice::{UndoOrigin, VersionRow};
use recovery::plan::data::{DataPlan, DataTarget};
use recovery::plan::history::{ChangeHistory, ChangeKind};
use recovery::plan::mismatch::Mismatch;
use recovery::plan::objects::{NAMESPACE, ObjectName, listed};
use recovery::plan::promise::{PromisedData, writes_since};
use recovery::plan::writes::ObjectAction;
use recovery::{RecoveryError, RecoveryObserver, Undo};
use volume_api::volume_operation::{DataSource, NoController, OperationStep, VolumeOperation};
use volume_plan::Refusal;

use crate::output::{print_table, printable};
use crate::volume::operations;

const ROWS_MAX: usize = 30;

pub struct TerminalObserver;

/// The functions of [`operations`] fail only for these two causes.
fn cause_of(error: anyhow::Error) -> RecoveryError {
    error.downcast::<NoController>().map_or(RecoveryError::Interrupted, RecoveryError::from)
}

#[async_trait(?Send)]
impl RecoveryObserver for TerminalObserver {
    fn report(&self, step: &str) {
        println!("{}", printable(step));
    }

    fn warn(&self, problem: &str) {
        eprintln!("warning: {problem}");
    }

    async fn run(&self, client: &Client, wanted: Vec<VolumeOperation>) -> Result<Vec<VolumeOperation>, RecoveryError> {
        operations::run(client, wanted, &mut print_end).await.map_err(cause_of)
    }

    async fn follow(&self, client: &Client, all: &mut [VolumeOperation]) -> Result<(), RecoveryError> {
        operations::follow(client, all, &mut print_end).await.map_err(cause_of)
    }
}

/// Once an operation was followed, Ctrl-C no longer ends the process by itself.
pub async fn until_interrupted(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::select! {
        outcome = work => outcome,
        _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted; the same command goes on from here"),
    }
}

fn print_end(operation: &VolumeOperation) {
    let namespace = operation.namespace();
    if operation.status.step == OperationStep::Failed {
        eprintln!("{namespace}/{}: {}", operation.spec.claims.join(","), printable(&operation.status.message));
        return;
    }
    for claim in &operation.status.claims {
        println!("{namespace}/{}: {}", claim.claim, printable(&claim.message));
    }
}

/// Prints the list from which the user can choose with `command`.
pub fn print_rows(rows: &[VersionRow], command: &str) {
    if rows.is_empty() {
        return;
    }

    let now = Timestamp::now();
    let or_dash = |text: &String| if text.is_empty() { "-".to_owned() } else { text.clone() };
    let cells = rows.iter().map(|row| {
        let loss = row.data_time.map_or("no data".to_owned(), |time| writes_since(time, now));
        [row.id.clone(), format(row.time), or_dash(&row.revisions), or_dash(&row.images), loss, row.note.clone()]
    });
    print_table(["VERSION", "TIME", "REVISION", "IMAGES", "LOSES", "NOTE"], cells);
    println!("To choose a row: {} --version VERSION\n", printable(command));
}

fn print_origin(undo: &Undo) {
    let application = &undo.goal.application;
    let name = &application.name;
    let subject = match name.kind.as_str() {
        NAMESPACE => format!("The namespace {}", name.name),
        _ => format!("In the namespace {}, {}", name.namespace, printable(&listed(application.names()))),
    };
    let returns = if application.others.is_empty() { "returns" } else { "return" };
    let state = describe_time(undo.goal.time);
    match &undo.origin {
        UndoOrigin::State(state) => println!("{subject} {returns} from {state}."),
        UndoOrigin::Change(change) => println!("{subject} {returns} from {state}, just before this change ({change})."),
        UndoOrigin::Backup(id, None) => println!("{subject} {returns} from {state}: the backup {id}."),
        UndoOrigin::Backup(id, Some(change)) => {
            println!("{subject} {returns} from {state}: the backup {id}, the last one before this change ({change}).")
        }
        UndoOrigin::Present | UndoOrigin::Recovered => match &undo.goal.copied_from {
            Some(original) => println!("{subject} will be a copy of what runs now in {original}."),
            None => return,
        },
    }

    let version = application.describe_version();
    if name.kind != NAMESPACE && !version.is_empty() {
        println!("It will run {}.", printable(&version));
    }
}

pub fn print_undo(undo: &Undo) {
    print_origin(undo);
    for (action, is_recreated, heading) in [
        (ObjectAction::Create, None, "These objects are created:"),
        (ObjectAction::SetBack, Some(false), "These objects are set back:"),
        (
            ObjectAction::SetBack,
            Some(true),
            "These objects are deleted and created again, because they cannot be changed:",
        ),
        (ObjectAction::Delete, None, "These objects came with a later revision, and are deleted:"),
        (ObjectAction::Leave, None, "These objects have changed since, and stay:"),
        (ObjectAction::Hold, None, "These workloads stop until their data is back:"),
        (
            ObjectAction::Stop,
            None,
            "These later workloads use the PVCs, and stay stopped until you scale, resume or delete them:",
        ),
    ] {
        let mut objects = Vec::from_iter(undo.objects.objects(action).map(|object| &object.body));
        objects.retain(|it| is_recreated.is_none_or(|is| is == undo.objects.recreated.contains(&ObjectName::of(it))));
        let names = Vec::from_iter(objects.into_iter().map(|object| printable(&import::describe(object))));
        if !names.is_empty() {
            println!("{heading}\n  {}", names.join("\n  "));
        }
    }

    print_promises(&undo.data.promised, false);
    if undo.data.replaces_data() {
        println!("The data that is replaced is set aside, as another version.");
    }
    print_notes(undo);
    print_refusals(&undo.data);
}

pub fn print_notes(undo: &Undo) {
    for note in &undo.objects.notes {
        eprintln!("note: {}", printable(note));
    }
    for gap in &undo.gaps {
        eprintln!("warning: not covered by backups: {}", printable(&gap.message));
    }
    for claim in &undo.data.left_out {
        eprintln!(
            "warning: {claim} shares a pod with a recovered PVC, and keeps its later data. To take both back, name their workload with --to TIME"
        );
    }
    if let DataTarget::Before(moment) = undo.goal.data {
        warn_of_exceptions(&undo.data.promised, Some(moment));
    }
    warn_of_mismatches(&undo.mismatches);
}

pub fn warn_of_mismatches(mismatches: &[Mismatch]) {
    for mismatch in mismatches {
        eprintln!("warning: {}", printable(&mismatch.to_string()));
    }
}

/// After a loss, a failure of the comparison must not keep the data from returning.
pub fn name_mismatches(found: Result<Vec<Mismatch>, RecoveryError>) {
    match found {
        Ok(mismatches) => warn_of_mismatches(&mismatches),
        Err(error) => eprintln!("warning: cannot check whether the applications fit their data: {error}"),
    }
}

/// `are_disks_unknown`: the nodes probably have data, but cannot report it before the restore.
pub fn print_promises(promised: &[PromisedData], are_disks_unknown: bool) {
    let now = Timestamp::now();
    let row = |data: &PromisedData| match data.source {
        DataSource::Empty if are_disks_unknown => {
            [&data.claim, "its directory, if a node has it", "otherwise everything"].map(str::to_owned)
        }
        _ => [data.claim.clone(), data.origin(), data.loss(now)],
    };

    if !promised.is_empty() {
        print_table(["CLAIM", "FROM", "LOSES"], promised.iter().map(row));
    }
}

/// Names the claims that do not go back to the moment.
pub fn warn_of_exceptions(promised: &[PromisedData], moment: Option<Timestamp>) {
    let Some(moment) = moment else { return };
    for row in promised.iter().filter(|row| !row.is_of(moment)) {
        eprintln!(
            "warning: {} does not go back to {moment}: it, or another PVC of its pod, has no backup up to then",
            row.claim
        );
    }
}

pub fn print_refusals(plan: &DataPlan) {
    for refusal in &plan.refusals {
        let hint = match refusal {
            Refusal::Unreadable(_, why) if why.contains("key") => "; --recovery-key opens those of another key",
            _ => "",
        };
        eprintln!("cannot recover: {}{hint}", printable(&refusal.to_string()));
    }
}

/// `flags` end each command.
pub fn print_changes(history: &ChangeHistory, flags: &str) {
    let since = format(history.since.unwrap_or(history.reached.time));
    let mut changes = history.undo_commands();
    let count = changes.len();
    if count == 0 {
        println!("No deletion or change since {since} is left to undo.");
        return;
    }

    while changes.len() > ROWS_MAX {
        let oldest_edit = changes.iter().rposition(|(change, _)| change.kind == ChangeKind::Edited);
        changes.remove(oldest_edit.unwrap_or(changes.len() - 1));
    }
    println!("Deletions and changes since {since}:");
    let rows = changes.into_iter().map(|(change, command)| {
        [format(change.time), change.before.name.to_string(), change.summary(), command + flags]
    });
    print_table(["AFTER", "APPLICATION", "CHANGE", "TO UNDO IT"], rows);
    if count > ROWS_MAX {
        println!(
            "{} more are not shown. `coracle recover -n NAME --dry-run` looks at one namespace.",
            count - ROWS_MAX
        );
    }
}

pub fn print_clusters(all: &[&BackupTimeline], own: u64, flags: &str) {
    let row = |timeline: &&BackupTimeline| {
        let effect = if timeline.id.0 == own { "keeps this cluster" } else { "replaces this cluster" };
        let servers = Vec::from_iter(timeline.nodes.iter().map(String::as_str)).join(",");
        [
            servers,
            format(timeline.last_write()),
            effect.to_owned(),
            format!("coracle recover --version {}{flags}", timeline.id),
        ]
    };
    print_table(["SERVERS", "LAST WRITE", "EFFECT", "COMMAND"], all.iter().map(row));
}
