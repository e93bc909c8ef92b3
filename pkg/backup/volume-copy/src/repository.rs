//! The restic repository of one volume. Each snapshot has the volume as its directory `/volume`.

use std::sync::Arc;

use bytesize::ByteSize;
use jiff::Timestamp;
use rustic_core::repofile::{Chunker, KeyId, SnapshotFile};
use rustic_core::{
    ConfigOptions, Credentials, Id, IndexedFullStatus, IndexedIdsStatus, KeyOptions, OpenStatus, Repository,
    RepositoryBackends, RepositoryOptions, RusticResult, TreeId,
};
use volume_api::files::{FileError, FileKind, is_id};
use volume_api::job::CopyMethod;
use volume_api::keys::Password;
use volume_api::record::CompleteCopy;
use volume_api::timelines::{BackupLabel, DatedBackup};

use crate::backend::{RepositoryBackend, RepositoryFiles};
use crate::error::{Error, Result};
use crate::mend;
use crate::meter::Meter;
use crate::raw::{RawRepository, id_of};

/// The tag of a snapshot that lacks data.
pub(crate) const DAMAGED: &str = "damaged";
/// The start of the tag with the bytes that the volume took on its disk.
pub(crate) const ALLOCATED: &str = "allocated=";
pub(crate) const TOP: &str = "volume";
/// Databases change pages in place, so cuts by content would find no more duplicates. restic restores a hole only for a
/// chunk of zeros of exactly this size.
pub(crate) const CHUNK: ByteSize = ByteSize::kib(512);
/// Several packs are in memory at a time, so they must not grow with the repository.
pub(crate) const DATA_PACK: ByteSize = ByteSize::mib(8);
const TREE_PACK: ByteSize = ByteSize::mib(4);
/// The default, 3, takes much more CPU time from small machines, and saves little.
pub(crate) const ZSTD_LEVEL: i32 = 1;

pub struct VolumeRepository {
    open: Repository<OpenStatus>,
    access: RepositoryAccess,
}

/// A snapshot of a repository.
#[derive(Clone, Debug)]
pub struct StoredCopy {
    /// As restic shows it.
    pub id: String,
    pub backup: DatedBackup,
    pub method: CopyMethod,
    pub files: u64,
    pub bytes: u64,
    pub description: String,
}

#[derive(Clone, Debug, Default)]
pub struct StoredCopies {
    /// The oldest first.
    pub readable: Vec<StoredCopy>,
    /// The IDs of damaged snapshot files.
    pub unreadable: Vec<String>,
}

pub(crate) fn dated(snapshot: &SnapshotFile) -> DatedBackup {
    DatedBackup {
        time: snapshot.time.timestamp(),
        label: snapshot.description.as_deref().and_then(BackupLabel::read),
        is_damaged: snapshot.tags.contains(DAMAGED),
    }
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
    raw: RawRepository,
    key: Credentials,
    meter: Meter,
}

impl RepositoryAccess {
    fn new(raw: RawRepository, meter: Meter) -> Self {
        let backend = RepositoryBackend::new(raw.files.clone(), &raw.name);
        Self { backend, key: Credentials::Masterkey(raw.master_key()), raw, meter }
    }

    fn closed(&self) -> Result<Repository<()>> {
        let options = RepositoryOptions::default().no_cache(true);
        let backends = RepositoryBackends::new(self.backend.clone(), None);
        Ok(Repository::new_with_progress(&options, &backends, self.meter.clone())?)
    }

    fn open(&self) -> Result<Repository<OpenStatus>> {
        checked(&self.backend, self.closed()?.open(&self.key))
    }
}

#[derive(PartialEq)]
enum ConfigState {
    Intact,
    /// It is damaged or missing. All our repositories have the same settings, so a new one can take its place.
    Lost,
    NoRepository,
}

