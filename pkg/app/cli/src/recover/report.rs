//! Prints the plans, the progress and the lists of a recovery.

use apimachinery::time::format;
use async_trait::async_trait;
use client::{Cached as _, Client};
use jiff::Timestamp;
use offsite::timelines::BackupTimeline;
use recovery::plan::data::{DataPlan, DataTarget};
use recovery::plan::deletions::Deletion;
use recovery::plan::objects::ObjectName;
use recovery::plan::promise::{PromisedData, writes_since};
use recovery::plan::writes::ObjectAction;
use recovery::{BackupList, MissingData, RecoveryError, RecoveryObserver, Undo};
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

/// Prints the list from which the user can pick, and returns whether it has a row.
pub fn print_backups(BackupList { rows, helm_rollbacks }: &BackupList) -> bool {
    let now = Timestamp::now();
    let or_dash = |text: &String| if text.is_empty() { "-".to_owned() } else { text.clone() };
    let cells = rows.iter().map(|row| {
        let loss = writes_since(row.time, now);
        [row.id.clone(), format(row.time), or_dash(&row.revisions), or_dash(&row.images), loss, row.note.clone()]
    });
    match rows.is_empty() {
        true => println!("No backup has this application."),
        false => print_table(["VERSION", "TIME", "REVISION", "IMAGES", "LOSES", "NOTE"], cells),
    }
    for command in helm_rollbacks {
        println!("If the data is fine, `{}` sets only the objects back, and loses nothing.", printable(command));
    }
    !rows.is_empty()
}

fn print_objects(undo: &Undo) {
    for origin in &undo.origins {
        println!("{}", printable(origin));
    }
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
        (ObjectAction::Hold, None, "These workloads stop until their objects and data are back:"),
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

    for workload in &undo.objects.restarted {
        println!("The pods of the {} restart.", printable(&import::describe(&workload.body)));
    }
}

/// `moment` is the time to which the data should go back.
pub fn print_missing(plan: &MissingData, moment: Option<Timestamp>) {
    print_objects_of_data(plan);
    print_promises(&plan.data.promised, false);
    warn_of_exceptions(&plan.data.promised, moment);
    print_refusals(&plan.data);
}

pub fn print_objects_of_data(plan: &MissingData) {
    for undo in &plan.undos {
        print_objects(undo);
        print_notes(undo);
    }
    if !plan.undos.is_empty() {
        println!("With --to latest, the objects stay as they are.");
    }
    for note in &plan.notes {
        eprintln!("note: {}", printable(note));
    }
}

pub fn print_undo(undo: &Undo) {
    print_objects(undo);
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
    if let DataTarget::Before(moment) = undo.goal.data {
        warn_of_exceptions(&undo.data.promised, Some(moment));
    }
    if let DataTarget::Backup(instants) = &undo.goal.data {
        let is_outside = |data: &&PromisedData| data.key().is_some_and(|claim| !instants.contains_key(&*claim.name));
        for data in undo.data.promised.iter().filter(is_outside) {
            eprintln!("warning: {} does not go back, because it gets no backups", data.claim);
        }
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
pub fn print_deletions(deletions: &[Deletion], flags: &str) {
    if deletions.is_empty() {
        println!("No recent deletion is known.");
        return;
    }
    let rows = deletions.iter().take(ROWS_MAX).map(|Deletion { name, after, emptied }| {
        let what = emptied.as_ref().map_or_else(|| name.to_string(), |claim| format!("the data of {claim}"));
        [format(*after), what, name.command() + flags]
    });
    print_table(["DELETED AFTER", "WHAT", "TO GET IT BACK"], rows);
    if deletions.len() > ROWS_MAX {
        let more = deletions.len() - ROWS_MAX;
        println!("{more} more are not shown. `coracle recover -n NAME --dry-run` looks at one namespace.");
    }
    println!("What is deleted returns only if you run its command.");
}

/// `file` is the recovery file, as a word for the shell.
pub fn print_clusters(all: &[&BackupTimeline], own: u64, file: &str) {
    let row = |timeline: &&BackupTimeline| {
        let (effect, argument) = if timeline.id.0 == own {
            ("keeps this cluster", String::new())
        } else {
            ("replaces this cluster", format!(" {file}"))
        };
        let servers = Vec::from_iter(timeline.nodes.iter().map(String::as_str)).join(",");
        [
            servers,
            format(timeline.last_write()),
            effect.to_owned(),
            format!("coracle recover{argument} --version {}", timeline.id),
        ]
    };
    print_table(["SERVERS", "LAST WRITE", "EFFECT", "COMMAND"], all.iter().map(row));
}
