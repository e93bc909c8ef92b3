//! This member's timeline, and how the other members' differ from it.
//!
//! Raft assumes that a disk never forgets. Once members that form a quorum return from older images of their disks, they
//! begin a second timeline with the same cluster ID, terms and indexes. So two members compare their positions before any
//! other call. Members whose timelines have diverged exchange nothing else, and `stand_back` stops the side that went back.

pub(crate) mod plan;

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::plan::{Difference, EntryMark, LogPosition, OwnLog, Relation, VoterSet};
use crate::log::LogStore;
use crate::machine::StateMachine;
use crate::types::LogId;

/// A member that has not answered for this long is gone, and the others go on without its entries.
const SIGHTING_LIFETIME: Duration = Duration::from_secs(5);

/// The last position of a member that has entries that this one lacks.
#[derive(Clone, Debug)]
pub(crate) struct Sighting {
    pub(crate) position: LogPosition,
    is_diverged: bool,
    at: Instant,
}

/// A member that has gone back, and stands back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutdatedServer {
    pub name: String,
    /// The server that it has lost writes of.
    pub newer_server: String,
}

/// What this member has found out about the timelines of the others.
pub(crate) struct ForkWatch {
    log: LogStore,
    machine: StateMachine,
    name: String,
    voters: Mutex<VoterSet>,
    sightings: Mutex<BTreeMap<u64, Sighting>>,
    /// Signals a new sighting, or news of a member that stands back.
    pub(crate) news: Notify,
    /// The members that stand back, each with its last position.
    outdated: Mutex<BTreeMap<u64, (OutdatedServer, LogPosition)>>,
}

impl ForkWatch {
    pub(crate) fn new(log: LogStore, machine: StateMachine, name: String) -> Self {
        Self {
            log,
            machine,
            name,
            voters: Mutex::default(),
            sightings: Mutex::default(),
            news: Notify::new(),
            outdated: Mutex::default(),
        }
    }

    pub(crate) fn term(&self) -> u64 {
        self.log.term()
    }

    pub(crate) fn voters(&self) -> VoterSet {
        self.voters.lock().clone()
    }

    pub(crate) fn set_voters(&self, voters: VoterSet) {
        *self.voters.lock() = voters;
    }

    pub(crate) fn position(&self) -> io::Result<LogPosition> {
        let last = self.log.last_log_id().map(|last| self.mark_at(last.index())).transpose()?.flatten();
        let (name, marks) = (self.name.clone(), self.machine.marks());
        Ok(LogPosition { name, committed: self.committed()?, last, voters: self.voters(), marks })
    }

    fn mark_at(&self, index: u64) -> io::Result<Option<EntryMark>> {
        Ok(self.log.entry(index)?.map(|entry| {
            let checksum = match &entry.payload {
                EntryPayload::Normal(command) => crc32fast::hash(&command.0),
                _ => 0,
            };
            EntryMark { id: entry.log_id(), checksum: Some(checksum) }
        }))
    }

    /// The newest entry of the log that is known to be committed. The entries before a checkpoint are.
    fn committed(&self) -> io::Result<Option<EntryMark>> {
        if let Some(id) = self.log.committed()
            && let Some(mark) = self.mark_at(id.index())?.filter(|mark| mark.id == id)
        {
            return Ok(Some(mark));
        }
        Ok(self.log.purged_log_id().map(|id| EntryMark { id, checksum: None }))
    }

    /// The order of the reads matters, because the log goes on: an entry may change until it is committed, and then be purged.
    fn own_log_at(&self, theirs: LogId) -> io::Result<OwnLog> {
        let committed = self.committed()?.map(|mark| mark.id);
        let entry = self.mark_at(theirs.index())?;
        Ok(OwnLog { entry, committed, purged: self.log.purged_log_id() })
    }

    /// Whether the log has this very entry.
    pub(crate) fn has_entry(&self, theirs: EntryMark) -> io::Result<bool> {
        Ok(self.mark_at(theirs.id.index())? == Some(theirs))
    }

    /// What the member at a position has and this one lacks, as far as this side can see.
    pub(crate) fn difference_to(&self, theirs: &LogPosition) -> io::Result<Difference> {
        let is_diverged = self.machine.marks().compare(&theirs.marks) == timeline::Relation::Forked;
        let mut difference = Difference { is_diverged, ..Difference::default() };
        if let Some(committed) = theirs.committed {
            let relation = self.own_log_at(committed.id)?.relation_to(committed);
            difference.is_diverged |= relation == Relation::Diverges;
            difference.committed_term = (relation == Relation::Lacks).then(|| committed.term());
        }
        // Their last entry may never be committed, so another one in its place means nothing, unless it has the same ID.
        if let Some(last) = theirs.last {
            let own = self.own_log_at(last.id)?;
            difference.is_diverged |= own.entry.is_some_and(|entry| entry.collides_with(&last));
            difference.last_term = (own.relation_to(last) == Relation::Lacks).then(|| last.term());
        }
        Ok(difference)
    }

