//! Replays a follower's life without a network: what openraft asks of the log and the state machine, step by step, with
//! the power lost at each single disk operation. Afterwards everything acknowledged must be there, and the disk must
//! hold a single moment of the cluster's history.
//!
//! `SEED=1-n` tries n ways of tearing unsynced bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Instant;

use futures::stream;
use mvcc::{Operation, Store, Transaction};
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::{EntryPayload, RaftLogReader};

use super::sim_disk::{Random, SimDisk};
use super::{create, small_config};
use crate::OpenError;
use crate::disk::{Disk, InjectedBug};
use crate::log::LogStore;
use crate::machine::StateMachine;
use crate::start::load;
use crate::types::{Command, Entry, LogId, MarkedState, Membership, PeerNode, SnapshotMeta, StoredMembership, Vote};

/// The state at one applied index: the revision, the keys with their bytes, and the members.
#[derive(Clone, Debug, PartialEq)]
struct Moment {
    revision: u64,
    contents: Vec<(Vec<u8>, Vec<u8>)>,
    voters: BTreeSet<u64>,
}

/// What the cluster agreed on, from index 0.
struct History {
    entries: Vec<Entry>,
    moments: Vec<Moment>,
    states: Vec<(SnapshotMeta, mvcc::Snapshot)>,
}

/// Number of entries that the cluster agreed on.
const LENGTH: u64 = 52;
/// From this entry on, the cluster is in its second term.
const SECOND_TERM: u64 = 12;
/// From this entry on, there is one more member.
const GROWN: u64 = 30;

fn log_id(index: u64) -> LogId {
    LogId::new_term_index(if index < SECOND_TERM { 1 } else { 2 }, index)
}

fn members(count: u64) -> Membership {
    Membership::from((1..=count).map(|id| (id, PeerNode::default())).collect::<BTreeMap<_, _>>())
}

fn payload(index: u64) -> EntryPayload<Command, Membership> {
    let key = |number: u64| format!("/k/{number:03}");
    match index {
        0 => EntryPayload::Membership(members(3)),
        GROWN => EntryPayload::Membership(members(4)),
        1 | SECOND_TERM => EntryPayload::Blank,
        _ if index % 5 == 4 => {
            let operations = vec![Operation::Delete { key: key(index - 2).into() }];
            EntryPayload::Normal(Command(Transaction { operations, ..Transaction::default() }.encode()))
        }
        _ => EntryPayload::Normal(Command(create(&key(index), 100 + (index as usize * 331) % 900).encode())),
    }
}

impl History {
    fn new() -> Self {
        let store = Store::new(mvcc::HistoryLimits::default());
        let mut history = Self { entries: Vec::new(), moments: Vec::new(), states: Vec::new() };
        let mut membership = StoredMembership::default();
        for index in 0..LENGTH {
            let entry = Entry { log_id: log_id(index), payload: payload(index) };
            match &entry.payload {
                EntryPayload::Normal(command) => {
                    store.apply(&Transaction::decode(command.0.clone()).unwrap(), Instant::now());
                }
                EntryPayload::Membership(members) => {
                    membership = StoredMembership::new(Some(entry.log_id), members.clone());
                }
                EntryPayload::Blank => {}
            }
            history.entries.push(entry);
            history.moments.push(moment(&store, &membership));
            let meta = SnapshotMeta { last_log_id: Some(log_id(index)), last_membership: membership.clone() };
            history.states.push((meta, store.snapshot()));
        }
        history
    }

    fn slice(&self, range: std::ops::Range<u64>) -> Vec<Entry> {
        self.entries[range.start as usize..range.end as usize].to_vec()
    }
}

fn moment(store: &Store, membership: &StoredMembership) -> Moment {
    let records = store.snapshot();
    let contents = records.range(b"", None).map(|record| (record.key().to_vec(), record.body().to_vec())).collect();
    Moment { revision: store.revision().get(), contents, voters: membership.voter_ids().collect() }
}

/// One step of openraft.
#[derive(Clone, Copy, Debug)]
enum Step {
    Vote(u64),
    /// Appends entries of the history.
    Append(u64, u64),
    /// Appends entries of an old leader that nobody else accepted.
    AppendStray(u64, u64),
    /// Truncates the log back to this entry.
    Truncate(u64),
    /// Applies up to this entry.
    Apply(u64),
    Checkpoint,
    /// Purges the log up to this entry.
    Purge(u64),
    /// Installs the leader's state at this entry.
    Install(u64),
}

use Step::{Append, AppendStray, Apply, Checkpoint, Install, Purge, Truncate, Vote as Voted};

