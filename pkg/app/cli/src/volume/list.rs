//! `coracle volume ls`, and the volumes' part of `coracle status`.

use std::fmt;

use config::joining::AdminOptions;
use config::snapshots::ListFormat;
use jiff::Timestamp;
use serde::Serialize;
use volume_api::record::{CompleteCopy, CopyState, OldDirectory};
use volume_api::report::{self, age};
use volume_api::volume::LocalVolume;

use super::cluster::{VolumeCluster, explain, local_volumes};
use super::follow::activity;
use crate::admin;
use crate::output::print_table;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeRow {
    namespace: String,
    claim: String,
    volume: String,
    node: String,
    path: String,
    backup: Option<CompleteCopy>,
    standby: Option<CompleteCopy>,
    activity: Option<String>,
    old_directories: Vec<OldDirectory>,
    problems: Vec<String>,
}

impl VolumeRow {
    fn of(volume: &LocalVolume, now: Timestamp) -> Self {
        Self {
            namespace: volume.claim.namespace.to_string(),
            claim: volume.claim.name.to_string(),
            volume: volume.name.clone(),
            node: volume.node.clone(),
            path: volume.path.clone(),
            backup: volume.record.backup.last.clone(),
            standby: volume.record.standby.last.clone(),
            activity: activity(volume),
            old_directories: volume.record.old_directories.clone(),
            problems: report::problems(volume, now),
        }
    }
}

fn cell(state: &CopyState, now: Timestamp) -> String {
    let last = state.last.as_ref().map_or("-".to_owned(), |copy| match &*copy.node {
        "" => format!("{} ago", age(copy.time, now)),
        node => format!("{} ago on {node}", age(copy.time, now)),
    });
    if state.failure.is_some() { format!("{last} (failing)") } else { last }
}

pub fn print(cluster: &VolumeCluster, output: ListFormat) -> anyhow::Result<()> {
    let now = Timestamp::now();
    let volumes = || cluster.volumes.iter().filter(|volume| cluster.shows(&volume.claim));
    if output == ListFormat::Json {
        let rows: Vec<_> = volumes().map(|volume| VolumeRow::of(volume, now)).collect();
        println!("{}", serde_json::to_string_pretty(&rows)?);
        return Ok(());
    }
    let row = |volume: &LocalVolume| {
        let record = &volume.record;
        let backup = if record.is_excluded { "opted out".to_owned() } else { cell(&record.backup, now) };
        let state = activity(volume).unwrap_or_else(|| match () {
            () if !volume.is_bound() => "released".to_owned(),
            () if !cluster.is_reachable(&volume.node) => "node is lost".to_owned(),
            () if record.writes_lost.is_some() => "writes were lost".to_owned(),
            () => "ready".to_owned(),
        });
        let claim = &volume.claim;
        [
            claim.namespace.to_string(),
            claim.name.to_string(),
            volume.node.clone(),
            backup,
            cell(&record.standby, now),
            state,
        ]
    };
    print_table(["NAMESPACE", "CLAIM", "NODE", "BACKUP", "STANDBY", "STATE"], volumes().map(row));
    for volume in volumes() {
        report::problems(volume, now).iter().for_each(|problem| eprintln!("warning: {problem}"));
        for old in volume.record.old_directories.iter().filter(|old| old.is_set_aside) {
            let until = old.remove_at.map_or("you remove it".to_owned(), apimachinery::time::format);
            eprintln!("note: old data of {} is in {} on {} until {until}", volume.claim, old.path.display(), old.node);
        }
    }
    Ok(())
}

/// The volumes that have a copy or a problem.
#[derive(Default)]
pub struct VolumeSummary {
    pub rows: Vec<VolumeRow>,
    pub problems: Vec<String>,
}

impl VolumeSummary {
    /// Empty for a user who may not list volumes.
    pub async fn read(admin: &AdminOptions) -> anyhow::Result<Self> {
        let (volumes, mut problems) = match local_volumes(&admin::connect(admin).await?).await {
            Err(kube::Error::Api(status)) if status.code == 403 => return Ok(Self::default()),
            Err(error) => (Vec::new(), vec![format!("the volumes cannot be checked: {}", explain(error))]),
            Ok(found) => found,
        };
        let now = Timestamp::now();
        let mut rows: Vec<_> = volumes.iter().filter(|it| it.is_bound()).map(|it| VolumeRow::of(it, now)).collect();
        rows.retain(|row| row.backup.is_some() || row.standby.is_some() || !row.problems.is_empty());
        problems.extend(rows.iter().flat_map(|row| row.problems.clone()));
        Ok(Self { rows, problems })
    }
}

impl fmt::Display for VolumeSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let now = Timestamp::now();
        let backups = || self.rows.iter().filter_map(|row| row.backup.as_ref());
        if let Some(oldest) = backups().map(|copy| copy.time).min() {
            writeln!(
                f,
                "Volumes with a backup: {}. The oldest of these is {} old.",
                backups().count(),
                age(oldest, now)
            )?;
        }
        for (row, copy) in self.rows.iter().filter_map(|row| Some((row, row.standby.as_ref()?))) {
            writeln!(
                f,
                "The standby copy of {}/{} on {} is {} old.",
                row.namespace,
                row.claim,
                copy.node,
                age(copy.time, now)
            )?;
        }
        Ok(())
    }
}
