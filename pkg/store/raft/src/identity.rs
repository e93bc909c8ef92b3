//! The identity of this member and of its cluster.

use std::io;
use std::path::PathBuf;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::directory::{self, FormatMarker};
use crate::types::LogId;

/// The member's and the cluster's numbers. The member chooses its own at its first start; the first member chooses the
/// cluster's, and every joiner adopts it.
#[derive(Debug)]
pub(crate) struct MemberIdentity {
    id: u64,
    cluster: Mutex<Option<u64>>,
    /// The cluster's previous numbers, from before it was restored or reset.
    earlier: Mutex<Vec<u64>>,
    /// Where the cluster's number is stored.
    directory: Option<PathBuf>,
    standing: watch::Sender<MembershipStatus>,
    /// Log position of the newest membership that includes this member.
    listed: Mutex<Option<LogId>>,
}

/// This member's standing, according to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MembershipStatus {
    Member,
    Removed,
    /// Its cluster no longer exists: another one was started from its state.
    Replaced,
}

impl MemberIdentity {
    pub(crate) fn new(id: u64, cluster: Option<u64>, directory: Option<PathBuf>) -> Self {
        let standing = watch::Sender::new(MembershipStatus::Member);
        Self {
            id,
            cluster: Mutex::new(cluster),
            earlier: Mutex::default(),
            directory,
            standing,
            listed: Mutex::default(),
        }
    }

    /// Sets the clusters that this one has replaced, so that their servers are recognized.
    pub(crate) fn after(self, earlier: Vec<u64>) -> Self {
        Self { earlier: Mutex::new(earlier), ..self }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// None until a joiner has been contacted by its group.
    pub(crate) fn cluster(&self) -> Option<u64> {
        *self.cluster.lock()
    }

    /// Adopts and stores the cluster's number if there is none yet. Returns the current one.
    pub(crate) fn adopt(&self, cluster: u64) -> io::Result<u64> {
        let mut known = self.cluster.lock();
        if let Some(known) = *known {
            return Ok(known);
        }
        if let Some(path) = &self.directory {
            let marker = FormatMarker { node_id: self.id, cluster_id: Some(cluster), earlier: Vec::new() };
            directory::write_marker(path, &marker).map_err(io::Error::other)?;
        }
        *known = Some(cluster);
        Ok(cluster)
    }

    pub(crate) fn earlier(&self) -> Vec<u64> {
        self.earlier.lock().clone()
    }

    /// Stores the previous numbers that a joiner has learned from its group.
    pub(crate) fn learn_earlier(&self, earlier: &[u64]) -> Result<(), directory::OpenError> {
        let cluster_id = self.cluster();
        let mut known = self.earlier.lock();
        if *known == earlier || cluster_id.is_none() {
            return Ok(());
        }
        if let Some(path) = &self.directory {
            directory::write_marker(path, &FormatMarker { node_id: self.id, cluster_id, earlier: earlier.to_vec() })?;
        }
        *known = earlier.to_vec();
        Ok(())
    }

    /// Whether this cluster has replaced the given one.
    pub(crate) fn replaces(&self, cluster: u64) -> bool {
        self.earlier.lock().contains(&cluster)
    }

    /// Records the log position of a membership that includes this member. If a later one does not include it, it was
    /// removed.
    pub(crate) fn note_listed(&self, place: Option<LogId>) {
        let mut listed = self.listed.lock();
        *listed = place.max(*listed);
    }

    pub(crate) fn listed(&self) -> Option<LogId> {
        *self.listed.lock()
    }

    /// Handles the news that the others committed a membership without this member at this log position. If they have
    /// added it again since, the news is outdated.
    pub(crate) fn note_unlisted(&self, place: LogId) {
        if self.listed() < Some(place) {
            self.note_removed();
        }
    }

    /// Records that this member was removed, because the others said so or because it has seen the change committed.
    pub(crate) fn note_removed(&self) {
        if self.note(MembershipStatus::Removed) {
            tracing::error!("this server was removed from the group; `coracle machine rejoin` lets it join again");
        }
    }

    /// Records that the cluster was reset or restored without this member, as another server has said.
    pub(crate) fn note_replaced(&self) {
        if self.note(MembershipStatus::Replaced) {
            tracing::error!("the cluster was reset or restored without this server, whose data is older");
        }
    }

    /// Records that another machine is this member.
    pub(crate) fn note_copied(&self) {
        self.note(MembershipStatus::Removed);
    }

    /// Returns true if this is news.
    fn note(&self, standing: MembershipStatus) -> bool {
        self.standing.send_if_modified(|known| {
            let new = *known == MembershipStatus::Member;
            if new {
                *known = standing;
            }
            new
        })
    }

    /// Whether this member was removed, for either reason.
    pub(crate) fn is_removed(&self) -> bool {
        *self.standing.borrow() != MembershipStatus::Member
    }

    pub(crate) fn is_replaced(&self) -> bool {
        *self.standing.borrow() == MembershipStatus::Replaced
    }

    /// Returns when this member has been removed.
    pub(crate) async fn removed(&self) {
        // Cannot fail: the sender is a field of this struct.
        let _ = self.standing.subscribe().wait_for(|standing| *standing != MembershipStatus::Member).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_believes_that_it_was_removed_unless_it_was_let_in_since() {
        let place = LogId::new_term_index;
        for (listed, unlisted, removed) in [
            (None, place(1, 5), true),
            (Some(place(1, 4)), place(1, 5), true),
            (Some(place(1, 9)), place(2, 5), true),
            (Some(place(1, 6)), place(1, 5), false),
            (Some(place(2, 1)), place(1, 5), false),
        ] {
            let identity = MemberIdentity::new(1, Some(1), None);
            identity.note_listed(listed);
            // An older membership, which a truncated log shows again, changes nothing.
            identity.note_listed(listed.map(|_| place(1, 1)));
            identity.note_unlisted(unlisted);
            assert_eq!(identity.is_removed(), removed, "listed at {listed:?}, not at {unlisted}");
        }
    }
}
