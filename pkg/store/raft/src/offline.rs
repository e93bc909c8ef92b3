//! Reads the store of a stopped server, and creates the store of a new cluster from such a state.
//!
//! The new cluster has another number and a new, single member, and its revisions are beyond all that the old one could
//! have assigned (see [`mvcc::Snapshot::moved_on`]). It knows the previous clusters' numbers and tells their servers,
//! when they ask, that they were replaced; they stop then.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::executor::block_on;
use futures::future::BoxFuture;
use mvcc::Store;
use openraft::storage::RaftLogStorage;
use timeline::Timeline;

use crate::checkpoint::{self, CheckpointError, CheckpointMeta, LoadedCheckpoint};
use crate::config::Config;
use crate::directory::{DataDirectory, FormatMarker, OpenError, read_marker, unlikely_twice, write_marker};
use crate::disk::{Disk, RealDisk};
use crate::identity::MemberIdentity;
use crate::log::{LogConfig, LogStore, accept_lost_end};
use crate::overlay::OverlayDisk;
use crate::peer::{PeerLinks, TcpDialer};
use crate::start::{load, unreadable_log};
use crate::timing::{Timeouts, Timing};
use crate::types::{LogId, Membership, PeerNode, StoredMembership, Vote};
pub use crate::verdict::{record_verdict, verdict};

/// The entry after which a new group's log begins, as if that entry had added its member.
const FIRST_TERM: u64 = 1;
const FIRST_INDEX: u64 = 1;

/// The identity of a store's member and cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreOwner {
    pub member: u64,
    /// Its cluster; none for a joiner that never got in.
    pub cluster: Option<u64>,
    /// The cluster's previous numbers, from before it was restored or reset, newest first.
    pub earlier: Vec<u64>,
}

impl StoreOwner {
    pub fn timeline(&self) -> Option<Timeline> {
        Some(Timeline::new(self.cluster?, &self.earlier))
    }
}

impl From<&FormatMarker> for StoreOwner {
    fn from(marker: &FormatMarker) -> Self {
        Self { member: marker.node_id, cluster: marker.cluster_id, earlier: marker.earlier.clone() }
    }
}

/// The owner of the store in a directory; none if there is no store. Does not open or change anything.
pub fn owner(path: &Path) -> Result<Option<StoreOwner>, OpenError> {
    Ok(read_marker(path)?.as_ref().map(StoreOwner::from))
}

/// Tells the member at `original` that a refused copy of it runs at `own`. The copy's store stays closed.
pub fn report_copy<'a>(
    owner: &StoreOwner,
    tls: &rustls::ClientConfig,
    original: &'a str,
    own: &'a str,
) -> BoxFuture<'a, io::Result<()>> {
    let identity = Arc::new(MemberIdentity::new(owner.member, owner.cluster, None));
    let links = PeerLinks::new(tls, Arc::new(TcpDialer), identity, Arc::new(Timeouts::new(Timing::default())), None);
    Box::pin(async move { links.report_copy(original, own).await })
}

/// Another member of the group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerMember {
    /// Its server's name.
    pub name: String,
    /// Where it listens for members.
    pub address: String,
}

/// The contents of a stopped member's store.
pub struct OfflineStore {
    pub owner: StoreOwner,
    /// The state with everything in the log, even entries not known to be acknowledged, because they may have been.
    pub state: mvcc::Snapshot,
    /// The other members by name, as far as this one knows.
    pub others: Vec<PeerMember>,
    /// It was no voter, so more than the newest writes may be missing.
    pub learner: bool,
    /// It had joined to stay without a vote.
    pub non_voting: bool,
    /// Keeps other processes out of the directory while this value lives.
    pub directory: DataDirectory,
}

/// Reads the store of a stopped member in the same way as a start would.
pub fn read(path: &Path) -> Result<OfflineStore, OpenError> {
    read_on(DataDirectory::open(path)?, Arc::new(RealDisk::new(path.to_owned())))
}

/// Like [`read`], but changes neither the log nor the checkpoint, and accepts a log that has lost its end. Acknowledged
/// writes may be missing then, so only a new cluster may begin with the result.
pub fn salvage(path: &Path) -> Result<OfflineStore, OpenError> {
    let directory = DataDirectory::open(path)?;
    let disk: Arc<dyn Disk> = Arc::new(OverlayDisk::new(path.to_owned()));
    accept_lost_end(&*disk).and_then(|()| skip_to_checkpoint(&disk)).map_err(|error| OpenError::io(path, error))?;
    read_on(directory, disk)
}

