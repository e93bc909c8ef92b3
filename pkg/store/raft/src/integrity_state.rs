//! A member's knowledge about its own state, which [`crate::integrity`] keeps up to date.

use mvcc::StateDigest;
use parking_lot::Mutex;

/// Result of comparing the members' states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IntegrityReport {
    /// The revision that was last compared; 0 before the first comparison.
    pub revision: u64,
    /// Names of the members whose state differs from the majority's, or of all that differ if there is no majority.
    pub differing: Vec<String>,
    /// This member is among them.
    pub own: bool,
    /// There is no quorum, so nobody can tell which state is right.
    pub unclear: bool,
    /// The damage found in this member's memory, if any.
    pub damaged: Option<String>,
}

impl IntegrityReport {
    /// Whether this member's state may be given to others.
    pub fn is_trusted(&self) -> bool {
        !self.own && self.damaged.is_none()
    }

    /// A description of what is wrong with this member.
    pub fn problem(&self) -> Option<String> {
        const REJOIN: &str = "run `coracle machine rejoin` on it";
        if let Some(damaged) = &self.damaged {
            return Some(format!("memory corruption on this server: {damaged}; restart it on a healthy machine"));
        }
        match (self.own, self.unclear) {
            (false, _) => None,
            (true, false) => Some(format!(
                "the state of this server differs from the others' at revision {}; {REJOIN}",
                self.revision
            )),
            (true, true) => Some(format!(
                "the states of {} differ at revision {}, and which is right cannot be told; find the wrong one, remove it with \
                 `coracle server remove`, and {REJOIN}",
                self.differing.join(" and "),
                self.revision
            )),
        }
    }
}

/// Statistics of one member's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateReport {
    /// Index of the newest applied log entry.
    pub applied: u64,
    /// The newest revision.
    pub revision: u64,
    /// Number of keys.
    pub keys: u64,
    /// Bytes of the newest versions of all keys.
    pub bytes: u64,
    /// Bytes of the history.
    pub history_bytes: u64,
    /// Size of the log files in bytes.
    pub log_bytes: u64,
    /// Size of the checkpoint file in bytes.
    pub checkpoint_bytes: u64,
    /// Syncs of the log since startup.
    pub fsyncs: u64,
    /// Checkpoints since startup.
    pub checkpoints: u64,
    /// Failed checkpoints since startup.
    pub checkpoint_failures: u64,
    /// Size limit of the state in bytes; 0 for no limit.
    pub quota_bytes: u64,
    /// The memory of some member sets that limit.
    pub is_limited_by_memory: bool,
    /// How large a state fits into this member's memory; 0 if it has no limit.
    pub capacity_bytes: u64,
    /// The limit was reached.
    pub quota_alarm: bool,
    /// The digest of the state at the requested revision; none if the member does not know it.
    pub digest: Option<StateDigest>,
    /// The member's own description of what is wrong with it.
    pub problem: Option<String>,
    /// Why its disk refuses writes at present.
    pub disk_problem: Option<String>,
    /// Why its server does not serve clients, as the predicate of a sentence.
    pub unready: Option<String>,
    /// Its program's version.
    pub version: String,
    /// Problems of its server that do not affect clients, such as a failed backup.
    pub warnings: Vec<String>,
    /// It has applied all entries that the asker had, but is at an older revision.
    pub(crate) behind: bool,
}

/// Result of this member's checks, shared with code that must not serve a wrong state.
#[derive(Default)]
pub(crate) struct IntegrityState(Mutex<IntegrityReport>);

impl IntegrityState {
    pub(crate) fn known(&self) -> IntegrityReport {
        self.0.lock().clone()
    }

    pub(crate) fn is_trusted(&self) -> bool {
        self.0.lock().is_trusted()
    }

    /// Updates the result. Each problem is logged once.
    pub(crate) fn note(&self, change: impl FnOnce(&mut IntegrityReport)) {
        let mut known = self.0.lock();
        let before = (known.problem().is_some(), known.differing.clone());
        change(&mut known);
        match known.problem() {
            Some(problem) if !before.0 => tracing::error!(revision = known.revision, "{problem}"),
            Some(_) => {}
            None if before.0 => tracing::info!(revision = known.revision, "the state matches the others' again"),
            None if known.differing != before.1 && !known.differing.is_empty() => tracing::error!(
                revision = known.revision,
                differing = known.differing.join(", "),
                "other servers' states differ from the majority's"
            ),
            None => {}
        }
    }
}
