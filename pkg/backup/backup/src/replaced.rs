//! Turns the store that a restore, a reset or a join has replaced into the snapshot `replaced-<Unix time>`.
//!
//! The replacement first moves the old directory aside, in one atomic step. That directory is deleted only when a snapshot
//! with all of it has been written and read back. If that fails, as on a full disk, the next start of the server tries again.
//!
//! These snapshots lie in the data directory, wherever the others go: they are not encrypted, and a replacement must not
//! depend on another disk. No retention removes them, and none of them counts as the cluster's newest snapshot.

use std::fs;
use std::path::{Path, PathBuf};

use component_base::cleanup::remove_tree;
use component_base::{durable, files};
use raft::offline::{self, OfflineStore, StoreOwner};
use timeline::Relation;

use crate::archive::{Archive, SnapshotContents, SnapshotHeader};
use crate::directory::{self, ListedSnapshot, snapshot_directory};
use crate::place::KEPT;
use crate::server_files::{SETTINGS, TOKEN, is_empty_directory, is_own, read_or_salvage};
use crate::{Error, SaveHandle, StoreTimeline};

/// A file in the data directory with the IDs of the last store that a restore or a join has replaced. By them, a fleet tells
/// which of two restores came later.
pub const LAST_IDS: &str = "last-replaced";
/// The name of a directory while it is deleted, so that a crash leaves nothing that looks like a damaged store.
const REMOVED: &str = "db.removed";

/// Where the data of a replaced directory is now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplacedStore {
    Snapshot(PathBuf),
    /// The directory stays, for the reason `why`. The `snapshot` has what could be read.
    Directory {
        path: PathBuf,
        why: String,
        snapshot: Option<PathBuf>,
    },
}

impl std::fmt::Display for ReplacedStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Snapshot(snapshot) => {
                write!(
                    f,
                    "the old data is the snapshot {0}, and `coracle recover {0}` brings it back",
                    name_of(snapshot)
                )
            }
            Self::Directory { path, why, snapshot: Some(snapshot) } => write!(
                f,
                "the old data stays in {} ({why}), and `coracle recover {}` brings back what can be read",
                path.display(),
                name_of(snapshot)
            ),
            Self::Directory { path, why, snapshot: None } => {
                write!(f, "the old data stays in {} ({why})", path.display())
            }
        }
    }
}

/// The snapshots of the replaced stores, oldest first.
pub fn list(data_dir: &Path) -> Result<Vec<ListedSnapshot>, Error> {
    let mut all = directory::list_all(&snapshot_directory(data_dir, None))?;
    all.retain(ListedSnapshot::is_replaced);
    Ok(all)
}

/// The path of the replaced store's snapshot that has this name.
pub fn find(data_dir: &Path, name: &Path) -> Option<PathBuf> {
    let is_listed = list(data_dir).is_ok_and(|all| all.iter().any(|listed| name == &listed.name));
    is_listed.then(|| snapshot_directory(data_dir, None).join(name))
}

/// Every snapshot and directory with a replaced store. They have its Secrets, and its keys.
pub fn places(data_dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let snapshots = list(data_dir)?.into_iter().map(|listed| snapshot_directory(data_dir, None).join(listed.name));
    Ok(directories(data_dir)?.into_iter().chain(snapshots).collect())
}

/// Saves every directory that is still aside, also those of earlier releases.
pub fn save_all(data_dir: &Path) -> Result<Vec<ReplacedStore>, Error> {
    for half_removed in [data_dir.join(REMOVED), data_dir.join("server").join(REMOVED)] {
        remove_tree(&half_removed).map_err(Error::io(&half_removed))?;
    }
    let mut waiting = directories(data_dir)?;
    waiting.retain(|directory| directory.extension().is_none_or(|extension| extension != KEPT));
    Ok(waiting.iter().map(|directory| save(data_dir, directory)).collect())
}

/// Saves the `state` of a server that runs, and is about to take another one's. `now` is in Unix seconds.
pub fn save_state(data_dir: &Path, state: mvcc::Snapshot, now: u64) -> Result<ReplacedStore, Error> {
    let server = data_dir.join("server");
    let owner = offline::owner(&server.join("db"))?.ok_or_else(|| Error::NoOldStore(server.clone()))?;
    let mut archive = archive_of(&server, &owner, state)?;
    archive.header.created = now;
    save_archive(data_dir, archive).map(ReplacedStore::Snapshot)
}

