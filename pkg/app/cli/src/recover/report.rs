//! Prints the plans, the progress and the lists of a recovery.

use std::time::Duration;

use apimachinery::time::format;
use async_trait::async_trait;
use client::{Cached as _, Client};
use jiff::Timestamp;
use offsite::timelines::BackupTimeline;
use recovery::facts::states::describe_time;
use recovery::plan::changes::{ChangeHistory, ChangeKind};
use recovery::plan::data::{DataPlan, DataWish};
use recovery::plan::objects::NAMESPACE;
use recovery::plan::promise::PromisedData;
use recovery::plan::writes::ObjectAction;
use recovery::{RecoveryError, RecoveryObserver, Undo, UndoOrigin};
use volume_api::volume_operation::{DataSource, OperationStep, VolumeOperation};
use volume_plan::Refusal;

use crate::output::{print_table, printable};
use crate::volume::operations;

/// The time for the controller to start.
const START_LIMIT: Duration = Duration::from_secs(60);
const ROWS_MAX: usize = 30;

pub struct TerminalObserver;

/// Only Ctrl-C makes the functions of [`operations`] fail.
#[async_trait(?Send)]
impl RecoveryObserver for TerminalObserver {
    fn report(&self, step: &str) {
        println!("{}", printable(step));
    }

    fn warn(&self, problem: &str) {
        eprintln!("warning: {problem}");
    }

    async fn run(&self, client: &Client, wanted: Vec<VolumeOperation>) -> Result<Vec<VolumeOperation>, RecoveryError> {
        operations::run(client, wanted, &mut print_end).await.map_err(|_| RecoveryError::Interrupted)
    }

    async fn follow(&self, client: &Client, all: &mut [VolumeOperation]) -> Result<(), RecoveryError> {
        operations::follow(client, all, START_LIMIT, &mut print_end).await.map_err(|_| RecoveryError::Interrupted)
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

pub fn print_undo(undo: &Undo) {
    let name = &undo.goal.application.name;
    let subject = match name.kind.as_str() {
        NAMESPACE => format!("The namespace {}", name.name),
        _ => format!("In the namespace {}, {name}", name.namespace),
    };
    match &undo.origin {
        UndoOrigin::State(state) => println!("{subject} returns from {state}."),
        UndoOrigin::Change(change) => {
            println!("{subject} returns from {}, just before this change ({change}).", describe_time(undo.goal.time))
        }
        UndoOrigin::Present | UndoOrigin::Recovered => {}
    }

    for (action, heading) in [
        (ObjectAction::Create, "These objects are created:"),
        (ObjectAction::SetBack, "These objects are set back:"),
        (ObjectAction::Delete, "These objects came with a later revision, and are deleted:"),
        (ObjectAction::Leave, "These objects have changed since, and stay:"),
        (ObjectAction::Hold, "These workloads stop until their data is back:"),
        (
            ObjectAction::Stop,
            "These later workloads use the PVCs, and stay stopped until you scale, resume or delete them:",
        ),
    ] {
        let names = Vec::from_iter(undo.objects.objects(action).map(|it| printable(&import::describe(&it.body))));
        if !names.is_empty() {
            println!("{heading}\n  {}", names.join("\n  "));
        }
    }

    print_promises(&undo.data.promised, false);
    if undo.data.operations.iter().any(|planned| planned.operation.spec.replace && planned.target.is_none()) {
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
    if let DataWish::Before(moment) = undo.goal.data {
        warn_of_exceptions(&undo.data.promised, Some(moment));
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
    let mut changes = history.open_changes();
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
