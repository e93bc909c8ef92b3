//! Uploads one snapshot.

use std::fs::File;
use std::io::{self, BufReader, Seek as _};
use std::path::Path;
use std::sync::Arc;

use backup::directory::{ListedSnapshot, time_of};
use backup::disk::SnapshotDisk;
use backup::{SnapshotHeader, SnapshotKeeper, StoreTimeline};
use component_base::task::spawn_blocking;
use tokio::sync::watch;

use crate::keys::{self, AgeRecipient};
use crate::objects::SnapshotDescription;
use crate::signals::UploadSignals;
use crate::snapshots::RemoteSnapshot;
use crate::{Bucket, BucketSurvey, Error};

/// How many names a snapshot tries.
const NAMES_MAX: u64 = 8;

/// A server's bucket, and the keys for which its new objects are encrypted.
#[derive(Clone)]
pub struct OffsiteTarget {
    pub bucket: Bucket,
    pub(crate) recipients: Arc<[AgeRecipient]>,
    pub(crate) signals: Arc<UploadSignals>,
    /// A client's request and the uploader may both try to upload the same snapshot.
    uploading: Arc<tokio::sync::Mutex<()>>,
    /// Always true. It takes the place of the leadership on the only server that has the disk.
    sole_writer: watch::Sender<bool>,
}

impl OffsiteTarget {
    pub fn new(bucket: Bucket, recipients: Arc<[AgeRecipient]>) -> Self {
        Self {
            bucket: bucket.impatient(),
            recipients,
            signals: Arc::default(),
            uploading: Arc::default(),
            sole_writer: watch::Sender::new(true),
        }
    }

    /// The target as the server of this name uses it. `None` if it is a disk of another server.
    pub fn on_server(mut self, name: &str, data_dir: &Path) -> Option<Self> {
        let Some(mount) = &mut self.bucket.mount else { return Some(self) };
        mount.own = Some(SnapshotDisk::new(&mount.address.directory, data_dir));
        mount.address.other_server(name).is_none().then_some(self)
    }

    /// Whether this server archives the log and checks the backups. The leader does, unless only one server has the disk.
    pub(crate) fn leadership(&self, keeper: &SnapshotKeeper) -> watch::Receiver<bool> {
        match self.bucket.disk() {
            Some(disk) if disk.server.is_some() => self.sole_writer.subscribe(),
            _ => keeper.storage().leadership(),
        }
    }

    /// Whether each of the present recovery keys opens a snapshot. `None` if its description does not say.
    pub(crate) fn opens(&self, remote: &RemoteSnapshot) -> Option<bool> {
        let keys = remote.keys.as_ref()?;
        Some(self.recipients.iter().all(|recipient| keys.contains(&recipient.fingerprint())))
    }

    /// Encrypts and uploads a snapshot of this server, unless the bucket has it. Returns its name there.
    pub async fn upload(&self, keeper: &SnapshotKeeper, snapshot: &ListedSnapshot) -> Result<String, Error> {
        let _only = self.uploading.lock().await;
        let mut timeline = StoreTimeline::of(keeper.storage());
        if timeline.start.as_ref().is_some_and(|start| start.replaces.is_none()) {
            timeline = record_timeline(keeper, &self.bucket.survey().await?).await?;
        }
        let late = snapshot.header.cluster != Some(timeline.cluster);
        let mut listed = snapshot.clone();
        if !late {
            listed.header = SnapshotHeader { earlier: timeline.earlier, start: timeline.start, ..listed.header };
        }
        let name = self.put_snapshot(keeper.directory(), listed, late).await?;
        keeper.end_upload(&snapshot.name).await?;
        Ok(name)
    }

