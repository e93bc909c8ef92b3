//! The restic repository of one volume. Each snapshot has the volume as its directory `/volume`.

use std::sync::Arc;

use bytesize::ByteSize;
use jiff::Timestamp;
use ring::digest::{SHA512, digest};
use rustic_core::repofile::{BlobType, Chunker, KeyId, MasterKey, Node, SnapshotFile};
use rustic_core::{
    ConfigOptions, Credentials, IndexedFullStatus, IndexedIdsStatus, KeyOptions, LimitOption, LsOptions, OpenStatus,
    PruneOptions, Repository, RepositoryBackends, RepositoryOptions, RusticResult,
};
use sorting::Sort as _;
use volume_api::keys::Password;

use crate::backend::{RepositoryBackend, RepositoryFiles};
use crate::error::{Error, Result};
use crate::meter::Meter;

pub(crate) const TOP: &str = "volume";
/// Databases change pages in place, so cuts by content would find no more duplicates. restic restores a hole only for a
/// chunk of zeros of exactly this size.
const CHUNK: ByteSize = ByteSize::kib(512);
/// Several packs are in memory at a time, so they must not grow with the repository.
const DATA_PACK: ByteSize = ByteSize::mib(8);
const TREE_PACK: ByteSize = ByteSize::mib(4);
/// The default, 3, takes much more CPU time from small machines, and saves little.
const ZSTD_LEVEL: i32 = 1;

pub struct VolumeRepository {
    open: Repository<OpenStatus>,
    access: RepositoryAccess,
}

/// A snapshot of a repository.
#[derive(Clone, Debug)]
pub struct StoredCopy {
    /// As restic shows it.
    pub id: String,
    pub time: Timestamp,
    /// `frozen` or `live`.
    pub method: String,
    pub files: u64,
    pub bytes: u64,
    pub description: String,
}

/// The password is random, so it needs no scrypt, which takes 128 MB. restic finds the same key in the key file.
fn master_key(password: &Password) -> MasterKey {
    let hash = digest(&SHA512, password.0.as_bytes());
    let mut key = MasterKey::new();
    key.encrypt = hash.as_ref()[..32].to_vec();
    key.mac.k = hash.as_ref()[32..48].to_vec();
    key.mac.r = hash.as_ref()[48..].to_vec();
    key
}

fn new_config() -> ConfigOptions {
    ConfigOptions::default()
        .set_chunker(Chunker::FixedSize)
        .set_chunk_size(CHUNK)
        .set_compression(ZSTD_LEVEL)
        .set_datapack_size(DATA_PACK)
        .set_datapack_growfactor(0)
        .set_treepack_size(TREE_PACK)
        .set_treepack_growfactor(0)
}

fn checked<T>(backend: &RepositoryBackend, outcome: RusticResult<T>) -> Result<T> {
    outcome.map_err(|error| backend.take_failure().map_or(Error::Repository(error), Error::Files))
}

/// All that it takes to open a repository. rustic uses up its handle for each index that it reads.
struct RepositoryAccess {
    backend: Arc<RepositoryBackend>,
    key: Credentials,
    meter: Meter,
}

impl RepositoryAccess {
    fn new(files: Arc<dyn RepositoryFiles>, name: &str, password: &Password, meter: Meter) -> Self {
        Self { backend: RepositoryBackend::new(files, name), key: Credentials::Masterkey(master_key(password)), meter }
    }

    fn closed(&self) -> Result<Repository<()>> {
        let options = RepositoryOptions::default().no_cache(true);
        let backends = RepositoryBackends::new(self.backend.clone(), None);
        Ok(Repository::new_with_progress(&options, &backends, self.meter.clone())?)
    }

    fn exists(&self) -> Result<bool> {
        Ok(checked(&self.backend, self.closed()?.config_id())?.is_some())
    }

    fn open(&self) -> Result<Repository<OpenStatus>> {
        let closed = self.closed()?;
        let name = closed.name.clone();
        match checked(&self.backend, closed.open(&self.key)) {
            Err(Error::Repository(_)) => Err(Error::WrongPassword(name)),
            other => other,
        }
    }
}

impl VolumeRepository {
    /// `None` if there is no such repository.
    pub fn open(files: Arc<dyn RepositoryFiles>, name: &str, password: &Password) -> Result<Option<Self>> {
        let access = RepositoryAccess::new(files, name, password, Meter::default());
        access.exists()?.then(|| Ok(Self { open: access.open()?, access })).transpose()
    }

    pub(crate) fn open_or_create(
        files: Arc<dyn RepositoryFiles>,
        name: &str,
        password: &Password,
        meter: &Meter,
    ) -> Result<Self> {
        let access = RepositoryAccess::new(files, name, password, meter.clone());
        let open = match access.exists()? {
            true => access.open()?,
            false => {
                checked(&access.backend, access.closed()?.init(&access.key, &KeyOptions::default(), &new_config()))?
            }
        };
        Ok(Self { open, access })
    }