/// Moves a log that ends before the checkpoint on to it. Other damage is left for the reader to name.
fn skip_to_checkpoint(disk: &Arc<dyn Disk>) -> io::Result<()> {
    if !LoadedCheckpoint::exists(&**disk)? {
        return Ok(());
    }
    let applied = checkpoint::inspect(&**disk, drop).ok().and_then(|meta| meta.applied);
    let (Some(applied), Ok(mut log)) = (applied, LogStore::open(disk.clone(), LogConfig::default())) else {
        return Ok(());
    };
    if log.last_log_id() < Some(applied) {
        block_on(log.purge(applied))?;
    }
    log.close();
    Ok(())
}

fn read_on(directory: DataDirectory, disk: Arc<dyn Disk>) -> Result<OfflineStore, OpenError> {
    let path = &directory.path().to_owned();
    let store = Store::new(mvcc::HistoryLimits::default());
    let (log, machine) = load(&Config::new(path), &disk, store.clone())?;
    let replayed = log.visit(machine.applied(), log.last_log_id(), |entries| drop(machine.apply_all(entries.iter())));
    replayed.map_err(|error| unreadable_log(path, error))?;
    let membership = machine.membership();
    machine.close();
    log.close();
    let owner = StoreOwner::from(directory.marker());
    let others = membership.nodes().filter(|(id, _)| **id != owner.member);
    let other = |node: &PeerNode| PeerMember { name: node.name.clone(), address: node.address.clone() };
    let mut others: Vec<PeerMember> = others.map(|(_, node)| other(node)).collect();
    others.sort();
    Ok(OfflineStore {
        others,
        learner: !membership.voter_ids().any(|id| id == owner.member),
        non_voting: membership.nodes().any(|(id, node)| *id == owner.member && node.non_voting),
        state: store.snapshot(),
        owner,
        directory,
    })
}

/// Creates the store of a new cluster's only member in `path`, which must be empty or missing. `earlier` holds the
/// cluster's previous numbers. Durable on return.
pub fn create(path: &Path, state: &mvcc::Snapshot, earlier: Vec<u64>) -> Result<StoreOwner, OpenError> {
    create_as(path, state, new_cluster_id(), earlier)
}

/// A number for [`create_as`].
pub fn new_cluster_id() -> u64 {
    unlikely_twice()
}

/// Like [`create`], for a state that already mentions the new cluster's number.
pub fn create_as(
    path: &Path,
    state: &mvcc::Snapshot,
    cluster: u64,
    earlier: Vec<u64>,
) -> Result<StoreOwner, OpenError> {
    let io = |source| OpenError::io(path, source);
    if path.exists() && std::fs::read_dir(path).map_err(io)?.next().is_some() {
        return Err(OpenError::Foreign { path: path.to_owned(), found: "it is not empty".to_owned() });
    }
    let directory = DataDirectory::open(path)?;
    let marker = FormatMarker { node_id: directory.node_id(), cluster_id: Some(cluster), earlier };
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(path.to_owned()));
    let first = LogId::new_term_index(FIRST_TERM, FIRST_INDEX);
    write_checkpoint(&disk, state, first, marker.node_id).map_err(|error| match error {
        CheckpointError::Io(error) => OpenError::io(path, error),
        CheckpointError::Damaged(detail) => OpenError::Corrupt { path: path.to_owned(), detail },
    })?;
    write_log(&disk, first, marker.node_id).map_err(io)?;
    write_marker(path, &marker)?;
    Ok(StoreOwner::from(&marker))
}

fn write_checkpoint(
    disk: &Arc<dyn Disk>,
    state: &mvcc::Snapshot,
    first: LogId,
    member: u64,
) -> Result<(), CheckpointError> {
    // The member announces its name and address when it starts.
    let nodes = BTreeMap::from([(member, PeerNode::default())]);
    let members = Membership::new(vec![BTreeSet::from([member])], nodes).map_err(io::Error::other)?;
    let members = StoredMembership::new(Some(first), members);
    let revision = state.revision().get();
    let meta = CheckpointMeta { applied: Some(first), membership: members, revision, ..CheckpointMeta::default() };
    let checkpoint = LoadedCheckpoint::open(disk.clone())?;
    checkpoint.replace(&meta, state)?;
    checkpoint.close();
    Ok(())
}

/// Writes a log that begins after `first`; members with less than that need the whole state.
fn write_log(disk: &Arc<dyn Disk>, first: LogId, member: u64) -> io::Result<()> {
    let mut log = LogStore::open(disk.clone(), LogConfig::default()).map_err(io::Error::other)?;
    block_on(async {
        log.purge(first).await?;
        log.save_vote(&Vote::new(FIRST_TERM, member)).await
    })?;
    log.close();
    disk.sync()
}
