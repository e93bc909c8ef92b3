//! The snapshots in a bucket.

use std::fs::File;
use std::io::{self, Seek as _};
use std::path::Path;
use std::sync::Arc;

use backup::Archive;
use backup::folder::{Listed, check_name};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::keys::{self, Recipient, RecoveryKey};
use crate::{Bucket, Error};

/// How many requests run at once.
pub(crate) const PARALLEL: usize = 8;

/// A bucket, and the keys for which its new objects are encrypted.
#[derive(Clone)]
pub struct Offsite {
    pub bucket: Bucket,
    pub recipients: Arc<[Recipient]>,
}

impl Offsite {
    /// Encrypts and uploads a snapshot of the local `folder`.
    pub async fn upload(&self, folder: &Path, snapshot: &Listed) -> Result<(), Error> {
        let (folder, name, recipients) = (folder.to_owned(), snapshot.name.clone(), self.recipients.clone());
        let encrypting = tokio::task::spawn_blocking(move || {
            let mut plain = File::open(folder.join(name))?;
            let copy = |output: &mut dyn io::Write| io::copy(&mut plain, output).map(drop);
            let mut encrypted = keys::encrypt(&recipients, tempfile::tempfile_in(folder)?, copy)?;
            encrypted.rewind().map(|()| encrypted)
        });
        let (encrypted, name) = (tokio::fs::File::from_std(encrypting.await??), &snapshot.name);
        self.bucket.put_from(&format!("{name}.age"), encrypted).await?;
        self.bucket.put(&format!("{name}.json"), &serde_json::to_vec(snapshot).map_err(io::Error::from)?).await?;
        tracing::info!(location = self.bucket.location(name), "uploaded a snapshot");
        Ok(())
    }
}

impl Bucket {
    /// Lists the snapshots, oldest first.
    pub async fn snapshots(&self) -> Result<Vec<Listed>, Error> {
        let names = self.list("").await?;
        let has_data = |name: &String| check_name(name).is_ok() && names.binary_search(&format!("{name}.age")).is_ok();
        let ours = names.iter().filter_map(|name| Some(name.strip_suffix(".json")?.to_owned()));
        let ours: Vec<String> = ours.filter(has_data).collect();
        let found: Vec<_> = stream::iter(ours).map(|name| self.describe(name)).buffered(PARALLEL).try_collect().await?;
        let mut all: Vec<Listed> = found.into_iter().flatten().collect();
        all.sort_by(|a, b| (a.header.created, &a.name).cmp(&(b.header.created, &b.name)));
        Ok(all)
    }

    /// `None` if another server has just deleted it.
    async fn describe(&self, name: String) -> Result<Option<Listed>, Error> {
        let text = match self.get(&format!("{name}.json")).await {
            Err(Error::NotFound(_)) => return Ok(None),
            outcome => outcome?,
        };
        Ok(Some(match serde_json::from_slice(&text) {
            Ok(listed) => Listed { name, ..listed },
            Err(_) => {
                Listed { name, size: 0, header: Default::default(), problem: Some("its header is damaged".into()) }
            }
        }))
    }

    /// Downloads, decrypts and checks a snapshot.
    pub async fn fetch(&self, name: &str, key: &RecoveryKey) -> Result<Archive, Error> {
        check_name(name)?;
        let encrypted = self.get(&format!("{name}.age")).await?;
        key.open(self.location(name), &encrypted, |plain| backup::archive::read(plain))
    }

    pub async fn delete_snapshot(&self, name: &str) -> Result<(), Error> {
        check_name(name)?;
        self.get(&format!("{name}.json")).await?;
        self.delete(&format!("{name}.age")).await?;
        self.delete(&format!("{name}.json")).await
    }

    /// Deletes the oldest snapshots that a node saved as `name` until `keep` are left. Returns the deleted ones.
    pub async fn prune(&self, name: &str, node: &str, keep: usize) -> Result<Vec<String>, Error> {
        let ours = self.snapshots().await?.into_iter().filter(|listed| listed.is_of(name, node));
        let mut ours: Vec<String> = ours.map(|listed| listed.name).collect();
        ours.truncate(ours.len().saturating_sub(keep));
        for name in &ours {
            self.delete_snapshot(name).await?;
        }
        Ok(ours)
    }
}