fn save_archive(data_dir: &Path, Archive { header, files, state, .. }: Archive) -> Result<PathBuf, Error> {
    let snapshots = snapshot_directory(data_dir, None);
    let contents = SnapshotContents { header, files, state };
    Ok(snapshots.join(directory::save(&snapshots, directory::REPLACED, &contents, &SaveHandle::default())?.name))
}

/// Saves a directory that a replacement has just moved aside. The replacement is done, so nothing here fails it.
pub(crate) fn save_newest(data_dir: &Path, aside: &Path) -> ReplacedStore {
    for older in directories(data_dir).unwrap_or_default() {
        // A store without keys of its own may need those of `aside`.
        if is_bare_store(&older) && older != aside && older.extension().is_none() {
            save(data_dir, &older);
        }
    }
    save(data_dir, aside)
}

/// The directories that were moved aside. Bare stores come first, because they need the keys of the others. Release 0.6
/// gave some the prefix `kept-`.
fn directories(data_dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut all = aside_in(data_dir)?;
    for server in [all.clone(), vec![data_dir.join("server")]].concat() {
        all.extend(aside_in(&server)?);
    }
    all.sort_by_key(|directory| (!is_bare_store(directory), time_of(directory)));
    Ok(all)
}

fn aside_in(parent: &Path) -> Result<Vec<PathBuf>, Error> {
    let paths = files::entries(parent)?.into_iter().map(|entry| entry.path());
    Ok(paths.filter(|path| time_of(path).is_some() && path.is_dir()).collect())
}

/// When the directory was moved aside. `None` for any other name.
fn time_of(directory: &Path) -> Option<u64> {
    let name = name_of(directory);
    let (kind, time) = name.trim_start_matches("kept-").split_once("-old-")?;
    let time = time.strip_suffix(KEPT).and_then(|rest| rest.strip_suffix('.')).unwrap_or(time);
    time.parse().ok().filter(|_| ["server", "db"].contains(&kind))
}