/// Includes several log segments, a change of leader, and a state that jumps ahead.
const LIFE: &[Step] = &[
    Voted(1),
    Append(0, 4),
    Apply(2),
    Append(4, 9),
    Apply(8),
    Checkpoint,
    AppendStray(9, 14),
    Voted(2),
    Truncate(8),
    Append(9, 16),
    Apply(15),
    Checkpoint,
    Purge(11),
    Append(16, 24),
    Apply(21),
    Checkpoint,
    Purge(20),
    Install(40),
    Purge(40),
    Append(41, 46),
    Apply(44),
    Voted(3),
    Checkpoint,
    Purge(43),
    Append(46, 51),
    Apply(50),
];

/// What the follower's peers may rely on.
#[derive(Clone, Default)]
struct Known {
    vote: u64,
    vote_asked: u64,
    /// Terms of the entries that it acknowledged.
    entries: BTreeMap<u64, u64>,
    /// Entries whose append or truncation was requested but not acknowledged.
    unsure: BTreeSet<(u64, u64)>,
    /// The state that it acknowledged as installed.
    installed: Option<u64>,
    /// The newest index whose effects clients may have seen.
    committed: Option<u64>,
}

fn vote(term: u64) -> Vote {
    Vote::new_committed(term, 2)
}

struct Member {
    log: LogStore,
    machine: StateMachine,
}

impl Member {
    fn open(disk: &Arc<SimDisk>) -> Result<Self, OpenError> {
        let disk: Arc<dyn Disk> = disk.clone();
        let (log, machine) = load(&small_config(), &disk, Store::new(mvcc::HistoryLimits::default()))?;
        Ok(Self { log, machine })
    }

    async fn take(&mut self, step: Step, history: &History, known: &mut Known) -> io::Result<()> {
        match step {
            Voted(term) => {
                known.vote_asked = term;
                self.log.save_vote(&vote(term)).await?;
                known.vote = term;
            }
            Append(from, to) => self.append(history.slice(from..to), known).await?,
            AppendStray(from, to) => {
                let stray = |index| Entry {
                    log_id: LogId::new_term_index(1, index),
                    payload: EntryPayload::Normal(Command(create(&format!("/stray/{index}"), 600).encode())),
                };
                self.append((from..to).map(stray).collect(), known).await?;
            }
            Truncate(keep) => {
                let gone = known.entries.split_off(&(keep + 1));
                known.unsure.extend(gone);
                self.log.truncate_after(Some(log_id(keep))).await?;
                known.unsure.retain(|(index, _)| *index <= keep);
            }
            Apply(index) => {
                // openraft may immediately tell others about a commit that it learned from its leader.
                known.committed = known.committed.max(Some(index));
                let from = self.machine.applied().map_or(0, |applied| applied.index() + 1);
                let entries: Vec<_> = self.log.try_get_log_entries(from..=index).await?;
                assert_eq!(entries, history.slice(from..index + 1), "the log returns what was appended");
                self.machine.apply(stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))).await?;
            }
            Checkpoint => {
                let machine = self.machine.clone();
                let written = tokio::task::spawn_blocking(move || machine.write_checkpoint()).await;
                written.expect("no panic").map_err(io::Error::other)?;
            }
            Purge(index) => self.log.purge(log_id(index)).await?,
            Install(index) => {
                let (meta, state) = &history.states[index as usize];
                self.machine
                    .install_snapshot(meta, MarkedState { state: state.clone(), marks: Default::default() })
                    .await?;
                known.installed = Some(index);
                known.committed = known.committed.max(Some(index));
            }
        }
        Ok(())
    }

    async fn append(&mut self, entries: Vec<Entry>, known: &mut Known) -> io::Result<()> {
        let ids: Vec<_> =
            entries.iter().map(|entry| (entry.index(), entry.log_id().committed_leader_id().term)).collect();
        known.unsure.extend(ids.iter().copied());
        self.log.blocking_append(entries).await.map_err(io::Error::other)?;
        for id in ids {
            known.unsure.remove(&id);
            known.entries.insert(id.0, id.1);
        }
        Ok(())
    }

    async fn close(self) {
        let closing = tokio::task::spawn_blocking(move || {
            self.machine.close();
            self.log.close();
        });
        closing.await.expect("no panic");
    }

    /// Returns an error if something is wrong.
    async fn check(&mut self, history: &History, known: &Known) -> Result<(), String> {
        let vote = self.log.read_vote().await.map_err(|error| error.to_string())?.map_or(0, |vote| vote.leader_id.term);
        if vote < known.vote || vote > known.vote_asked {
            return Err(format!("it voted in term {} and now says {vote}", known.vote));
        }
        let (applied, membership) = self.machine.applied_state().await.map_err(|error| error.to_string())?;
        let next = applied.map_or(0, |applied| applied.index() + 1);
        if let Some(last) = next.checked_sub(1) {
            let found = moment(self.machine.store(), &membership);
            if found != history.moments[last as usize] {
                return Err(format!("the state is not that of entry {last}, which is said to be applied"));
            }
        }
        if let Some(installed) = known.installed.filter(|installed| next <= *installed) {
            return Err(format!("the state of entry {installed} was taken over, now entry {next} is to be applied"));
        }
        let entries = self.log.try_get_log_entries(..).await.map_err(|error| error.to_string())?;
        let found: BTreeMap<_, _> =
            entries.iter().map(|entry| (entry.index(), entry.log_id().committed_leader_id().term)).collect();
        for (index, term) in known.entries.iter().filter(|(index, _)| **index >= next) {
            // A truncation of it may have been requested.
            if found.get(index) != Some(term) && !known.unsure.contains(&(*index, *term)) {
                return Err(format!(
                    "entry {index} of term {term} was acknowledged, now there is {:?}",
                    found.get(index)
                ));
            }
        }
        for (index, term) in found.iter().filter(|(index, _)| **index >= next) {
            let given = known.entries.get(index) == Some(term) || known.unsure.contains(&(*index, *term));
            if !given {
                return Err(format!("nobody gave it entry {index} of term {term}"));
            }
        }
        self.check_commits(history, known, next, &entries)
    }

    /// Checks that the state and the log after it contain everything that clients may have seen.
    fn check_commits(&self, history: &History, known: &Known, next: u64, entries: &[Entry]) -> Result<(), String> {
        for index in next..known.committed.map_or(0, |index| index + 1) {
            let entry = entries.iter().find(|entry| entry.index() == index);
            if entry != Some(&history.entries[index as usize]) {
                return Err(format!("entry {index} was applied and is neither in the state nor in the log"));
            }
        }
        Ok(())
    }
}

