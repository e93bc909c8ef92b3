//! Starts a new cluster from a snapshot, or from the data of one server.
//!
//! The new data is built in a directory beside the old one, and the two are exchanged in a single system call. The old
//! directory then becomes a snapshot. Other servers of the old cluster learn that it was replaced, and stop until they join
//! again.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufReader};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use component_base::cleanup::remove_tree;
use component_base::durable;
pub use mvcc::Snapshot as StoreState;
pub use raft::DAMAGE_REMEDY;
use raft::offline;
pub use raft::offline::PeerMember;

use crate::archive::{self, ALL_KEYS, Archive, ArchiveError, KeyFilter};
use crate::error::Error;
use crate::place::{move_aside, take_place};
use crate::presence::Presence;
use crate::replaced::{self, ReplacedStore};
use crate::server_files::read_or_salvage;
pub use crate::server_files::{SETTINGS, TOKEN};
use crate::timeline::{self, ReplacedCluster, StoreTimeline, TimelineStart};
use crate::{mounted, rehearsal, revision, revocations};

/// The directory in a restored server's directory with the settings, keys and IDs of the replaced one, until the first start.
pub const BEFORE_RESTORE: &str = "before-restore";
/// This file exists after a reset, until the server starts normally.
pub const RESET_FLAG: &str = "reset-flag";

/// Leases of servers and control loops. Their holders are gone after a restore.
const STALE: &str = "/registry/coordination.k8s.io/leases/kube-system/";
const STALE_NAMES: [&str; 3] = ["kube-scheduler", "kube-controller-manager", "coracle-acme"];
const STALE_PREFIX: &str = "apiserver-";

/// The result of a restore or reset.
#[derive(Clone, Debug)]
pub struct RestoreOutcome {
    /// The first revision of the new cluster.
    pub revision: u64,
    /// The number of objects.
    pub objects: usize,
    /// The digest of the new cluster's state.
    pub digest: mvcc::StateDigest,
    /// The new cluster.
    pub owner: offline::StoreOwner,
    /// The old data, if there was any.
    pub aside: Option<ReplacedStore>,
    /// After a reset, the names of the other servers.
    pub others: Vec<String>,
    /// After a reset, whether the server had not caught up with the others.
    pub learner: bool,
    /// After a reset, whether the log had lost its end.
    pub is_salvaged: bool,
}

/// Reads and checks a snapshot.
pub fn open(path: &Path) -> Result<Archive, Error> {
    open_part(path, ALL_KEYS)
}

/// Checks a whole snapshot, and keeps the objects that `filter` chooses.
pub fn open_part(path: &Path, filter: KeyFilter<'_>) -> Result<Archive, Error> {
    let file = File::open(path).map_err(Error::io(path))?;
    archive::read_part(BufReader::with_capacity(1 << 20, file), filter).map_err(Error::archive(path))
}

/// Replaces the data directory's cluster by the one in the snapshot `archive`, read from `path`. No server may run on the
/// directory. `now` is in Unix seconds; `done` gets a description of each finished step. `replaces` is for
/// [`TimelineStart::replaces`].
pub fn restore(
    (path, mut archive): (&Path, Archive),
    replaces: Option<Vec<ReplacedCluster>>,
    data_dir: &Path,
    now: u64,
    done: &mut dyn FnMut(String),
) -> Result<RestoreOutcome, Error> {
    assert!(archive.is_whole(), "a part of a snapshot must not replace a store");
    if rehearsal::is_marked(data_dir) {
        rehearsal::drop_nodes(&mut archive);
    }

    mounted::resume(data_dir)?;
    let server = data_dir.join("server");
    revocations::keep_those_of_store(&mut archive, data_dir);
    // Locks the old store until the end.
    let held = lock_for_move(&server)?;

    let new = data_dir.join("server.new");
    remove_directory(&new)?;
    let built = build((path, archive), replaces, &new, now, done).and_then(|restored| {
        // The replaced directory may be damaged, which must not prevent the restore.
        if let Err(error) = hand_on_settings(&server, &new.join(BEFORE_RESTORE)) {
            done(format!("could not keep the settings from after the snapshot ({error})"));
        }
        Ok((restored, take_place(&new, &server, now)?))
    });
    if built.is_err() {
        remove_directory(&new)?;
    }
    drop(held);
    let (restored, aside) = built?;
    Ok(RestoreOutcome { aside: aside.map(|aside| replaced::save_newest(data_dir, &aside)), ..restored })
}