/// A reset moves only the store aside, without the keys.
fn is_bare_store(directory: &Path) -> bool {
    name_of(directory).contains("db-old-")
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn save(data_dir: &Path, aside: &Path) -> ReplacedStore {
    try_save(data_dir, aside).unwrap_or_else(|error| ReplacedStore::Directory {
        path: aside.to_owned(),
        why: format!("the next start tries again to save it as a snapshot: {error}"),
        snapshot: None,
    })
}

fn try_save(data_dir: &Path, aside: &Path) -> Result<ReplacedStore, Error> {
    note_ids(data_dir, aside)?;
    let (store, damage) = match read_store(aside) {
        Err(Error::NoOldStore(_)) => return keep(aside, "it has no store".to_owned(), None),
        Err(Error::Store(raft::OpenError::Corrupt { detail, .. })) => return keep(aside, damaged(&detail), None),
        read => read?,
    };
    let archive = match archive_of(aside, &store.owner, store.state.clone()) {
        Err(Error::NoKeys(_)) => return keep(aside, "the keys of its cluster are missing".to_owned(), None),
        archive => archive?,
    };
    let others = unsaved_files(aside)?;

    let snapshot = save_archive(data_dir, archive)?;
    if let Some(damage) = damage {
        return keep(aside, damaged(&damage), Some(snapshot));
    }
    if !others.is_empty() {
        return keep(aside, format!("it also has {}", others.join(", ")), Some(snapshot));
    }

    // A restore gives the new directory this name for a moment, and then exchanges it for the old one.
    if offline::owner(&store_in(aside))?.as_ref() == Some(&store.owner) {
        let removed = aside.with_file_name(REMOVED);
        remove_tree(&removed).and_then(|()| durable::rename(aside, &removed)).map_err(Error::io(aside))?;
        remove_tree(&removed).map_err(Error::io(&removed))?;
    }
    Ok(ReplacedStore::Snapshot(snapshot))
}

fn damaged(detail: &str) -> String {
    format!("its store is damaged: {detail}")
}

/// A restored store that has never run displaces no ID.
fn note_ids(data_dir: &Path, aside: &Path) -> Result<(), Error> {
    match fs::read(aside.join("db/FORMAT")) {
        Ok(ids) if !aside.join(SETTINGS).exists() => Ok(durable::write_private(&data_dir.join(LAST_IDS), &ids)?),
        _ => Ok(()),
    }
}

/// The names of what a snapshot of the directory lacks: files of the user, and earlier stores that are not saved.
fn unsaved_files(aside: &Path) -> Result<Vec<String>, Error> {
    if is_bare_store(aside) {
        return Ok(Vec::new());
    }
    let paths = files::entries(aside)?.into_iter().map(|entry| entry.path());
    let unsaved = paths.filter(|path| is_bare_store(path) || !(is_own(&name_of(path)) || is_empty_directory(path)));
    Ok(unsaved.map(|path| name_of(&path)).collect())
}

fn keep(aside: &Path, why: String, snapshot: Option<PathBuf>) -> Result<ReplacedStore, Error> {
    let path = aside.with_extension(KEPT);
    durable::rename(aside, &path).map_err(Error::io(aside))?;
    Ok(ReplacedStore::Directory { path, why, snapshot })
}

/// The store in a server's directory, or else the directory itself.
fn store_in(directory: &Path) -> PathBuf {
    Some(directory.join("db")).filter(|db| db.is_dir()).unwrap_or_else(|| directory.to_owned())
}

/// Whether [`open`] finds a store in the directory.
pub fn has_store(directory: &Path) -> bool {
    directory.is_dir() && !matches!(offline::owner(&store_in(directory)), Ok(None))
}

/// Also returns the damage, if only a part could be read.
fn read_store(directory: &Path) -> Result<(OfflineStore, Option<String>), Error> {
    let store = store_in(directory);
    if offline::owner(&store)?.is_none_or(|owner| owner.cluster.is_none()) {
        return Err(Error::NoOldStore(directory.to_owned()));
    }
    read_or_salvage(&store)
}

/// Reads the directory of a stopped server, or a copy of one, as if it were a snapshot. It changes nothing.
pub fn open(directory: &Path) -> Result<Archive, Error> {
    let directory = &fs::canonicalize(directory).map_err(Error::io(directory))?;
    if !has_store(directory) {
        return Err(Error::NoOldStore(directory.clone()));
    }
    let store = offline::salvage(&store_in(directory))?;
    archive_of(directory, &store.owner, store.state)
}

/// Everything in the log counts, as in a reset. The time is that at which the store was moved aside.
fn archive_of(directory: &Path, owner: &StoreOwner, state: mvcc::Snapshot) -> Result<Archive, Error> {
    let cluster = owner.cluster.ok_or_else(|| Error::NoOldStore(directory.to_owned()))?;
    let server = keys_of(&store_in(directory), owner).ok_or_else(|| Error::NoKeys(directory.to_owned()))?;
    let mut files = pki::KeySet::files_in(&server.join("tls"))?;
    let token = server.join(TOKEN);
    files.push((TOKEN.to_owned(), fs::read_to_string(&token).map_err(Error::io(&token))?));

    let StoreTimeline { earlier, start, .. } = StoreTimeline::in_state(cluster, owner.earlier.clone(), &state);
    let header = SnapshotHeader {
        created: time_of(directory).unwrap_or(0),
        revision: state.revision().get(),
        objects: state.len() as u64,
        cluster: Some(cluster),
        earlier,
        start,
        ..SnapshotHeader::default()
    };
    Ok(Archive { header, files, state, omitted: Default::default() })
}

/// The server's directory with the keys of a store: the one that has the store, or the one that has gone on after its reset.
fn keys_of(store: &Path, owner: &StoreOwner) -> Option<PathBuf> {
    let parent = store.parent()?;
    let mut beside = aside_in(parent).unwrap_or_default();
    beside.sort_by_key(|directory| time_of(directory));
    let mut servers = [parent.to_owned()].into_iter().chain(beside).chain([parent.join("server")]);
    servers.find(|server| server.join(TOKEN).exists() && server.join("tls").is_dir() && continues(server, owner))
}

fn continues(server: &Path, owner: &StoreOwner) -> bool {
    let heir = offline::owner(&server.join("db")).ok().flatten().and_then(|heir| heir.timeline());
    heir.zip(owner.timeline()).is_some_and(|(heir, own)| matches!(heir.compare(&own), Relation::Same | Relation::Ahead))
}