    /// Encrypts and uploads a snapshot of a directory, unless the bucket has it. Returns its name there. It is `late` if the
    /// cluster has another ID by now.
    pub async fn put_snapshot(&self, directory: &Path, snapshot: ListedSnapshot, late: bool) -> Result<String, Error> {
        let (name, is_there) = self.name_for(&snapshot).await?;
        if is_there {
            return Ok(name);
        }

        let directory = directory.to_owned();
        let local = snapshot.name.clone();
        let recipients = self.recipients.clone();
        let encrypted = spawn_blocking(move || encrypt(&directory, &local, &recipients)).await??;
        let checksum = self.bucket.put_from(&format!("{name}.age"), tokio::fs::File::from_std(encrypted)).await?;
        let listed = ListedSnapshot { name: name.clone(), ..snapshot };
        let keys = Some(self.recipients.iter().map(AgeRecipient::fingerprint).collect());
        let text = serde_json::to_vec(&SnapshotDescription { listed, checksum: Some(checksum), late, keys });
        self.bucket.put(&format!("{name}.json"), &text.map_err(io::Error::from)?).await?;
        tracing::info!(location = self.bucket.location(&name), "uploaded a snapshot");
        Ok(name)
    }

    /// A name that replaces no other snapshot, and whether the bucket already has this one under it. Another timeline may
    /// have a node of the same name, and the same schedule.
    async fn name_for(&self, snapshot: &ListedSnapshot) -> Result<(String, bool), Error> {
        let objects = self.bucket.list().await?;
        let time = time_of(&snapshot.name).unwrap_or(0);
        let stem = snapshot.name.rsplit_once('-').map_or(&*snapshot.name, |(stem, _)| stem);
        let identity = |header: &SnapshotHeader| (header.cluster, header.revision, header.created);
        for name in (time..time + NAMES_MAX).map(|time| format!("{stem}-{time}")) {
            let json = format!("{name}.json");
            if objects.iter().all(|object| object.name != json) {
                return Ok((name, false));
            }
            let own: Vec<_> = objects.iter().filter(|one| crate::without_ending(&one.name) == name).cloned().collect();
            for remote in self.bucket.remotes(&own).await? {
                if identity(remote.header()) == identity(&snapshot.header)
                    && self.opens(&remote) != Some(false)
                    && Error::of_object(self.bucket.verify_snapshot(&remote, false).await)?.is_ok()
                {
                    return Ok((name, true));
                }
            }
        }
        Err(Error::NameTaken(self.bucket.location(&snapshot.name)))
    }
}

/// Returns a nameless file. The snapshot may have waited for long, so it is checked again.
fn encrypt(directory: &Path, name: &str, recipients: &[AgeRecipient]) -> Result<File, Error> {
    let path = directory.join(name);
    let mut plain = File::open(&path)?;
    let checked = backup::archive::check(BufReader::new(&plain), |_| Ok(()));
    checked.map_err(|why| backup::Error::Archive { path, why })?;
    plain.rewind()?;
    let copy = |output: &mut dyn io::Write| io::copy(&mut plain, output).map(drop);
    let mut encrypted = keys::encrypt(recipients, tempfile::tempfile_in(directory)?, copy)?;
    encrypted.rewind()?;
    Ok(encrypted)
}

/// Completes the cluster's timeline from the bucket: the timelines that it replaces, if its restore has not seen the bucket,
/// and earlier IDs that only its backups remember.
pub(crate) async fn record_timeline(keeper: &SnapshotKeeper, survey: &BucketSurvey) -> Result<StoreTimeline, Error> {
    let complete = |timeline: &mut StoreTimeline| {
        for id in timeline.ids() {
            timeline.add_earlier(survey.timelines.get(id).map_or(&[], |timeline| &timeline.earlier));
        }
        if let Some(start) = timeline.start.as_mut().filter(|start| start.replaces.is_none()) {
            start.replaces = Some(survey.timelines.replaced_by(&timeline.earlier, Some(timeline.cluster)));
        }
    };
    let known = StoreTimeline::of(keeper.storage());
    let mut completed = StoreTimeline::of(keeper.storage());
    complete(&mut completed);
    if completed == known { Ok(known) } else { Ok(StoreTimeline::update(keeper.storage(), complete).await?) }
}
