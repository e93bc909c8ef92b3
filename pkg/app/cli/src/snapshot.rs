//! The snapshots of a server: over the API if the server runs, otherwise directly in its directory.

pub(crate) mod drill;
pub(crate) mod lines;
pub(crate) mod revocations;
pub(crate) mod source;
mod survival;
pub(crate) mod volume_drill;
pub(crate) mod volume_place;

use std::path::{Path, PathBuf};
use std::pin::pin;

use admin_api::paths::{SNAPSHOTS_PATH, snapshot_path};
use admin_api::snapshots::{
    DeletedSnapshots, PruneRequest, SaveEvent, SaveProgress, SaveRequest, SavedSnapshot, SnapshotList,
};
use anyhow::{Context as _, anyhow, bail};
use backup::directory::{self, ListedSnapshot, snapshot_directory};
use backup::disk::SnapshotDisk;
use backup::replaced;
use client::{Client, raw};
use config::joining::AdminOptions;
use config::offsite::SourceOptions;
use config::snapshots::{ListFormat, SnapshotDirectoryOptions};
use futures::{Stream, StreamExt as _};
use host::identity::node_name;
use indicatif::{ProgressBar, ProgressStyle};
use jiff::Timestamp;
use offsite::Bucket;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::source::name_in;
use crate::admin;

/// Where the snapshots of this machine's server are.
pub(crate) struct ServerSnapshots(pub SnapshotDirectoryOptions);

impl ServerSnapshots {
    pub fn admin(&self) -> AdminOptions {
        AdminOptions { config: self.0.config.clone(), kubeconfig: self.0.kubeconfig.clone() }
    }

    pub fn directory(&self) -> PathBuf {
        snapshot_directory(&self.0.data_dir, self.0.snapshot_dir.as_deref())
    }

    /// The options, with the path of a replaced store in place of its name.
    pub fn locate(&self, mut source: SourceOptions) -> SourceOptions {
        source.file = source.file.map(|word| replaced::find(&self.0.data_dir, &word).unwrap_or(word));
        source
    }

    /// A client for the server, or `None` without a kubeconfig.
    async fn client(&self) -> anyhow::Result<Option<Client>> {
        let admin = self.admin();
        if !admin.kubeconfig.exists() && !std::env::split_paths(&admin.kubeconfig).any(|file| file.exists()) {
            return Ok(None);
        }
        admin::connect(&admin).await.map(Some)
    }

