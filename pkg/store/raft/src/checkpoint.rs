//! The state on disk, from which a restart begins before it replays the log.
//!
//! One redb transaction writes all changes since the last checkpoint together with the applied index. It runs in the
//! background, off the write path; if it fails it is retried later, and the log is kept until then. A whole state is
//! written to a new file, in steps, which then replaces the old one. That happens when another member's state is
//! installed, and when most of the own file is free pages. It takes the place of redb's compaction, which cannot be
//! split into steps.
//!
//! Each record is stored with its digest, and a seal beside the applied index holds the number of records and the sum
//! of their digests. redb does not check its pages at a start; the digests reveal any change on disk at the next
//! start.

use std::collections::HashMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use mvcc::{Record, Snapshot, StateDigest};
use parking_lot::Mutex;
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};

use crate::disk::{Disk, DiskFile, RedbFile, write_again};
use crate::marks::Marks;
use crate::types::{LogId, StoredMembership};

pub(crate) const FILE: &str = "state.redb";
const NEW_FILE: &str = "state.redb.new";
const OBJECTS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("objects");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
const STATE: &str = "state";
const SEAL: &str = "seal";
/// When writing a whole state, a step ends with the record that reaches one of these limits. Each step is synced at
/// once, and the log's syncs wait for it.
const STEP_RECORDS: usize = 1024;
const STEP_BYTES: usize = 4 << 20;
/// The state is in memory, so redb needs a cache only for writing. Changes are written in the order of their keys.
const CACHE_BYTES: usize = 2 << 20;

/// Changes by key: the newest version, or none for a deletion.
pub(crate) type Changes = HashMap<Bytes, Option<Arc<Record>>>;

/// What a checkpoint stores beside the objects.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct CheckpointMeta {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(crate) revision: u64,
    /// They follow the encoding of the other fields. Release 0.6 passes over them, and writes none.
    #[serde(skip)]
    pub(crate) marks: Marks,
}

impl CheckpointMeta {
    pub(crate) fn encode(&self) -> io::Result<Vec<u8>> {
        postcard::to_vec(&(self, &self.marks, &self.marks.digests)).map_err(io::Error::other)
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let (meta, rest): (Self, _) = postcard::take_from_bytes(bytes).map_err(io::Error::other)?;
        if rest.is_empty() {
            return Ok(meta);
        }
        let (mut marks, rest): (Marks, _) = postcard::take_from_bytes(rest).map_err(io::Error::other)?;
        // Without digests, a member only saves a state that it would not have to.
        marks.digests = postcard::from_bytes(rest).unwrap_or_default();
        Ok(Self { marks, ..meta })
    }
}

/// Why the checkpoint cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckpointError {
    #[error(transparent)]
    Io(io::Error),
    #[error("{0}")]
    Damaged(String),
}

impl From<io::Error> for CheckpointError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<redb::Error> for CheckpointError {
    fn from(error: redb::Error) -> Self {
        match error {
            // redb's way of saying that a file is too short or not a database.
            redb::Error::Io(error)
                if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
            {
                Self::Damaged(error.to_string())
            }
            redb::Error::Io(error) => Self::Io(error),
            error => Self::Damaged(error.to_string()),
        }
    }
}

macro_rules! from_redb {
    ($($error:ident),*) => {$(
        impl From<redb::$error> for CheckpointError {
            fn from(error: redb::$error) -> Self {
                redb::Error::from(error).into()
            }
        }
    )*};
}

from_redb!(DatabaseError, TransactionError, TableError, StorageError, CommitError, SetDurabilityError);

/// The contents of a checkpoint.
#[derive(Default)]
pub(crate) struct Loaded {
    pub(crate) meta: CheckpointMeta,
    pub(crate) records: Vec<Record>,
    /// Written by a version without digests; it has to be rewritten.
    pub(crate) unsealed: bool,
}

/// Statistics of writing a whole state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WriteStatistics {
    pub(crate) count: usize,
    /// Records in the largest step.
    pub(crate) records_max: usize,
}

/// The database, with one writer at a time.
pub(crate) struct LoadedCheckpoint {
    disk: Arc<dyn Disk>,
    database: Mutex<Option<OpenDatabase>>,
}

impl LoadedCheckpoint {
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<Self, CheckpointError> {
        // The first checkpoint creates the file, which keeps the first start short.
        let database = if Self::exists(&*disk)? { Some(open(&*disk)?) } else { None };
        Ok(Self { disk, database: Mutex::new(database) })
    }

    /// Whether a checkpoint file exists.
    pub(crate) fn exists(disk: &dyn Disk) -> io::Result<bool> {
        Ok(disk.list()?.iter().any(|name| name == FILE))
    }