impl ConfigState {
    /// A snapshot that decrypts tells a damaged config from a wrong password. That of the nodes cannot be wrong.
    fn of(raw: &RawRepository, password: &Password) -> Result<Self> {
        let decrypts = |kind, id: &str| Ok::<_, Error>(raw.read(kind, id)?.map(|it| raw.decrypt(&it).is_some()));
        let config = decrypts(FileKind::Config, "")?;
        if config == Some(true) {
            return Ok(Self::Intact);
        }

        let snapshots = raw.list(FileKind::Snapshot)?;
        for id in snapshots.keys() {
            if decrypts(FileKind::Snapshot, id)? == Some(true) {
                return Ok(Self::Lost);
            }
        }
        if config.is_none() && snapshots.is_empty() {
            Ok(Self::NoRepository)
        } else if *password == Password::of_nodes() {
            Ok(Self::Lost)
        } else {
            Err(Error::WrongPassword(raw.name.clone()))
        }
    }
}

/// Returns the repository with a new config, which is only in memory.
fn with_new_config(raw: &RawRepository) -> Result<RawRepository> {
    let access = RepositoryAccess::new(raw.shadowing(FileKind::Config), Meter::default());
    access.raw.remove(FileKind::Config, "")?;
    checked(&access.backend, access.closed()?.init(&access.key, &KeyOptions::default(), &new_config()))?;
    Ok(access.raw)
}

impl VolumeRepository {
    pub(crate) fn on(raw: RawRepository, meter: Meter) -> Result<Self> {
        let access = RepositoryAccess::new(raw, meter);
        Ok(Self { open: access.open()?, access })
    }

    /// `None` if there is no such repository.
    pub fn open(files: Arc<dyn RepositoryFiles>, name: &str, password: &Password) -> Result<Option<Self>> {
        let raw = RawRepository::new(files, name, password);
        let raw = match ConfigState::of(&raw, password)? {
            ConfigState::Intact => raw,
            ConfigState::Lost => with_new_config(&raw)?,
            ConfigState::NoRepository => return Ok(None),
        };
        Self::on(raw, Meter::default()).map(Some)
    }

    pub(crate) fn open_or_create(
        files: Arc<dyn RepositoryFiles>,
        name: &str,
        password: &Password,
        meter: &Meter,
    ) -> Result<Self> {
        let raw = RawRepository::new(files, name, password);
        if ConfigState::of(&raw, password)? != ConfigState::Intact {
            let config = with_new_config(&raw)?.read(FileKind::Config, "")?;
            raw.write(FileKind::Config, config.ok_or(Error::Encoding)?)?;
        }
        Self::on(raw, meter.clone())
    }

    /// A view whose index agrees with the packs. It writes nothing.
    pub(crate) fn for_reading(&self) -> Result<Self> {
        Self::on(mend::for_reading(self.raw())?, Meter::default())
    }

    pub(crate) fn raw(&self) -> &RawRepository {
        &self.access.raw
    }

    pub(crate) fn rustic(&self) -> &Repository<OpenStatus> {
        &self.open
    }