    /// Sends a request to the server. Returns `None` if no server answers, and an error if it refuses.
    async fn request<T: DeserializeOwned>(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<Option<T>> {
        let Some(client) = self.client().await? else { return Ok(None) };
        let response = none_if_unreachable(raw::send(&client, method, path, body).await)?;
        Ok(response.as_ref().map(apimachinery::json::from_value).transpose()?)
    }

    pub async fn request_list(&self) -> anyhow::Result<Option<SnapshotList<ListedSnapshot>>> {
        self.request("GET", SNAPSHOTS_PATH, &Value::Null).await
    }

    /// The snapshot directory of a stopped server.
    fn offline_directory(&self) -> anyhow::Result<PathBuf> {
        let directory = self.directory();
        if !directory.exists() {
            let kubeconfig = self.0.kubeconfig.display();
            bail!("no server answers (--kubeconfig {kubeconfig}), and there is no {}", directory.display());
        }
        eprintln!("No server answers; using the directory {}.", directory.display());
        Ok(directory)
    }

    pub async fn save(&self, name: &str) -> anyhow::Result<()> {
        let request = json!(SaveRequest { name: name.to_owned() });
        let lines = match self.client().await? {
            Some(client) => none_if_unreachable(raw::post_for_lines(&client, SNAPSHOTS_PATH, &request).await)?,
            None => None,
        };
        let Some(lines) = lines else {
            bail!(
                "no server answers (--kubeconfig {}), and only a running server saves snapshots; while it is stopped, copy {} instead",
                self.0.kubeconfig.display(),
                self.0.data_dir.join("server").display()
            );
        };
        let bar = progress_bar();
        let lines = pin!(lines);
        let answer = tokio::select! {
            answer = follow(lines, &bar) => answer?,
            // The server cancels the snapshot when this process disconnects.
            _ = tokio::signal::ctrl_c() => bail!("cancelled: no snapshot was saved, unless it was complete already; see `coracle backup ls`"),
        };
        if let Some(warning) = answer.warning {
            eprintln!("warning: {warning}");
        }
        for saved in answer.snapshots {
            let path = answer.directory.join(&saved.name);
            println!(
                "{} saved: {} objects at revision {}",
                path.display(),
                saved.header.objects,
                saved.header.revision
            );
        }
        if let Some(location) = answer.uploaded {
            println!("{location} uploaded and read back");
        }
        Ok(())
    }

    /// Whether the command names a directory with backups that is not the one of the server.
    fn names_other_backups(&self, of_server: &Path) -> bool {
        self.0.snapshot_dir.as_deref().is_some_and(|named| named != of_server && backup::disk::has_backups(named))
    }

    /// The local snapshots are there in any case. The inner error is the bucket's.
    pub async fn all(
        &self,
        bucket: Option<&Bucket>,
    ) -> anyhow::Result<(Vec<ListedSnapshot>, Result<(), offsite::Error>)> {
        if bucket.is_none() {
            SnapshotDisk::new(&self.directory(), &self.0.data_dir).check()?;
        }
        let mut all = match self.request_list().await? {
            Some(answer) if self.names_other_backups(&answer.directory) => directory::list(&self.directory())?,
            Some(answer) => answer.snapshots,
            // A new machine has only the bucket.
            None if bucket.is_some() && !self.directory().exists() => replaced::list(&self.0.data_dir)?,
            None => [replaced::list(&self.0.data_dir)?, directory::list(&self.offline_directory()?)?].concat(),
        };
        let in_bucket = async || {
            let Some(bucket) = &bucket else { return Ok(Vec::new()) };
            let located = |one: ListedSnapshot| ListedSnapshot { name: bucket.location(&one.name), ..one };
            let listed = bucket.snapshots().await?;
            // An empty list is right for a new bucket, so only proof of a deletion fails it.
            if listed.is_empty()
                && let Err(emptied @ offsite::Error::Emptied(_)) = bucket.check_not_emptied().await
            {
                return Err(emptied);
            }
            Ok(listed.into_iter().map(located).collect())
        };
        let outcome = in_bucket().await.map(|more| all.extend(more));
        Ok((all, outcome))
    }

    pub async fn list(&self, output: ListFormat, bucket: Option<Bucket>) -> anyhow::Result<()> {
        let (all, outcome) = self.all(bucket.as_ref()).await?;
        match output {
            ListFormat::Table => print!("{}", table(&all)),
            ListFormat::Json => println!("{}", serde_json::to_string_pretty(&all)?),
        }
        Ok(outcome?)
    }

    pub async fn delete(&self, names: &[String], bucket: Option<Bucket>) -> anyhow::Result<()> {
        for name in names {
            if let Some((bucket, inside)) = name_in(bucket.as_ref(), name)? {
                bucket.delete_snapshot(inside).await?;
                println!("snapshot {name:?} deleted");
                continue;
            }
            directory::check_name(name)?;
            if self.request::<DeletedSnapshots>("DELETE", &snapshot_path(name), &Value::Null).await?.is_none() {
                backup::keeper::delete(&self.0.data_dir, &self.offline_directory()?, name)?;
            }
            println!("snapshot {name:?} deleted");
        }
        Ok(())
    }

    pub async fn prune(&self, name: &str, keep: usize, bucket: Option<Bucket>) -> anyhow::Result<()> {
        let request = json!(PruneRequest { name: name.to_owned(), retention: keep });
        let deleted = match self.request("DELETE", SNAPSHOTS_PATH, &request).await? {
            Some(DeletedSnapshots { deleted }) => deleted,
            None => directory::prune(&self.offline_directory()?, name, &node_name(self.0.node_name.as_deref())?, keep)?,
        };
        deleted.iter().for_each(|name| println!("snapshot {name:?} deleted"));
        let Some(bucket) = bucket else { return Ok(()) };
        let (node, cluster) = match self.request_list().await? {
            Some(answer) => (answer.node, answer.cluster),
            None => (node_name(self.0.node_name.as_deref())?, None),
        };
        for name in bucket.prune(cluster, name, &node, keep).await? {
            println!("snapshot {:?} deleted", bucket.location(&name));
        }
        Ok(())
    }
}

/// Saves a snapshot on the server of a kubeconfig, and returns its path there.
pub(crate) async fn save_through(admin: &AdminOptions, name: &str) -> anyhow::Result<PathBuf> {
    let answer = save_on(&admin::connect(admin).await?, name).await?;
    Ok(answer.directory.join(&answer.snapshots.first().context("the server names no snapshot")?.name))
}

pub(crate) async fn save_on(client: &Client, name: &str) -> anyhow::Result<SavedSnapshot<ListedSnapshot>> {
    let request = json!(SaveRequest { name: name.to_owned() });
    let lines = none_if_unreachable(raw::post_for_lines(client, SNAPSHOTS_PATH, &request).await)?;
    follow(pin!(lines.context("the server does not answer")?), &progress_bar()).await
}

/// Returns `None` if no server answered, and an error if it refused.
fn none_if_unreachable<T>(outcome: Result<T, kube::Error>) -> anyhow::Result<Option<T>> {
    match outcome {
        Ok(answer) => Ok(Some(answer)),
        Err(kube::Error::Api(status)) => Err(anyhow!(status.message.clone())),
        Err(_) => Ok(None),
    }
}

/// Shows the progress on a terminal.
fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{msg:<9} {bar:32} {pos}/{len} objects, {elapsed}");
    ProgressBar::new(0).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// Reads the response up to its last line, which has the outcome.
async fn follow(
    mut lines: impl Stream<Item = std::io::Result<Value>> + Unpin,
    bar: &ProgressBar,
) -> anyhow::Result<SavedSnapshot<ListedSnapshot>> {
    while let Some(line) = lines.next().await {
        let line = line.context("the server disconnected; `coracle backup ls` shows whether the snapshot was saved")?;
        if line["kind"] == "Status" {
            bar.finish_and_clear();
            bail!("{}", line["message"].as_str().unwrap_or("it failed for an unknown reason"));
        }
        let SaveProgress { objects, written, checked } = match apimachinery::json::from_value(&line)? {
            SaveEvent::Running { progress } => progress,
            SaveEvent::Saved(saved) => {
                bar.finish_and_clear();
                return Ok(saved);
            }
        };
        let (what, done) = match written {
            _ if objects == 0 => ("waiting", 0),
            written if written < objects => ("writing", written),
            _ => ("checking", checked),
        };
        bar.set_length(objects);
        bar.set_position(done);
        bar.set_message(what);
    }
    bail!("the server stopped before the snapshot was saved")
}

pub(crate) fn format_time(unix: u64) -> String {
    let at = i64::try_from(unix).ok().and_then(|unix| Timestamp::from_second(unix).ok());
    at.map_or_else(|| "-".to_owned(), apimachinery::time::format)
}

fn table(all: &[ListedSnapshot]) -> String {
    let row = |ListedSnapshot { name, size, header, problem }: &ListedSnapshot| {
        let revision = problem.clone().unwrap_or_else(|| header.revision.to_string());
        [name.clone(), size.to_string(), format_time(header.created), revision]
    };
    crate::output::table(["NAME", "SIZE", "CREATED", "REVISION"], all.iter().map(row))
}

#[cfg(test)]
mod tests {
    use backup::SnapshotHeader;

