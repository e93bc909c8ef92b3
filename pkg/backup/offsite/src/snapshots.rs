//! The snapshots in a bucket.

use std::collections::BTreeSet;

use backup::directory::{ListedSnapshot, check_name, time_of};
use backup::{ALL_KEYS, Archive, KeyFilter, SnapshotHeader};
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::checksum::Checksum;
use crate::keys::{self, RecoveryKey};
use crate::objects::{BucketObject, SnapshotDescription};
use crate::versions::EmptiedFolder;
use crate::{Bucket, Error};

/// How many requests run at once.
pub(crate) const PARALLEL: usize = 8;
/// The name of the snapshots from which the log archive starts.
pub(crate) const BASE: &str = "log-base";
const DESCRIPTION_BYTES_MAX: usize = 1 << 20;
/// Enough for the headers of the encryption and of the snapshot.
const START_BYTES: usize = 256 << 10;

/// A snapshot of which the bucket has the data, the description, or both.
pub(crate) struct RemoteSnapshot {
    /// Its problem says why the description cannot be used. The header then has only the time from the name.
    pub listed: ListedSnapshot,
    pub checksum: Option<Checksum>,
    pub is_late: bool,
    pub keys: Option<Vec<String>>,
    pub data: Option<BucketObject>,
    /// When the bucket got the description, in Unix milliseconds.
    pub described: Option<i64>,
}

impl RemoteSnapshot {
    pub fn header(&self) -> &SnapshotHeader {
        &self.listed.header
    }

    /// Sorts the snapshots of one timeline. The bucket's clock decides between those of one revision.
    pub fn order(&self) -> (u64, Option<i64>, u64, &str) {
        (self.header().revision, self.described, self.header().created, &self.listed.name)
    }

    pub fn is_base(&self) -> bool {
        self.listed.is_of(BASE, &self.header().node)
    }
}

/// The name of a snapshot, given that of one of its objects.
pub fn without_ending(name: &str) -> &str {
    name.strip_suffix(".age").or_else(|| name.strip_suffix(".json")).unwrap_or(name)
}