    /// Reads the whole checkpoint.
    pub(crate) fn load(&self) -> Result<Loaded, CheckpointError> {
        let database = self.database.lock();
        let Some(OpenDatabase { database, .. }) = &*database else { return Ok(Loaded::default()) };
        let mut records = Vec::new();
        let (meta, sealed) = guarded(|| {
            read(database, |_, record| {
                records.push(record.map_err(CheckpointError::Damaged)?);
                Ok(())
            })
        })?;
        Ok(Loaded { meta, records, unsealed: !sealed })
    }

    /// Adds changes that lead to `state`. Atomic, and durable on return.
    pub(crate) fn write(
        &self,
        meta: &CheckpointMeta,
        changes: &Changes,
        state: &Snapshot,
    ) -> Result<(), CheckpointError> {
        match self.write_in_place(meta, changes, state) {
            // A start does not read redb's own tables, so their damage shows only now. The state in memory is whole.
            Err(CheckpointError::Damaged(why)) => {
                tracing::warn!(why, "the checkpoint's file is damaged, writing a new one");
                self.replace(meta, state).map(drop)
            }
            outcome => outcome,
        }
    }

    fn write_in_place(
        &self,
        meta: &CheckpointMeta,
        changes: &Changes,
        state: &Snapshot,
    ) -> Result<(), CheckpointError> {
        let mut database = self.database.lock();
        #[cfg(test)]
        if self.disk.bug() == Some(crate::disk::InjectedBug::AppliedApart) {
            let mut transaction = usable(&mut database, &*self.disk)?.begin_write()?;
            commit(&mut transaction, Some((meta, state)), |_| Ok(()))?;
            transaction.commit()?;
        }
        let result = guarded(|| {
            let mut transaction = usable(&mut database, &*self.disk)?.begin_write()?;
            let mut buffer = Vec::new();
            commit(&mut transaction, Some((meta, state)), |table| {
                // Sorted by key, so that neighbouring pages are written once.
                let mut changes: Vec<_> = changes.iter().collect();
                changes.sort_unstable_by_key(|(key, _)| *key);
                for (key, change) in changes {
                    match change {
                        Some(record) => insert(table, record, &mut buffer)?,
                        None => {
                            table.remove(&**key)?;
                        }
                    }
                }
                Ok(())
            })?;
            Ok(transaction.commit()?)
        });
        if result.is_err() {
            // After a failed write redb has to be reopened.
            close(database.take());
        }
        result
    }

    /// What a member with the planted bug stores of another member's state.
    #[cfg(test)]
    pub(crate) fn with_bugs(&self, meta: CheckpointMeta) -> CheckpointMeta {
        match self.disk.bug() {
            Some(crate::disk::InjectedBug::MembersLeftOut) => {
                CheckpointMeta { membership: StoredMembership::default(), ..meta }
            }
            _ => meta,
        }
    }

    /// Replaces the file with a new one that holds `state`. Atomic, and durable on return.
    pub(crate) fn replace(&self, meta: &CheckpointMeta, state: &Snapshot) -> Result<WriteStatistics, CheckpointError> {
        // Blocks only writers of the old file; reading and writing the state does not use this lock.
        let mut database = self.database.lock();
        let steps = fill(&*self.disk, meta, state).inspect_err(|_| {
            // A leftover file would only take up space, which may be scarce.
            let _ = self.disk.remove(NEW_FILE);
        })?;
        close(database.take());
        self.disk.rename(NEW_FILE, FILE)?;
        self.disk.sync()?;
        Ok(steps)
    }

    pub(crate) fn close(&self) {
        close(self.database.lock().take());
    }

    /// The directory of all the member's files.
    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Size of the file in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.disk.open(FILE, false).and_then(|file| file.len()).unwrap_or(0)
    }
}

impl Drop for LoadedCheckpoint {
    fn drop(&mut self) {
        self.close();
    }
}

struct OpenDatabase {
    database: Database,
    is_checked: bool,
}

impl OpenDatabase {
    /// Verifies all pages, once. Returns false if redb had to repair something.
    ///
    /// It must come before the first commit, which panics twice on some damage to redb's own tables, and so ends the
    /// process. After a failed check, redb refuses to commit.
    fn check(&mut self) -> Result<bool, CheckpointError> {
        if std::mem::replace(&mut self.is_checked, true) {
            return Ok(true);
        }
        guarded(|| Ok(self.database.check_integrity()?))
    }
}

/// redb commits once more when it is dropped. A damaged file stays as after a crash.
fn close(database: Option<OpenDatabase>) {
    let Some(mut database) = database else { return };
    let _ = database.check();
    let _ = catch_unwind(AssertUnwindSafe(|| drop(database)));
}

