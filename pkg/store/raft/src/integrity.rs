//! Checks that all members have the same state, and that this member's memory still holds what was written.
//!
//! Every few minutes, and on request, each member asks all others for the digest of the state at its own current
//! revision. Digests are updated with every change, so this costs one message per member. A member whose digest differs
//! from the majority's reports it, does not lead if another member can, and gives its state to nobody. Each member
//! judges only itself. If two members differ and there is no majority, nobody can tell which is right: both continue,
//! report it, and give their state to nobody. Once an hour each record is compared with its own digest, a few at a
//! time.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use mvcc::{Snapshot, StateDigest};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::core::MemberCore;
use crate::integrity_state::{IntegrityReport, StateReport};
use crate::membership_reconciler::hand_over;
use crate::peer::{Member, PeerLink, proto};

/// How long another member may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a member waits for an entry that the asker has already applied.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// A busy disk needs less for a sync. One that needs more hangs.
const SYNC_LIMIT: Duration = Duration::from_secs(20);
/// Records checked between two yields.
const RECORDS_A_STEP: usize = 512;
/// The records are checked after this many comparisons.
const COMPARISONS_A_LOOK: u32 = 12;

/// Compares states and checks records for as long as it is polled.
pub(crate) async fn keep_watch(core: Arc<MemberCore>, every: Duration) {
    let mut comparisons = 0;
    loop {
        sleep(every).await;
        comparisons += 1;
        if comparisons % COMPARISONS_A_LOOK == 0 {
            core.look_at_records().await;
        }
        core.states().await;
    }
}

impl MemberCore {
    /// All members with the statistics of their states, which are compared.
    pub(crate) async fn states(self: &Arc<Self>) -> Vec<(Member, Option<StateReport>)> {
        let members = self.members().await;
        let (index, revision, digest) = self.machine.moment();
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let asked = members.into_iter().map(|member| async move {
            let report = match member.id == self.identity.id() {
                true => Some(StateReport { digest: Some(digest), ..self.report() }),
                false => match self.links.as_ref().and_then(|links| links.find(member.id)) {
                    Some(link) => ask(&link, index, revision, deadline).await,
                    None => None,
                },
            };
            (member, report)
        });
        let states = futures::future::join_all(asked).await;
        let others = states.iter().filter(|(member, _)| member.id != self.identity.id());
        let capacities = others.map(|(member, report)| (member.id, report.as_ref().map(|it| it.capacity_bytes)));
        self.quota.note_others(&self.store, capacities);
        let found = compare(self.identity.id(), &states);
        self.integrity_state.note(|known| {
            let damaged = known.damaged.take();
            *known = IntegrityReport { revision, damaged, ..found };
        });
        self.transfer_leadership_if_wrong().await;
        states
    }

    /// The statistics of this member's state, as requested by another member.
    pub(crate) async fn report_at(&self, index: u64, revision: u64) -> StateReport {
        let caught_up = timeout(CATCH_UP_TIMEOUT, self.machine.wait_applied(index)).await.is_ok();
        let digest = self.store.digest_at(revision);
        let behind = caught_up && matches!(digest, Err(mvcc::OutOfRange::Future { .. }));
        StateReport { digest: digest.ok().filter(|_| caught_up), behind, ..self.report() }
    }

    pub(crate) fn report(&self) -> StateReport {
        let store = self.store.statistics();
        let (checkpoints, checkpoint_failures) = self.machine.checkpoints();
        StateReport {
            applied: self.machine.applied().map_or(0, |log_id| log_id.index()),
            revision: self.store.revision().get(),
            keys: store.keys as u64,
            bytes: store.bytes,
            history_bytes: store.ring_bytes as u64,
            log_bytes: self.log.size(),
            checkpoint_bytes: self.machine.checkpoint_size(),
            fsyncs: self.log.counters().fsyncs.load(Ordering::Relaxed),
            checkpoints,
            checkpoint_failures,
            quota_bytes: self.quota.limit(&self.store),
            capacity_bytes: self.quota.own_capacity(&self.store),
            is_limited_by_memory: self.quota.is_limited_by_memory(&self.store),
            quota_alarm: self.quota.alarm(&self.store),
            digest: None,
            problem: self.integrity_state.known().problem(),
            disk_problem: self.log.problem().or_else(|| self.machine.problem()).or_else(|| self.hanging_sync()),
            unready: self.unready.lock().clone(),
            version: self.version.clone(),
            warnings: self.unannounced_move().into_iter().chain(self.warnings.lock().clone()).collect(),
            behind: false,
        }
    }

    fn hanging_sync(&self) -> Option<String> {
        (self.log.stuck() >= Some(SYNC_LIMIT)).then(|| "a sync does not finish".to_owned())
    }

    /// Whether another member answers and reports no problem with its disk.
    pub(crate) async fn has_healthy_disk(&self, id: u64) -> bool {
        let Some(link) = self.links.as_ref().and_then(|links| links.find(id)) else { return false };
        let report = ask(&link, 0, 0, Instant::now() + self.timeouts.election()).await;
        report.is_some_and(|report| report.disk_problem.is_none())
    }

    /// Whether this member should not lead, because another has a better state.
    pub(crate) fn has_wrong_state(&self) -> bool {
        let known = self.integrity_state.known();
        !known.is_trusted() && !known.unclear && !self.alone.load(Ordering::Acquire)
    }

    /// Transfers leadership, if possible, because this member's state is wrong.
    async fn transfer_leadership_if_wrong(&self) {
        if self.has_wrong_state() && self.leads() {
            tracing::warn!("transferring leadership to a server with the right state");
            hand_over(self).await;
        }
    }