/// Copies what the first start needs to keep the protections that were turned on after the snapshot. A restored server that
/// has never started hands on what it has got itself.
fn hand_on_settings(server: &Path, to: &Path) -> io::Result<()> {
    let from = if server.join(SETTINGS).exists() { &server.join(BEFORE_RESTORE) } else { server };
    if !from.join("cluster-settings").try_exists()? {
        return Ok(());
    }
    mounted::copy_tree(&from.join("tls"), &to.join("tls"))?;
    fs::create_dir(to.join("db"))?;
    ["db/FORMAT", "cluster-settings"]
        .into_iter()
        .try_for_each(|file| fs::copy(from.join(file), to.join(file)).map(drop))
}

/// Fails if a server runs on the data directory. It changes nothing.
pub fn check_stopped(data_dir: &Path) -> Result<(), Error> {
    let db = data_dir.join("server/db");
    if File::open(db.join("LOCK")).is_ok_and(|lock| lock.try_lock().is_err()) {
        return Err(raft::OpenError::Locked { path: db, owner: "a running server".to_owned() }.into());
    }
    Ok(())
}

/// Locks the store in a server's directory, if it has one.
fn lock_for_move(server: &Path) -> Result<Option<raft::DataDirectory>, Error> {
    let db = server.join("db");
    mounted::prepare_new_disk(&db).map_err(Error::io(&db))?;
    Ok(db.try_exists().map_err(Error::io(&db))?.then(|| raft::DataDirectory::open(&db)).transpose()?)
}

/// Builds a server's directory from a snapshot.
fn build(
    (path, archive): (&Path, Archive),
    replaces: Option<Vec<ReplacedCluster>>,
    new: &Path,
    now: u64,
    done: &mut dyn FnMut(String),
) -> Result<RestoreOutcome, Error> {
    let Archive { header, mut files, state, .. } = archive;
    let Some(token) = files.iter().position(|(name, _)| name == TOKEN) else {
        let detail = "it has no server token".to_owned();
        return Err(Error::archive(path)(ArchiveError::Damaged { offset: 0, detail }));
    };
    let (_, token) = files.swap_remove(token);
    DirBuilder::new().recursive(true).mode(0o700).create(new).map_err(Error::io(new))?;
    pki::Pki::write_shared(&new.join("tls"), &files)?;
    durable::write_private(&new.join(TOKEN), token.as_bytes())?;
    let settings = serde_json::to_vec(&header.settings).map_err(|error| Error::io(new)(error.into()))?;
    durable::write_private(&new.join(SETTINGS), &settings)?;
    done("wrote the keys, the token and the settings of the cluster".to_owned());
    let before = header.cluster.map(|cluster| StoreTimeline::in_state(cluster, header.earlier, &state).ids());
    let restored = begin_anew(&new.join("db"), &state, before.unwrap_or_default(), replaces, now)?;
    done(format!("wrote {} objects at revision {}", restored.objects, restored.revision));
    Ok(restored)
}

/// `earlier` has the IDs of the state's cluster, newest first.
fn begin_anew(
    db: &Path,
    state: &mvcc::Snapshot,
    earlier: Vec<u64>,
    replaces: Option<Vec<ReplacedCluster>>,
    now: u64,
) -> Result<RestoreOutcome, Error> {
    let start = TimelineStart { revision: state.revision().get(), time: now, replaces };
    let state = state.moved_on(revision::after(start.revision, now), &stale(state));
    let revision = state.revision().get();
    let objects = timeline::count_objects(&state);
    let timeline = StoreTimeline { cluster: offline::new_cluster_id(), earlier, start: Some(start) };
    let state = timeline.added_to(state);
    let owner = offline::create_as(db, &state, timeline.cluster, timeline.earlier)?;
    Ok(RestoreOutcome {
        revision,
        objects,
        digest: state.digest(),
        owner,
        aside: None,
        others: Vec::new(),
        learner: false,
        is_salvaged: false,
    })
}

fn stale(state: &mvcc::Snapshot) -> Vec<Vec<u8>> {
    let leases = state.range(STALE.as_bytes(), None).map(|record| record.key().to_vec());
    let of_server = |key: &Vec<u8>| {
        let name = key.get(STALE.len()..).unwrap_or_default();
        name.starts_with(STALE_PREFIX.as_bytes()) || STALE_NAMES.iter().any(|stale| stale.as_bytes() == name)
    };
    leases.filter(of_server).collect()
}

