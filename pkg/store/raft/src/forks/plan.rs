//! Decides whether two logs are on one timeline, and which member has gone back if they are not. Pure.

use std::collections::BTreeSet;

use crate::marks::Marks;
use crate::types::LogId;

/// Names an entry on any timeline. The ID alone does not, because a member with an older disk uses terms a second time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryMark {
    pub(crate) id: LogId,
    /// `None` if the log no longer has the entry.
    pub(crate) checksum: Option<u32>,
}

impl EntryMark {
    pub(crate) fn term(&self) -> u64 {
        term_of(self.id)
    }

    /// Whether two different entries have this ID, which cannot happen on one timeline.
    pub(crate) fn collides_with(&self, other: &Self) -> bool {
        self.id == other.id && self.checksum.zip(other.checksum).is_some_and(|(own, other)| own != other)
    }
}

fn term_of(id: LogId) -> u64 {
    id.committed_leader_id().term
}

/// The voters according to a member's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VoterSet {
    pub(crate) ids: BTreeSet<u64>,
    /// The index of the entry that lists them.
    pub(crate) index: u64,
}

impl VoterSet {
    /// Of two diverged timelines, the one with the earlier voters has gone back to before their change.
    pub(crate) fn precedes(&self, other: &Self) -> bool {
        self.ids != other.ids && self.index < other.index
    }
}

/// How far a member has come on its timeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogPosition {
    /// The name of its server.
    pub(crate) name: String,
    /// The newest entry that it knows to be committed.
    pub(crate) committed: Option<EntryMark>,
    pub(crate) last: Option<EntryMark>,
    pub(crate) voters: VoterSet,
    pub(crate) marks: Marks,
}

/// What this member's log has at the index of another member's entry.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnLog {
    pub(crate) entry: Option<EntryMark>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
}

/// The relation of this member's log to an entry that another one knows to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// The log has it, or has dropped that place after a checkpoint. Then only the marks can speak against it.
    Holds,
    /// The log can still get it. That is the usual state of a follower that lags.
    Lacks,
    /// The log can never get it.
    Diverges,
}

impl OwnLog {
    pub(crate) fn relation_to(&self, theirs: EntryMark) -> Relation {
        let index = theirs.id.index();
        // On one timeline, the terms of committed entries never fall.
        let is_out_of_order = |own: LogId| {
            own.index() <= index && term_of(own) > theirs.term() || own.index() >= index && term_of(own) < theirs.term()
        };
        if [self.committed, self.purged].into_iter().flatten().any(is_out_of_order) {
            return Relation::Diverges;
        }

        let reaches = |own: Option<LogId>| own.is_some_and(|own| own.index() >= index);
        match self.entry {
            Some(own) if own.collides_with(&theirs) => Relation::Diverges,
            Some(own) if own.id == theirs.id => Relation::Holds,
            Some(_) if reaches(self.committed) => Relation::Diverges,
            None if reaches(self.purged) => Relation::Holds,
            _ => Relation::Lacks,
        }
    }
}

/// What another member has and this one lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Difference {
    /// Both have committed entries that the other can never get.
    pub(crate) is_diverged: bool,
    /// The term of its committed entry, if this member lacks that.
    pub(crate) committed_term: Option<u64>,
    /// The term of its last entry, if this member lacks that.
    pub(crate) last_term: Option<u64>,
}

impl Difference {
    /// Whether the leader of a term must have had what is missing. Raft elects no member that lacks a committed entry of
    /// an earlier term, and the entries of its own term all come from the leader.
    pub(crate) fn was_known_to_leader_of(&self, term: u64) -> bool {
        self.committed_term.is_some_and(|lacked| lacked <= term) || self.last_term == Some(term)
    }
}

/// This member's part in its group.
#[derive(Clone, Debug)]
pub(crate) struct Role {
    pub(crate) voters: VoterSet,
    pub(crate) is_only_voter: bool,
    /// The term in which it leads.
    pub(crate) leads_in: Option<u64>,
}

/// Whether this member has gone back in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    None,
    /// It has if a quorum still follows it. A leader that was merely cut off finds no quorum.
    IfQuorumFollows,
    Certain,
}