impl Bucket {
    /// Lists the snapshots, oldest first, each with the damage that shows without the recovery key.
    pub fn snapshots(&self) -> BoxFuture<'_, Result<Vec<ListedSnapshot>, Error>> {
        Box::pin(async move {
            let judge = |remote: RemoteSnapshot| async move {
                let damage = match remote.listed.problem {
                    Some(_) => None,
                    None => Error::of_object(self.verify_snapshot(&remote, false).await)?.err(),
                };
                let problem = damage.map(|error| error.reason()).or(remote.listed.problem);
                Ok(ListedSnapshot { problem, ..remote.listed })
            };
            stream::iter(self.remotes(&self.list().await?).await?).map(judge).buffered(PARALLEL).try_collect().await
        })
    }

    /// For a folder without snapshots. It fails if they are behind delete markers, or may be.
    pub async fn check_not_emptied(&self) -> Result<(), Error> {
        let Some(lister) = &self.versions else { return Ok(()) };
        let folder = String::from_iter(self.directory.parts().map(|part| format!("{}/", part.as_ref())));
        let listed = tokio::time::timeout(self.timeout, lister.hidden_versions(&folder)).await;
        match listed.unwrap_or_else(|late| Err(late.into())) {
            Ok(versions) if !versions.has_snapshot => Ok(()),
            Ok(versions) => {
                Err(Error::Emptied(Box::new(EmptiedFolder { bucket: self.name.clone(), folder, versions })))
            }
            Err(why) => Err(Error::PerhapsEmptied { location: self.location(""), why: why.to_string() }),
        }
    }

    /// The snapshots among the objects of [`Self::list`], oldest first.
    pub(crate) async fn remotes(&self, objects: &[BucketObject]) -> Result<Vec<RemoteSnapshot>, Error> {
        let find =
            |name: String| objects.binary_search_by(|one| one.name.cmp(&name)).ok().map(|at| objects[at].clone());
        let names: BTreeSet<&str> = objects.iter().map(|object| without_ending(&object.name)).collect();
        let mut describing = Vec::new();
        for name in names.into_iter().filter(|name| check_name(name).is_ok()) {
            let data = find(format!("{name}.age"));
            let description = find(format!("{name}.json"));
            let count = usize::from(data.is_some()) + usize::from(description.is_some());
            if count == 2 || (count == 1 && time_of(name).is_some()) {
                describing.push(self.remote(name.to_owned(), data, description));
            }
        }
        let found: Vec<_> = stream::iter(describing).buffered(PARALLEL).try_collect().await?;
        let mut all: Vec<RemoteSnapshot> = found.into_iter().flatten().collect();
        all.sort_by(|a, b| (a.header().created, &a.listed.name).cmp(&(b.header().created, &b.listed.name)));
        Ok(all)
    }

    /// `None` if another server has just deleted it, or if it is a file of another program.
    async fn remote(
        &self,
        name: String,
        data: Option<BucketObject>,
        json: Option<BucketObject>,
    ) -> Result<Option<RemoteSnapshot>, Error> {
        let described = json.as_ref().map(|object| object.modified);
        let description = match &json {
            Some(object) => Error::of_object(self.remembered_description(object).await)?,
            None => Err(Error::NotFound(name.clone())),
        };
        let why = match description {
            Ok(SnapshotDescription { listed, checksum, late, keys }) => {
                let listed = ListedSnapshot { name, problem: None, ..listed };
                return Ok(Some(RemoteSnapshot { listed, checksum, is_late: late, keys, data, described }));
            }
            Err(_) if data.is_none() => return Ok(None),
            Err(Error::NotFound(_)) if json.is_some() => return Ok(None),
            Err(Error::NotFound(_)) => "it has no description".to_owned(),
            Err(Error::Damaged { .. }) => "its description is damaged".to_owned(),
            Err(Error::Bucket { why, .. }) => format!("its description cannot be read: {why}"),
            Err(error) => return Err(error),
        };
        let header = SnapshotHeader { created: time_of(&name).unwrap_or(0), ..SnapshotHeader::default() };
        let listed =
            ListedSnapshot { name, size: data.as_ref().map_or(0, |data| data.size), header, problem: Some(why) };
        Ok(Some(RemoteSnapshot { listed, checksum: None, is_late: false, keys: None, data, described }))
    }

    async fn remembered_description(&self, object: &BucketObject) -> Result<SnapshotDescription, Error> {
        if let Some(description) = self.memory.descriptions.get(object) {
            return Ok(description);
        }
        let description = self.description(&object.name).await?;
        self.memory.descriptions.set(object, description.clone());
        Ok(description)
    }

    pub(crate) async fn description(&self, object: &str) -> Result<SnapshotDescription, Error> {
        let text = self.get_start(object, DESCRIPTION_BYTES_MAX).await?;
        apimachinery::json::from_slice(&text)
            .map_err(|why| Error::Damaged { location: self.location(object), why: why.to_string() })
    }

    /// Checks the data of a described snapshot as far as that is possible without the recovery key.
    pub(crate) async fn verify_snapshot(&self, remote: &RemoteSnapshot, rereads: bool) -> Result<(), Error> {
        let Some(data) = &remote.data else {
            return Err(Error::NotFound(self.location(&format!("{}.age", remote.listed.name))));
        };
        if let Some(checksum) = &remote.checksum {
            return self.verify(data, checksum, rereads).await;
        }
        if !rereads && self.memory.is_intact.get(data) == Some(true) {
            return Ok(());
        }
        let outcome = self.get_start(&data.name, START_BYTES).await.and_then(|start| {
            let size = keys::encrypted_size(&start, remote.listed.size);
            self.compare_size(data, size.ok_or_else(|| self.damaged(data, "it has no header of age"))?)
        });
        self.memory.is_intact.set(data, outcome.is_ok());
        outcome
    }

    /// Decrypts only the header of a snapshot.
    pub(crate) async fn fetch_header(&self, name: &str, key: &RecoveryKey) -> Result<SnapshotHeader, Error> {
        let start = self.get_start(&format!("{name}.age"), START_BYTES).await?;
        key.open(self.location(name), &start, |plain| backup::archive::read_header(plain))
    }

    /// Downloads, decrypts and checks a snapshot.
    pub async fn fetch(&self, name: &str, key: &RecoveryKey) -> Result<Archive, Error> {
        self.fetch_part(name, key, ALL_KEYS).await
    }

    /// Checks a whole snapshot, and keeps the objects that `filter` chooses.
    pub async fn fetch_part(&self, name: &str, key: &RecoveryKey, filter: KeyFilter<'_>) -> Result<Archive, Error> {
        check_name(name)?;
        key.open_snapshot(self.location(name), &self.get(&format!("{name}.age")).await?, filter)
    }

    /// Deletes a snapshot, also a damaged one. Fails if there is none.
    pub async fn delete_snapshot(&self, name: &str) -> Result<(), Error> {
        check_name(name)?;
        let is_part = |object: &BucketObject| object.name != name && without_ending(&object.name) == name;
        if !self.list().await?.iter().any(is_part) {
            return Err(Error::NotFound(self.location(name)));
        }
        self.delete_objects_of(name).await
    }

    pub(crate) async fn delete_objects_of(&self, name: &str) -> Result<(), Error> {
        self.delete(&format!("{name}.age")).await?;
        self.delete(&format!("{name}.json")).await
    }
}