/// Fails if other servers of the cluster run. They would stop, and what they acknowledge from now on would be lost. Otherwise
/// returns those whose machines are on, where pods may still run.
pub fn refuse_others(others: &[PeerMember]) -> Result<Vec<&PeerMember>, Error> {
    let mut running = Vec::new();
    let mut stopped = Vec::new();
    for other in others {
        match Presence::at(&other.address) {
            Presence::Listens => running.push(format!("{} ({})", other.name, other.address)),
            Presence::Refuses => stopped.push(other),
            Presence::Silent => {}
        }
    }
    if running.is_empty() { Ok(stopped) } else { Err(Error::Running(running.join(", "))) }
}

/// The store of a stopped server as a reset takes it. If its log has lost its end, this has the rest, and the damage.
pub fn read_for_reset(data_dir: &Path) -> Result<(offline::OfflineStore, Option<String>), Error> {
    read_or_salvage(&data_dir.join("server/db"))
}

/// The ID of the cluster whose store is in a data directory. Its server may run.
pub fn cluster_in(data_dir: &Path) -> Result<Option<u64>, Error> {
    Ok(offline::owner(&data_dir.join("server/db"))?.and_then(|owner| owner.cluster))
}

/// The state of a stopped server.
pub fn state_in(data_dir: &Path) -> Result<StoreState, Error> {
    Ok(offline::read(&data_dir.join("server/db"))?.state)
}

/// The other servers that a stopped server knows.
pub fn others_in(data_dir: &Path) -> Result<Vec<PeerMember>, Error> {
    Ok(offline::read(&data_dir.join("server/db"))?.others)
}

/// Makes the server of a data directory the only one of its cluster. It must be stopped, and so must all others.
///
/// The whole log counts, including entries that were never acknowledged here: the cluster may have committed them, and
/// clients that got no answer must expect either outcome.
pub fn reset(data_dir: &Path, now: u64, done: &mut dyn FnMut(String)) -> Result<RestoreOutcome, Error> {
    let server = data_dir.join("server");
    let db = server.join("db");
    mounted::resume(data_dir)?;
    if offline::owner(&db)?.is_none_or(|owner| owner.cluster.is_none()) {
        return Err(Error::NoServer(data_dir.to_owned()));
    }
    let (found, damage) = read_for_reset(data_dir)?;
    refuse_others(&found.others)?;
    done(format!("read {} objects at revision {}", found.state.len(), found.state.revision()));
    let new = server.join("db.new");
    remove_directory(&new)?;
    let before =
        StoreTimeline::in_state(found.owner.cluster.unwrap_or(0), found.owner.earlier.clone(), &found.state).ids();
    let built = begin_anew(&new, &found.state, before, None, now)
        .and_then(|restored| Ok((restored, take_place(&new, &db, now)?)));
    if built.is_err() {
        remove_directory(&new)?;
    }
    let (restored, aside) = built?;
    durable::write_private(&server.join(RESET_FLAG), b"")?;
    done(format!("wrote {} objects at revision {}", restored.objects, restored.revision));

    let others = found.others.iter().map(|other| other.name.clone()).collect();
    let learner = found.learner && !found.non_voting;
    // This frees the lock of the old store, and its memory.
    drop(found);
    let aside = aside.map(|aside| replaced::save_newest(data_dir, &aside));
    Ok(RestoreOutcome { aside, others, learner, is_salvaged: damage.is_some(), ..restored })
}

/// Turns a server's directory into a snapshot, so that the server can join its cluster again. The server must be stopped.
pub fn set_aside(data_dir: &Path, now: u64) -> Result<ReplacedStore, Error> {
    let server = data_dir.join("server");
    let held = lock_for_move(&server)?;
    let aside = move_aside(&server, now)?;
    drop(held);
    Ok(replaced::save_newest(data_dir, &aside))
}

/// The directory of an interrupted restore, if the server's own directory is missing.
pub fn half_done(data_dir: &Path) -> Option<PathBuf> {
    let new = data_dir.join("server.new");
    (new.exists() && !data_dir.join("server").exists()).then_some(new)
}

fn remove_directory(path: &Path) -> Result<(), Error> {
    remove_tree(path).map_err(Error::io(path))
}

#[cfg(test)]
mod tests;
