//! The identity of this member and of its cluster.

use std::io;
use std::path::PathBuf;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::directory::{self, FormatMarker};
use crate::types::LogId;
use crate::verdict::{Verdict, record_verdict};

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
    is_removed: watch::Sender<bool>,
    verdict: Mutex<Option<Verdict>>,
    /// Log position of the newest membership that includes this member.
    listed: Mutex<Option<LogId>>,
}

impl MemberIdentity {
    pub(crate) fn new(id: u64, cluster: Option<u64>, directory: Option<PathBuf>) -> Self {
        Self {
            id,
            cluster: Mutex::new(cluster),
            earlier: Mutex::default(),
            directory,
            is_removed: watch::Sender::new(false),
            verdict: Mutex::default(),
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
        if self.end_membership() {
            tracing::error!("this server was removed from the group; `coracle machine rejoin` lets it join again");
        }
    }

    /// Records that this member's data is outdated, and ends its membership.
    pub(crate) fn note_outdated(&self, verdict: Verdict) {
        self.record(verdict);
        self.end_membership();
    }

    /// Keeps the first verdict, also on the disk.
    pub(crate) fn record(&self, verdict: Verdict) {
        let mut known = self.verdict.lock();
        if known.is_some() {
            return;
        }
        tracing::error!("{verdict}");
        if let Some(Err(error)) = self.directory.as_ref().map(|path| record_verdict(path, &verdict)) {
            tracing::error!(%error, "cannot record that this server's data is outdated; the next start compares it again");
        }
        *known = Some(verdict);
    }

    pub(crate) fn verdict(&self) -> Option<Verdict> {
        self.verdict.lock().clone()
    }

    /// Ends this member's part in its group. Returns true if this is news.
    pub(crate) fn end_membership(&self) -> bool {
        self.is_removed.send_if_modified(|is_removed| !std::mem::replace(is_removed, true))
    }

    /// Whether this member's part in its group has ended, for any reason.
    pub(crate) fn is_removed(&self) -> bool {
        *self.is_removed.borrow()
    }

    /// Returns when this member has been removed.
    pub(crate) async fn removed(&self) {
        // Cannot fail: the sender is a field of this struct.
        let _ = self.is_removed.subscribe().wait_for(|is_removed| *is_removed).await;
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