/// A quorum that lacks a committed entry has forgotten it, because it shares a member with the quorum that committed it.
/// So the side that can elect a leader is the one that went back. Neither clocks nor the lengths of the logs decide.
pub(crate) fn proof(own: &Role, their_voters: &VoterSet, difference: &Difference) -> Proof {
    // With different voters, each side can have a quorum.
    if difference.is_diverged && own.voters.precedes(their_voters) {
        return Proof::Certain;
    }
    if difference.is_diverged && their_voters.precedes(&own.voters) {
        return Proof::None;
    }
    if own.is_only_voter && (difference.is_diverged || difference.committed_term.is_some()) {
        return Proof::Certain;
    }
    match own.leads_in {
        Some(_) if difference.is_diverged => Proof::IfQuorumFollows,
        Some(term) if difference.was_known_to_leader_of(term) => Proof::Certain,
        _ => Proof::None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(term: u64, index: u64, checksum: u32) -> EntryMark {
        EntryMark { id: LogId::new_term_index(term, index), checksum: Some(checksum) }
    }

    #[test]
    fn a_log_diverges_only_where_it_can_no_longer_change() {
        let own = |entry| OwnLog { entry, committed: Some(mark(3, 20, 0).id), purged: Some(mark(2, 10, 0).id) };
        for (case, entry, theirs, expected) in [
            ("the same entry", Some(mark(3, 15, 7)), mark(3, 15, 7), Relation::Holds),
            (
                "they have dropped it",
                Some(mark(3, 15, 7)),
                EntryMark { checksum: None, ..mark(3, 15, 0) },
                Relation::Holds,
            ),
            ("this log has dropped it", None, mark(1, 5, 7), Relation::Holds),
            ("they are ahead", None, mark(3, 30, 7), Relation::Lacks),
            ("an uncommitted entry is in its place", Some(mark(3, 25, 1)), mark(4, 25, 7), Relation::Lacks),
            ("a term was used twice", Some(mark(3, 25, 1)), mark(3, 25, 7), Relation::Diverges),
            ("a committed entry is in its place", Some(mark(3, 15, 7)), mark(2, 15, 7), Relation::Diverges),
            ("they went further in an earlier term", None, mark(2, 30, 7), Relation::Diverges),
            ("they were in a later term earlier", None, mark(3, 5, 7), Relation::Diverges),
        ] {
            assert_eq!(own(entry).relation_to(theirs), expected, "{case}");
        }
        assert_eq!(OwnLog::default().relation_to(mark(1, 1, 0)), Relation::Lacks);
    }

    #[test]
    fn the_side_with_a_quorum_has_gone_back() {
        let voters = |count: u64| VoterSet { ids: (1..=count).collect(), index: count };
        let role = |count, leads_in| Role { voters: voters(count), is_only_voter: count == 1, leads_in };
        let lacks = |term| Difference { committed_term: Some(term), last_term: Some(term), is_diverged: false };
        let lacks_tail = |term| Difference { last_term: Some(term), ..Difference::default() };
        let diverged = Difference { is_diverged: true, ..Difference::default() };

        for (case, own, theirs, difference, expected) in [
            ("a follower lags", role(3, None), 3, lacks(4), Proof::None),
            ("a leader was deposed", role(3, Some(3)), 3, lacks(4), Proof::None),
            ("a leader lacks a committed entry", role(3, Some(4)), 3, lacks(4), Proof::Certain),
            ("an earlier leader left entries", role(3, Some(4)), 3, lacks_tail(3), Proof::None),
            ("a leader has forgotten its own entries", role(3, Some(4)), 3, lacks_tail(4), Proof::Certain),
            ("the only voter lost an unsynced entry", role(1, None), 1, lacks_tail(4), Proof::None),
            ("the only voter, before its election", role(1, None), 1, lacks(9), Proof::Certain),
            ("a leader may be cut off", role(3, Some(9)), 3, diverged.clone(), Proof::IfQuorumFollows),
            ("a member without a quorum", role(3, None), 3, diverged.clone(), Proof::None),
            ("a disk from before the others joined", role(1, Some(2)), 3, diverged.clone(), Proof::Certain),
            ("the leader that meets that disk", role(3, Some(2)), 1, diverged, Proof::None),
        ] {
            assert_eq!(proof(&own, &voters(theirs), &difference), expected, "{case}");
        }
    }
}