/// Runs the steps until the power is lost.
async fn live(disk: &Arc<SimDisk>, life: &[Step], history: &History, known: &mut Known) -> Result<(), String> {
    let opening = {
        let disk = disk.clone();
        tokio::task::spawn_blocking(move || Member::open(&disk))
    };
    let mut member = match opening.await.expect("no panic") {
        Ok(member) => member,
        Err(_) if disk.is_crashed() => return Ok(()),
        Err(error) => return Err(format!("it does not open: {error}")),
    };
    let checked = member.check(history, known).await;
    for step in life.iter().take_while(|_| checked.is_ok()) {
        tokio::select! {
            taken = member.take(*step, history, known) => if let Err(error) = taken {
                assert!(disk.is_crashed(), "{step:?}: {error}");
                break;
            },
            () = disk.crashed() => break,
        }
    }
    member.close().await;
    checked
}

/// Cuts the power at each operation of the life, and again somewhere in the next one. Returns all findings; with a
/// planted bug, stops at the expected one.
async fn crash_everywhere(planted: Option<(InjectedBug, &str)>, seed: u64) -> Vec<String> {
    let bug = planted.map(|(bug, _)| bug);
    let history = History::new();
    let mut random = Random(seed);
    let disk = SimDisk::planted(bug);
    live(&disk, LIFE, &history, &mut Known::default()).await.unwrap();
    let mut found = Vec::new();
    let operations = disk.operations();
    for point in 1..=operations {
        let mut known = Known::default();
        let mut disk = SimDisk::planted(bug);
        disk.crash_at(point);
        let mut result = live(&disk, LIFE, &history, &mut known).await;
        for life in 0..3 {
            disk = disk.after_crash(&mut random);
            if life < 2 {
                disk.crash_at(1 + random.below(12));
            }
            let again = [Voted(known.vote_asked + 1), Checkpoint];
            let next = live(&disk, &again, &history, &mut known).await;
            result = result.and(next);
        }
        if let Err(error) = result {
            let expected = planted.is_some_and(|(_, expected)| error.contains(expected));
            found.push(format!("seed {seed:#x}, power lost at operation {point}: {error}"));
            if expected {
                break;
            }
        }
    }
    eprintln!("lost power at each of {operations} operations, seed {seed:#x}, with {bug:?}");
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_keeps_what_it_promised_wherever_power_is_lost() {
    super::show_logs();
    for seed in testkit::seeds(1..=2) {
        assert_eq!(crash_everywhere(None, seed.wrapping_mul(0x51ed_270b)).await, Vec::<String>::new());
    }
}

/// Checks that a planted bug is found and described correctly.
async fn is_found(bug: InjectedBug, expected: &str) {
    let found = crash_everywhere(Some((bug, expected)), 7).await;
    assert!(found.iter().any(|what| what.contains(expected)), "{found:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_applied_index_that_is_saved_apart_from_the_state_is_found() {
    // The seal of the state already reveals it at startup.
    is_found(InjectedBug::AppliedApart, "do not match those written with the applied index").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_that_is_taken_over_without_its_members_is_found() {
    is_found(InjectedBug::MembersLeftOut, "the state is not that of entry 40").await;
}