    /// `None` if the data is damaged or missing. An error means that the files cannot be reached.
    pub(crate) fn unless_lost<T>(&self, outcome: RusticResult<T>) -> Result<Option<T>> {
        match self.checked(outcome) {
            Err(Error::Repository(_) | Error::Files(FileError::NotFound(_))) => Ok(None),
            other => other.map(Some),
        }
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

    /// Returns the snapshots, the oldest first, and the IDs of the files that are damaged.
    fn read_snapshots(&self) -> Result<(Vec<SnapshotFile>, Vec<String>)> {
        let mut all = Vec::new();
        let mut unreadable = Vec::new();
        for id in self.raw().list(FileKind::Snapshot)?.into_keys() {
            let Some(contents) = self.raw().read(FileKind::Snapshot, &id)? else { continue };
            match self.raw().parse::<SnapshotFile>(&contents) {
                Some(snapshot) => all.push(SnapshotFile { id: id.parse::<Id>()?.into(), ..snapshot }),
                None => unreadable.push(id),
            }
        }

        all.sort_by_key(|snapshot| dated(snapshot).counter());
        Ok((all, unreadable))
    }

    /// Those that can be read, the oldest first.
    pub(crate) fn snapshots(&self) -> Result<Vec<SnapshotFile>> {
        Ok(self.read_snapshots()?.0)
    }

    pub fn copies(&self) -> Result<StoredCopies> {
        let copy = |snapshot: SnapshotFile| StoredCopy {
            id: snapshot.id.to_string(),
            backup: dated(&snapshot),
            method: if snapshot.tags.contains(CopyMethod::Frozen.as_str()) {
                CopyMethod::Frozen
            } else {
                CopyMethod::Live
            },
            files: snapshot.summary.as_ref().map_or(0, |summary| summary.total_files_processed),
            bytes: snapshot.summary.as_ref().map_or(0, |summary| summary.total_bytes_processed),
            description: snapshot.description.unwrap_or_default(),
        };
        let (snapshots, unreadable) = self.read_snapshots()?;
        Ok(StoredCopies { readable: snapshots.into_iter().map(copy).collect(), unreadable })
    }

    /// A quick check by listings: whether this copy or a later one exists, and no pack is missing. It reads the other
    /// snapshots only if the record does not lead to the right one.
    pub fn has_files_for(&self, copy: &CompleteCopy) -> Result<bool> {
        let serves = |snapshot: &SnapshotFile| {
            let found = dated(snapshot);
            // The record's counter may be that of a standby copy that began during the backup.
            (found.time == copy.time || found.counter() > copy.counter()) && !found.is_damaged
        };
        let named = if is_id(&copy.file) { self.raw().read(FileKind::Snapshot, &copy.file)? } else { None };
        let named = named.and_then(|contents| self.raw().parse::<SnapshotFile>(&contents));
        let has_copy = named.iter().any(serves) || self.snapshots()?.iter().any(serves);
        Ok(has_copy && mend::has_all_packs(self.raw())?)
    }

    pub(crate) fn snapshot(&self, time: Timestamp) -> Result<SnapshotFile> {
        self.snapshots()?.into_iter().find(|snapshot| snapshot.time.timestamp() == time).ok_or(Error::NoCopy(time))
    }

    /// Returns the ID of the snapshot's file.
    pub(crate) fn commit(&self, snapshot: SnapshotFile) -> Result<String> {
        let backend = &self.access.backend;
        let saved = backend.releasing(|| self.open.save_snapshots(vec![snapshot]));
        // Even a write that reports a failure may have happened, so the files stay from now on.
        let last = std::mem::take(&mut *backend.written.lock()).pop();
        self.checked(saved).map(|()| last.map(|(_, id)| id).unwrap_or_default())
    }

    pub(crate) fn uncommitted_snapshot(&self, tree: TreeId) -> Result<SnapshotFile> {
        let snapshot = SnapshotFile { tree, ..SnapshotFile::default() };
        let contents = self.raw().encrypt(&serde_json::to_vec(&snapshot).map_err(|_| Error::Encoding)?)?;
        let id: Id = id_of(&contents).parse()?;
        self.access.backend.hold(id, contents.into());
        Ok(SnapshotFile { id: id.into(), ..snapshot })
    }

    pub(crate) fn note_written(&self, kind: FileKind, id: String) {
        self.access.backend.written.lock().push((kind, id));
    }

    /// Removes the data of a copy that has failed. The index goes first, so that no pack seems to be lost.
    pub(crate) fn discard_uncommitted(&self) -> Result<()> {
        self.close();
        let written = std::mem::take(&mut *self.access.backend.written.lock());
        for kind in [FileKind::Index, FileKind::Pack] {
            for (_, id) in written.iter().filter(|(own, _)| *own == kind) {
                self.raw().remove(kind, id)?;
            }
        }
        Ok(())
    }

    pub(crate) fn forget(&self, snapshot: &SnapshotFile) -> Result<()> {
        self.raw().remove(FileKind::Snapshot, snapshot.id.to_hex().as_str())
    }

    /// Waits for the writes under way, and refuses all later ones.
    pub(crate) fn close(&self) {
        self.access.backend.close();
    }

    /// Deletes one copy, but not its data.
    pub(crate) fn delete(&self, time: Timestamp) -> Result<()> {
        self.forget(&self.snapshot(time)?)
    }

    pub(crate) fn indexed(&self) -> Result<Repository<IndexedFullStatus>> {
        self.checked(self.access.open()?.to_indexed())
    }

    /// Enough to write a snapshot, with half the memory.
    pub(crate) fn indexed_for_writing(&self) -> Result<Repository<IndexedIdsStatus>> {
        self.checked(self.access.open()?.to_indexed_ids())
    }
}
