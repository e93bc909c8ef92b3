//! `coracle backup ls`: the snapshots, and the versions of each claim.

use anyhow::bail;
use backup::directory::ListedSnapshot;
use bytesize::ByteSize;
use config::backups::BackupListOptions;
use config::snapshots::ListFormat;
use config::volumes::BackupPlaceOptions;
use serde::Serialize;
use serde_json::json;

use crate::admin;
use crate::output::print_table;
use crate::snapshot::source::open_bucket;
use crate::snapshot::{ServerSnapshots, format_time};
use crate::volume::versions::VersionList;

const REPLACED: &str = "the store that a restore, reset or join replaced; it stays until you delete it";

#[derive(Serialize)]
struct SnapshotRow {
    name: String,
    time: String,
    bytes: u64,
    /// `server`, `bucket` or both.
    places: Vec<&'static str>,
    problem: Option<String>,
    /// A restore, a reset or a join has replaced this store.
    #[serde(rename = "replaced")]
    is_replaced: bool,
}

pub async fn run(server: &ServerSnapshots, options: BackupListOptions) -> anyhow::Result<()> {
    let BackupListOptions { claim, namespace, output, bucket, .. } = options;
    let (snapshots, of_bucket) = match claim {
        Some(_) => (Vec::new(), Ok(())),
        None => server.all(open_bucket(&bucket)?.as_ref()).await?,
    };
    let snapshots = rows(snapshots);

    let versions = if server.request_list().await?.is_some() {
        let client = admin::connect(&server.admin()).await?;
        let place =
            BackupPlaceOptions { data_dir: server.0.data_dir.clone(), snapshot_dir: Some(server.directory()), bucket };
        Some(VersionList::read(&client, &place, namespace.as_deref(), claim.as_deref()).await?)
    } else {
        let why = "no server answers, so the PVCs are not listed; `coracle backup test FILE` reads their backups";
        if claim.is_some() || namespace.is_some() {
            bail!(why);
        }
        eprintln!("note: {why}");
        None
    };

    if output == ListFormat::Json {
        println!("{:#}", json!({"snapshots": snapshots, "versions": versions.as_ref().map(|list| &list.rows)}));
    } else {
        if claim.is_none() && (of_bucket.is_ok() || !snapshots.is_empty()) {
            print_snapshots(snapshots);
        }
        if let Some(versions) = &versions {
            versions.print();
        }
    }
    of_bucket?;
    versions.map_or(Ok(()), |list| list.outcome)
}

/// Whether the snapshot is on the `server` or in the `bucket`, and its name in the table.
pub fn place_and_name(listed: &str) -> (&'static str, &str) {
    let (place, name) = listed.rsplit_once('/').map_or(("server", listed), |(_, inside)| ("bucket", inside));
    (place, offsite::without_ending(name))
}

/// A snapshot and its upload share a row.
fn rows(mut all: Vec<ListedSnapshot>) -> Vec<SnapshotRow> {
    all.sort_by_key(|listed| listed.header.created);
    let mut rows: Vec<SnapshotRow> = Vec::new();
    for listed in all {
        let is_replaced = listed.is_replaced();
        let ListedSnapshot { name, size, header, problem } = listed;
        let (place, name) = place_and_name(&name);
        let name = name.to_owned();
        let time = format_time(header.created);
        match rows.iter_mut().rfind(|row| row.name == name && row.problem == problem) {
            Some(row) => row.places.push(place),
            None => rows.push(SnapshotRow { name, time, bytes: size, places: vec![place], problem, is_replaced }),
        }
    }
    rows
}

fn print_snapshots(rows: Vec<SnapshotRow>) {
    if rows.is_empty() {
        println!("The cluster's objects have no backup yet; `coracle backup now` takes one.");
        return;
    }

    let cells = |row: SnapshotRow| {
        let note = row.problem.or(row.is_replaced.then(|| REPLACED.to_owned())).unwrap_or_default();
        [row.name, row.time, ByteSize(row.bytes).to_string(), row.places.join(","), note]
    };
    print_table(["BACKUP OF ALL OBJECTS", "TIME", "SIZE", "PLACE", "NOTE"], rows.into_iter().map(cells));
    println!();
}