    /// A request for a file that has failed since the last call, although rustic may have gone on.
    pub(crate) fn take_failure(&self) -> Option<Error> {
        self.access.backend.take_failure().map(Error::Files)
    }

    /// Names the real cause of a failure in rustic.
    pub(crate) fn checked<T>(&self, outcome: RusticResult<T>) -> Result<T> {
        checked(&self.access.backend, outcome)
    }

    /// Lets restic open the repository with the password.
    pub(crate) fn ensure_key_file(&self, password: &Password) -> Result<()> {
        if self.checked(self.open.list::<KeyId>())?.next().is_none() {
            self.checked(self.open.add_key(&password.0, &KeyOptions::default()))?;
        }
        Ok(())
    }

    /// The oldest first.
    fn snapshots(&self) -> Result<Vec<SnapshotFile>> {
        let mut all = self.checked(self.open.get_all_snapshots())?;
        all.sort_stable_by_key(|snapshot| snapshot.time.timestamp());
        Ok(all)
    }

    /// The oldest first.
    pub fn copies(&self) -> Result<Vec<StoredCopy>> {
        let copy = |snapshot: SnapshotFile| StoredCopy {
            id: snapshot.id.to_string(),
            time: snapshot.time.timestamp(),
            method: snapshot.tags.to_string(),
            files: snapshot.summary.as_ref().map_or(0, |summary| summary.total_files_processed),
            bytes: snapshot.summary.as_ref().map_or(0, |summary| summary.total_bytes_processed),
            description: snapshot.description.unwrap_or_default(),
        };
        Ok(self.snapshots()?.into_iter().map(copy).collect())
    }

    pub(crate) fn snapshot(&self, time: Timestamp) -> Result<SnapshotFile> {
        self.snapshots()?.into_iter().find(|snapshot| snapshot.time.timestamp() == time).ok_or(Error::NoCopy(time))
    }

    pub(crate) fn commit(&self, snapshot: SnapshotFile) -> Result<()> {
        self.checked(self.access.backend.releasing(|| self.open.save_snapshots(vec![snapshot])))
    }

    /// Keeps the copy of `own` and the newest others, `count` in all. `own` need not be the newest, after a clock was set
    /// back.
    ///
    /// Data is deleted by the first prune that finds it unused for 23 hours. That protects another writer, such as a
    /// restored copy of this cluster.
    pub(crate) fn keep_newest(&self, count: usize, own: Timestamp) -> Result<()> {
        let others = self.snapshots()?.into_iter().rev().filter(|snapshot| snapshot.time.timestamp() != own);
        self.forget(others.skip(count.saturating_sub(1)), &PruneOptions::default())
    }

    /// For a repository without other writers: also deletes the packs of interrupted copies at once.
    pub(crate) fn keep_only(&self, times: &[Timestamp]) -> Result<()> {
        let others = self.snapshots()?.into_iter().filter(|snapshot| !times.contains(&snapshot.time.timestamp()));
        let options = PruneOptions::default().instant_delete(true).max_unused(LimitOption::Percentage(25));
        self.forget(others, &options.max_repack(LimitOption::Unlimited).no_resize(true).fast_repack(true))
    }

    fn forget(&self, snapshots: impl Iterator<Item = SnapshotFile>, options: &PruneOptions) -> Result<()> {
        let ids: Vec<_> = snapshots.map(|snapshot| snapshot.id).collect();
        self.checked(self.open.delete_snapshots(&ids))?;
        let plan = self.checked(self.open.prune_plan(options))?;
        self.checked(self.open.prune(options, plan))
    }

    pub(crate) fn indexed(&self) -> Result<Repository<IndexedFullStatus>> {
        self.checked(self.access.open()?.to_indexed())
    }

    /// Enough to write a snapshot, with half the memory.
    pub(crate) fn indexed_for_writing(&self) -> Result<Repository<IndexedIdsStatus>> {
        self.checked(self.access.open()?.to_indexed_ids())
    }

    /// Reads every file of a copy and checks it against its hashes, as a restore without a disk. `progress` gets the number
    /// of bytes since its last call.
    pub fn verify(&self, time: Timestamp, mut progress: impl FnMut(u64)) -> Result<()> {
        let indexed = self.indexed()?;
        let top: Node = self.checked(indexed.node_from_snapshot_and_path(&self.snapshot(time)?, TOP))?;
        for entry in self.checked(indexed.ls(&top, &LsOptions::default()))? {
            let (path, node) = self.checked(entry)?;
            for id in node.content.iter().flatten() {
                let chunk = self.checked(indexed.get_blob_cached(&(**id).into(), BlobType::Data))?;
                if !id.blob_matches_reader(chunk.len() as u64, &mut &chunk[..]) {
                    return Err(Error::Damaged(format!("{path:?} does not match its hash")));
                }
                progress(chunk.len() as u64);
            }
        }
        Ok(())
    }
}
