//! `coracle volume ls`, and the volumes' part of `coracle status`.

use std::fmt;

use client::ObjectKey;
use config::snapshots::ListFormat;
use jiff::Timestamp;
use volume_api::data_report::restore_command;
use volume_api::record::CopyState;
use volume_api::report::{age, describe_age};
use volume_api::volume::LocalVolume;
use volume_plan::survey::{self, observed};
use volume_plan::{ClusterFacts, disks};

use super::cluster::{VolumeCluster, explain};
pub use super::row::VolumeRow;
use crate::output::{print_table, printable};

fn cell(state: &CopyState, now: Timestamp) -> String {
    let last = state.last.as_ref().map_or("-".to_owned(), |copy| match &*copy.node {
        "" => format!("{} ago", age(copy.time, now)),
        node => format!("{} ago on {node}", age(copy.time, now)),
    });
    if state.failure.is_some() { format!("{last} (failing)") } else { last }
}

/// An orphan has no volume.
fn table_row(row: &VolumeRow, volume: Option<&LocalVolume>, now: Timestamp) -> [String; 6] {
    let record = volume.map(|volume| volume.record.clone()).unwrap_or_default();
    let exclusion = if record.holds_bucket { "holds the bucket" } else { "opted out" };
    let backup = if record.is_excluded { exclusion.to_owned() } else { cell(&record.backup, now) };
    let state = match (&row.activity, row.state) {
        (Some(activity), "ready" | "busy") => activity.clone(),
        (_, state) => state.to_owned(),
    };
    [row.namespace.clone(), row.claim.clone(), row.node.clone(), backup, cell(&record.standby, now), state]
}

fn orphan_rows(facts: &ClusterFacts) -> impl Iterator<Item = VolumeRow> {
    disks::orphans(facts).into_iter().map(|(node, held)| VolumeRow::of_orphan(facts, node, held))
}

pub async fn print(cluster: &VolumeCluster, output: ListFormat) -> anyhow::Result<()> {
    let (facts, _) = survey::read(&cluster.client).await.map_err(explain)?;
    let volumes: Vec<_> =
        facts.volumes.iter().filter(|it| cluster.shows(&it.claim)).map(|it| observed(&facts, it)).collect();
    let mut rows: Vec<_> = volumes.iter().map(|volume| VolumeRow::of(&facts, volume)).collect();
    rows.extend(orphan_rows(&facts).filter(|row| cluster.shows(&ObjectKey::new(&row.namespace, &row.claim))));
    if output == ListFormat::Json {
        println!("{}", serde_json::to_string_pretty(&rows)?);
        return Ok(());
    }

    let table = rows.iter().enumerate().map(|(index, row)| table_row(row, volumes.get(index), facts.now));
    print_table(["NAMESPACE", "CLAIM", "NODE", "BACKUP", "STANDBY", "STATE"], table);
    for (index, VolumeRow { namespace, claim, problems, mut notes, old_directories, .. }) in
        rows.into_iter().enumerate()
    {
        for old in old_directories.iter().filter(|old| old.is_set_aside) {
            let key = ObjectKey::new(&namespace, &claim);
            let id = volumes.get(index).and_then(|volume| survey::version_id(&facts, volume, old));
            let id = id.as_deref().unwrap_or("ID");
            let until =
                old.remove_at.map_or(format!("you run `coracle backup delete {id}`"), apimachinery::time::format);
            let command = restore_command(&key, id);
            notes.push(format!(
                "another version of {namespace}/{claim} is in {} on {}; `{command}` restores it, until {until}",
                old.path.display(),
                old.node
            ));
        }
        for problem in problems {
            eprintln!("warning: {}", printable(&problem));
        }
        for note in notes {
            eprintln!("note: {}", printable(&note));
        }
    }
    Ok(())
}

/// The volumes that have a copy, a problem or a note.
pub struct VolumeSummary {
    pub rows: Vec<VolumeRow>,
    /// The number of bound volumes that have no backup, and have not opted out.
    without_backup: usize,
    /// A line for each volume with a job that has not ended.
    under_way: Vec<String>,
}

impl VolumeSummary {
    pub fn of(facts: &ClusterFacts) -> Self {
        let bound = || facts.volumes.iter().filter(|volume| volume.is_bound());
        let without_backup = bound().filter(|it| it.record.backup.last.is_none() && !it.record.is_excluded).count();

        let mut rows: Vec<_> = bound().map(|it| VolumeRow::of(facts, &observed(facts, it))).collect();
        let under_way = rows.iter().filter_map(VolumeRow::describe_work).collect();
        rows.retain(|it| {
            it.backup.is_some() || it.standby.is_some() || !it.problems.is_empty() || !it.notes.is_empty()
        });
        rows.extend(orphan_rows(facts));
        Self { rows, without_backup, under_way }
    }
}

impl fmt::Display for VolumeSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let now = Timestamp::now();
        let backups = || self.rows.iter().filter_map(|row| row.backup.as_ref());
        if let Some(oldest) = backups().map(|copy| copy.time).min() {
            writeln!(
                f,
                "Volumes with a backup: {}. The oldest of these is {}.",
                backups().count(),
                describe_age(oldest, now)
            )?;
        }
        if self.without_backup > 0 {
            writeln!(f, "Volumes without a backup: {}.", self.without_backup)?;
        }
        for (row, copy) in self.rows.iter().filter_map(|row| Some((row, row.standby.as_ref()?))) {
            writeln!(
                f,
                "The standby copy of {}/{} on {} is {}.",
                row.namespace,
                row.claim,
                copy.node,
                describe_age(copy.time, now)
            )?;
        }
        for work in &self.under_way {
            writeln!(f, "Under way: {}", printable(work))?;
        }
        for note in self.rows.iter().flat_map(|row| &row.notes) {
            writeln!(f, "Note: {}", printable(note))?;
        }
        Ok(())
    }
}