/// Writes a state to a new file, a few records at a time.
fn fill(disk: &dyn Disk, meta: &CheckpointMeta, state: &Snapshot) -> Result<WriteStatistics, CheckpointError> {
    let database = new_file(disk)?;
    let mut after = None::<Bytes>;
    let mut buffer = Vec::new();
    let mut steps = WriteStatistics::default();
    loop {
        let mut records = 0;
        let mut bytes = 0;
        let mut last = None;
        let mut transaction = database.begin_write()?;
        let mut rest = state.range(b"", after.as_deref());
        commit(&mut transaction, None, |table| {
            for record in rest.by_ref().take(STEP_RECORDS) {
                insert(table, &record, &mut buffer)?;
                records += 1;
                bytes += buffer.len();
                last = Some(record.key_bytes());
                if bytes >= STEP_BYTES {
                    break;
                }
            }
            Ok(())
        })?;
        let done = rest.next().is_none();
        if done {
            commit(&mut transaction, Some((meta, state)), |_| Ok(()))?;
        }
        transaction.commit()?;
        steps = WriteStatistics { count: steps.count + 1, records_max: steps.records_max.max(records) };
        if done {
            return Ok(steps);
        }
        after = last;
    }
}

/// Writes records in a transaction, together with the seal if they complete the state.
fn commit(
    transaction: &mut redb::WriteTransaction,
    whole: Option<(&CheckpointMeta, &Snapshot)>,
    fill: impl FnOnce(&mut redb::Table<'_, &[u8], &[u8]>) -> Result<(), redb::StorageError>,
) -> Result<(), CheckpointError> {
    transaction.set_durability(Durability::Immediate)?;
    // Users choose keys and bodies, and data that looks like a checksum must not confuse commits. This also speeds up
    // the next start after a crash.
    transaction.set_quick_repair(true);
    fill(&mut transaction.open_table(OBJECTS)?)?;
    if let Some((meta, state)) = whole {
        let bytes = meta.encode()?;
        let seal = seal(&bytes, state.digest(), state.len() as u64);
        let mut table = transaction.open_table(META)?;
        table.insert(STATE, &*bytes)?;
        table.insert(SEAL, &*seal)?;
    }
    Ok(())
}

fn insert(
    table: &mut redb::Table<'_, &[u8], &[u8]>,
    record: &Record,
    buffer: &mut Vec<u8>,
) -> Result<(), redb::StorageError> {
    buffer.clear();
    record.encode(buffer);
    buffer.extend_from_slice(&record.digest().to_bytes());
    table.insert(record.key(), &**buffer)?;
    Ok(())
}

/// The digest of all records, their number, and a hash that ties both to the applied index and the members.
fn seal(meta: &[u8], digest: StateDigest, records: u64) -> Vec<u8> {
    let bytes = digest.to_bytes();
    let check = StateDigest::of([records, 0, 0], &[&bytes, meta].concat());
    [&bytes[..], &records.to_le_bytes(), &check.to_bytes()].concat()
}

/// Passes each record with its key, or what is wrong with it, to `visit`, then checks that none is missing. Returns
/// whether the records have digests.
pub(crate) fn read(
    database: &Database,
    mut visit: impl FnMut(&[u8], Result<Record, String>) -> Result<(), CheckpointError>,
) -> Result<(CheckpointMeta, bool), CheckpointError> {
    let transaction = database.begin_read()?;
    let table = transaction.open_table(META)?;
    let bytes = table.get(STATE)?.map(|bytes| bytes.value().to_vec());
    let found = table.get(SEAL)?.map(|bytes| bytes.value().to_vec());
    let mut digest = StateDigest::default();
    let mut records = 0_u64;
    for row in transaction.open_table(OBJECTS)?.iter()? {
        let (key, value) = row?;
        let record = unseal(key.value(), value.value(), found.is_some());
        if let Ok(record) = &record {
            digest += record.digest();
        }
        records += 1;
        visit(key.value(), record)?;
    }
    let meta = match &bytes {
        Some(bytes) => CheckpointMeta::decode(bytes).map_err(|error| damaged(&error))?,
        None if records > 0 || found.is_some() => {
            return Err(CheckpointError::Damaged("the index of the last applied entry is missing".to_owned()));
        }
        None => CheckpointMeta::default(),
    };
    match found {
        Some(found) if found != seal(&bytes.unwrap_or_default(), digest, records) => Err(CheckpointError::Damaged(
            format!("its {records} records do not match those written with the applied index"),
        )),
        found => Ok((meta, found.is_some())),
    }
}

/// Passes each record of the file, or what is wrong with it, to `visit`, and has redb verify the checksums of all
/// pages. Writes to `disk` if redb has to repair the file after a power loss.
pub(crate) fn inspect(
    disk: &dyn Disk,
    mut visit: impl FnMut(Result<Record, String>),
) -> Result<CheckpointMeta, CheckpointError> {
    let mut file = open(disk)?;
    let whole = file.check();
    let read = guarded(|| {
        read(&file.database, |_, record| {
            visit(record);
            Ok(())
        })
    });
    close(Some(file));
    match (read, whole) {
        (Ok(_), Ok(false)) => Err(CheckpointError::Damaged("a page does not match its checksum".to_owned())),
        (Ok(_), Err(error)) => Err(error),
        (read, _) => read.map(|(meta, _)| meta),
    }
}

/// The memory that the records of the file would take. Writes to `disk` if redb has to repair the file.
pub(crate) fn weigh(disk: &dyn Disk) -> Result<u64, CheckpointError> {
    let mut bytes = 0;
    guarded(|| {
        read(&open_file(disk.open(FILE, false)?)?, |_, record| {
            bytes += record.map_or(0, |record| record.weight() as u64);
            Ok(())
        })
    })?;
    Ok(bytes)
}

fn unseal(key: &[u8], value: &[u8], sealed: bool) -> Result<Record, String> {
    let named = |what: &dyn std::fmt::Display| format!("the record of {}: {what}", String::from_utf8_lossy(key));
    let at = if sealed { value.len().saturating_sub(StateDigest::BYTES) } else { value.len() };
    let (value, digest) = value.split_at(at);
    let record = Record::decode(key, Bytes::copy_from_slice(value)).map_err(|error| named(&error))?;
    match StateDigest::from_bytes(digest) {
        Some(digest) if digest == record.digest() => Ok(record),
        None if !sealed => Ok(record),
        _ => Err(named(&"it does not match its checksum")),
    }
}

/// redb trusts its pages and may panic on a damaged one; that is reported as damage.
pub(crate) fn guarded<T>(work: impl FnOnce() -> Result<T, CheckpointError>) -> Result<T, CheckpointError> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(CheckpointError::Damaged("a page is unreadable".to_owned())))
}