    /// Compares every record with its own digest.
    pub(crate) async fn look_at_records(&self) {
        let damaged = look(self.store.snapshot()).await;
        self.integrity_state.note(|known| known.damaged = damaged);
    }
}

/// Describes the first record that differs from what was written.
async fn look(state: Snapshot) -> Option<String> {
    let mut after = None::<Bytes>;
    let mut digest = StateDigest::default();
    loop {
        let mut last = None;
        for record in state.range(b"", after.as_deref()).take(RECORDS_A_STEP) {
            if !record.is_intact() {
                return Some(format!("{} does not match its checksum", String::from_utf8_lossy(record.key())));
            }
            digest += record.digest();
            last = Some(record.key_bytes());
        }
        if last.is_none() {
            return (digest != state.digest()).then(|| "its records do not add up to its digest".to_owned());
        }
        after = last;
        // Gives other tasks a turn.
        tokio::task::yield_now().await;
    }
}

pub(crate) async fn ask(link: &Arc<PeerLink>, index: u64, revision: u64, deadline: Instant) -> Option<StateReport> {
    let asking = async {
        let mut client = link.client().await.ok()?;
        let reply = client.state(link.request(proto::StateRequest { index, revision })).await;
        reply.map_err(|status| link.failed(&status)).ok()
    };
    let reply = timeout_at(deadline, asking).await.ok()??.into_inner();
    Some(crate::peer::wire::read_state(reply))
}

/// Finds the members that differ, among those that reported a digest.
fn compare(own: u64, states: &[(Member, Option<StateReport>)]) -> IntegrityReport {
    // A member with another revision after the same entries has a different state.
    let votes: Vec<_> = states
        .iter()
        .filter_map(|(member, report)| {
            let report = report.as_ref()?;
            match (report.digest, report.behind) {
                (Some(digest), _) => Some((member, Some(digest))),
                (None, true) => Some((member, None)),
                (None, false) => None,
            }
        })
        .collect();
    let mut counts: HashMap<StateDigest, usize> = HashMap::new();
    for digest in votes.iter().filter_map(|(_, digest)| *digest) {
        *counts.entry(digest).or_default() += 1;
    }
    let right = counts.into_iter().find(|(_, count)| count * 2 > votes.len()).map(|(digest, _)| digest);
    let wrong: Vec<_> =
        votes.iter().filter(|(_, digest)| right.is_none() || *digest != right).map(|(member, _)| *member).collect();
    IntegrityReport {
        revision: 0,
        own: wrong.iter().any(|member| member.id == own),
        unclear: right.is_none() && !votes.is_empty(),
        differing: wrong.iter().map(|member| member.name.clone()).collect(),
        damaged: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> Member {
        let name = format!("n{id}");
        Member {
            id,
            name,
            address: String::new(),
            voter: true,
            non_voting: false,
            leader: id == 1,
            silent: None,
            silent_max: Member::SILENT_MAX,
            matched: None,
        }
    }

    /// Digests by number; 0 stands for a different revision, none for a member that does not answer.
    fn compared(own: u64, digests: &[Option<u64>]) -> (Vec<String>, bool, bool) {
        let report = |number: u64| StateReport {
            digest: (number > 0).then(|| StateDigest::of([number, 0, 0], b"")),
            behind: number == 0,
            ..StateReport::default()
        };
        let states: Vec<_> = digests.iter().zip(1..).map(|(digest, id)| (member(id), digest.map(report))).collect();
        let found = compare(own, &states);
        (found.differing, found.own, found.unclear)
    }

    #[tokio::test]
    async fn every_record_is_looked_at_and_none_twice() {
        for count in [0, 1, RECORDS_A_STEP, RECORDS_A_STEP + 1, 3 * RECORDS_A_STEP] {
            let store = mvcc::Store::new(mvcc::HistoryLimits::default());
            for number in 0..count {
                let create = crate::tests::create(&format!("/k/{number:05}"), 10);
                store.apply(&create, std::time::Instant::now());
            }
            // The look compares the sum of the records' digests with that of the state.
            assert_eq!(look(store.snapshot()).await, None, "{count}");
        }
    }

    #[test]
    fn who_is_not_of_the_quorum_differs() {
        let names = |ids: &[u64]| ids.iter().map(|id| format!("n{id}")).collect::<Vec<_>>();
        let same = (names(&[]), false, false);
        for (own, digests, expected) in [
            (1, &[Some(7)][..], same.clone()),
            (1, &[Some(7), Some(7)], same.clone()),
            (1, &[Some(7), None, None], same.clone()),
            (1, &[Some(7), Some(7), Some(8)], (names(&[3]), false, false)),
            (3, &[Some(7), Some(7), Some(8)], (names(&[3]), true, false)),
            (1, &[Some(8), Some(7), Some(7)], (names(&[1]), true, false)),
            (1, &[Some(7), Some(7), Some(0)], (names(&[3]), false, false)),
            (1, &[Some(7), Some(8)], (names(&[1, 2]), true, true)),
            (1, &[Some(7), Some(0)], (names(&[1, 2]), true, true)),
            (1, &[Some(7), Some(8), None], (names(&[1, 2]), true, true)),
            (3, &[None, Some(7), Some(7)], same),
            (1, &[Some(7), Some(7), Some(8), Some(9), Some(7)], (names(&[3, 4]), false, false)),
        ] {
            assert_eq!(compared(own, digests), expected, "member {own} of {digests:?}");
        }
    }
}