    /// Records the result of a comparison. `is_diverged` has the findings of both sides.
    pub(crate) fn note(&self, member: u64, position: LogPosition, is_diverged: bool) {
        // Its log may be from before this member joined, and then it has no way to say so.
        if is_diverged && position.voters.precedes(&self.voters()) {
            self.note_outdated(member, position.clone(), self.name.clone());
        }

        let sighting = Sighting { position, is_diverged, at: Instant::now() };
        if self.difference_of(&sighting).is_some() {
            self.sightings.lock().insert(member, sighting);
            self.news.notify_one();
        } else {
            self.sightings.lock().remove(&member);
        }
    }

    /// Records that the member at `position` stands back for `newer_server`.
    pub(crate) fn note_outdated(&self, member: u64, position: LogPosition, newer_server: String) {
        let server = OutdatedServer { name: position.name.clone(), newer_server };
        if self.outdated.lock().insert(member, (server.clone(), position)).is_none() {
            tracing::error!(
                server = server.name,
                newer_server = server.newer_server,
                "another server has gone back to older data, and stands back; see `coracle status`"
            );
        }
        self.news.notify_one();
    }

    pub(crate) fn outdated(&self) -> Vec<(u64, OutdatedServer)> {
        self.outdated.lock().iter().map(|(member, (server, _))| (*member, server.clone())).collect()
    }

    /// Whether a member has stood back for `newer_server` whose log reaches over all that this one has committed. If this
    /// member has diverged from that server too, it is on the same outdated timeline.
    pub(crate) fn shares_verdict_for(&self, newer_server: &str) -> bool {
        let committed = self.log.committed().map(|id| id.index());
        let outdated = self.outdated.lock().clone();
        outdated.into_values().filter(|(server, _)| server.newer_server == newer_server).any(|(_, theirs)| {
            theirs.last.map(|last| last.id.index()) >= committed
                && self.difference_to(&theirs).is_ok_and(|difference| !difference.is_diverged)
        })
    }

    /// `None` once the difference does not matter any more, as when this member has caught up.
    fn difference_of(&self, sighting: &Sighting) -> Option<Difference> {
        if sighting.is_diverged {
            return Some(Difference { is_diverged: true, ..Difference::default() });
        }
        // The member's next comparison fails, and says so, if the log cannot be read.
        let difference = self.difference_to(&sighting.position).ok()?;
        let matters = difference.committed_term.is_some() || difference.last_term == Some(self.term());
        (difference.is_diverged || matters).then_some(difference)
    }

    /// The members that have lately shown entries that this one still lacks.
    pub(crate) fn differences(&self) -> Vec<(u64, LogPosition, Difference)> {
        let mut sightings = self.sightings.lock().clone();
        sightings.retain(|_, sighting| sighting.at.elapsed() < SIGHTING_LIFETIME);
        let with_difference = |(member, sighting): (u64, Sighting)| {
            self.difference_of(&sighting).map(|difference| (member, sighting.position, difference))
        };
        sightings.into_iter().filter_map(with_difference).collect()
    }

    pub(crate) fn is_diverged_from(&self, member: u64) -> bool {
        self.sightings.lock().get(&member).is_some_and(|sighting| sighting.is_diverged)
    }

    /// Whether this member, as the leader of a term, would replace entries that another one must keep.
    pub(crate) fn would_overwrite(&self, member: u64, term: u64) -> bool {
        let Some(sighting) = self.sightings.lock().get(&member).cloned() else { return false };
        let Some(difference) = self.difference_of(&sighting) else {
            // This spares the next heartbeats a look at the log.
            self.sightings.lock().retain(|id, newest| *id != member || newest.at != sighting.at);
            return false;
        };
        difference.is_diverged || difference.was_known_to_leader_of(term)
    }

    /// Whether a voter that answers has committed entries that this member lacks. That one should lead: after a restore of
    /// the other disks, Raft alone would let them elect each other.
    pub(crate) fn knows_newer_voter(&self) -> bool {
        let voters = self.voters().ids;
        self.differences().iter().any(|(member, _, lacked)| voters.contains(member) && lacked.committed_term.is_some())
    }
}