fn open(disk: &dyn Disk) -> Result<OpenDatabase, CheckpointError> {
    if !LoadedCheckpoint::exists(disk)? {
        make(disk)?;
    }
    let file = disk.open(FILE, false)?;
    if was_left_open(&*file)? {
        write_again(&*file, 0..file.len()?)?;
    }
    Ok(OpenDatabase { database: open_file(file)?, is_checked: false })
}

fn open_file(file: Arc<dyn DiskFile>) -> Result<Database, CheckpointError> {
    guarded(|| Ok(Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(RedbFile(file))?))
}

/// Whether the last writer did not close the file, because its process died or a write failed. Some of what is read may
/// then exist only in the page cache, and redb would build on it. A bit in the header of redb's file format records
/// this.
fn was_left_open(file: &dyn DiskFile) -> io::Result<bool> {
    const FLAGS: u64 = 9;
    const RECOVERY_REQUIRED: u8 = 2;
    let mut flags = [0];
    match file.read_at(FLAGS, &mut flags) {
        Ok(()) => Ok(flags[0] & RECOVERY_REQUIRED != 0),
        // Too short for a database, which redb reports itself.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

/// Creates an empty database that does not have its final name yet.
fn new_file(disk: &dyn Disk) -> Result<Database, CheckpointError> {
    let file = disk.open(NEW_FILE, true)?;
    file.set_len(0)?;
    Ok(Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(RedbFile(file))?)
}

/// Creates an empty database. It gets its name only when complete, so an interrupted start leaves none.
fn make(disk: &dyn Disk) -> Result<(), CheckpointError> {
    let database = new_file(disk)?;
    let transaction = database.begin_write()?;
    transaction.open_table(OBJECTS)?;
    transaction.open_table(META)?;
    transaction.commit()?;
    drop(database);
    disk.rename(NEW_FILE, FILE)?;
    disk.sync()?;
    Ok(())
}

fn usable<'a>(database: &'a mut Option<OpenDatabase>, disk: &dyn Disk) -> Result<&'a Database, CheckpointError> {
    if database.is_none() {
        *database = Some(open(disk)?);
    }

    let file = database.as_mut().ok_or_else(|| CheckpointError::Damaged("not open".to_owned()))?;
    file.check()?;
    Ok(&file.database)
}

fn damaged(error: &dyn std::error::Error) -> CheckpointError {
    CheckpointError::Damaged(error.to_string())
}