    use super::*;

    #[test]
    fn each_snapshot_has_a_row() {
        let header = SnapshotHeader { created: 1_800_000_000, revision: 42, ..SnapshotHeader::default() };
        let good = ListedSnapshot { name: "on-demand-n-1800000000".into(), size: 4096, header, problem: None };
        let bad = ListedSnapshot { problem: Some("it is damaged at byte 20".into()), ..good.clone() };
        let rows: Vec<String> =
            table(&[good, bad]).lines().map(|row| row.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(rows[0], "NAME SIZE CREATED REVISION");
        assert_eq!(rows[1], "on-demand-n-1800000000 4096 2027-01-15T08:00:00Z 42");
        assert!(rows[2].ends_with("it is damaged at byte 20"), "{rows:?}");
    }

    #[tokio::test]
    async fn the_last_line_has_the_outcome() {
        let progress = json!({ "progress": { "objects": 5, "written": 5, "checked": 2 } });
        let outcome = async |last: Option<Value>| {
            let lines = [Some(progress.clone()), Some(progress.clone()), last].into_iter().flatten().map(Ok);
            let bar = ProgressBar::hidden();
            let outcome = follow(futures::stream::iter(lines), &bar).await;
            assert_eq!((bar.length(), bar.message()), (Some(5), "checking".to_owned()));
            outcome.map(|saved| saved.node).map_err(|error| error.to_string())
        };
        assert_eq!(outcome(Some(json!({ "node": "n", "folder": "/f", "snapshots": [] }))).await, Ok("n".to_owned()));
        let refused = json!({ "kind": "Status", "message": "no space left" });
        assert_eq!(outcome(Some(refused)).await, Err("no space left".to_owned()));
        assert_eq!(outcome(None).await, Err("the server stopped before the snapshot was saved".to_owned()));
    }
}
