//! The size limit of the state: the configured one or, if that is less, what fits into the smallest member's memory.
//!
//! The leader enforces it before it proposes, so all members agree. Writes that help to get below the limit are still
//! accepted: deletions and smaller versions always, and small additions until a reserve is used up, because a deletion
//! often begins with a mark on the object. So are the writes that the cluster and its workloads need to go on: see
//! [`Urgency`]. Upstream's store refuses these too, and with them the way out.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use mvcc::{Operation, Record, Store, Transaction};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::memory::MemberMemory;

/// The reserve above the limit, and how far below it the state must be for the alarm to end, as a fraction of the
/// limit.
const RESERVE: u64 = 16;
/// How much larger than the old version a new one may be and still count as a small addition.
const SMALL_BYTES: usize = 4 << 10;
/// What each object takes off a member's capacity besides its size, for its copies in the caches of the loops. The value
/// comes from the memory of 1,500 small Deployments with their Services and Ingresses.
const OBJECT_BYTES: u64 = 3 << 10;
const WARNING_PERCENT: u64 = 80;
/// The most that the history may take, as a fraction of the limit. It counts against the limit, and must not use it up.
pub const HISTORY_SHARE: u64 = 8;

/// The members measure their memory again when the weight has changed by this fraction of the limit.
const MEASURE_EVERY: u64 = 128;

/// How much of the reserve a new or much larger object may use. Each kind leaves some to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    None,
    /// It keeps an existing workload running.
    Workload,
    /// The cluster itself needs it.
    Cluster,
}

/// Takes a key and a body.
pub type UrgencyOf = fn(&[u8], &[u8]) -> Urgency;

/// The limit, and whether it was reached.
#[derive(Debug)]
pub(crate) struct StoreQuota {
    /// The setting `store-quota`. With 0, neither it nor the memory limits the state.
    configured: u64,
    /// What fits into this member's memory; 0 if that is unknown.
    own_capacity: AtomicU64,
    memory: Option<MemberMemory>,
    /// The weight at the last request for a measurement.
    measured_at: AtomicU64,
    /// The last known capacity of each other member.
    others: Mutex<BTreeMap<u64, u64>>,
    /// The smallest capacity of all.
    capacity: AtomicU64,
    /// Asks for the present capacities of all members.
    pub(crate) needs_capacities: Notify,
    /// Whether the last write that this member admitted or refused found the state almost full, or full.
    pub(crate) is_crowded: watch::Sender<bool>,
    urgency_of: UrgencyOf,
    /// The alarm ends when the weight is not larger than this; 0 while there is no alarm.
    ends_at: AtomicU64,
    /// The weight at which the reserve begins. It is above the limit if that was lowered, or is new in this version.
    reserve_start: AtomicU64,
}

impl StoreQuota {
    pub(crate) fn new(configured: u64, memory: Option<MemberMemory>, urgency_of: UrgencyOf) -> Self {
        let quota = Self {
            configured,
            own_capacity: memory.map_or(0, MemberMemory::capacity).into(),
            memory,
            measured_at: AtomicU64::default(),
            others: Mutex::default(),
            capacity: AtomicU64::default(),
            needs_capacities: Notify::new(),
            is_crowded: watch::Sender::default(),
            urgency_of,
            ends_at: AtomicU64::default(),
            reserve_start: AtomicU64::default(),
        };
        quota.take_smallest(&BTreeMap::new());
        quota
    }

    /// Measures what this member reports to the others.
    pub(crate) fn own_capacity(&self, store: &Store) -> u64 {
        let Some(memory) = self.memory else { return 0 };
        let weight = store.used_bytes() + store.key_count() * OBJECT_BYTES;
        let capacity = memory.measured_capacity(self.own_capacity.load(Ordering::Relaxed), weight);
        self.own_capacity.store(capacity, Ordering::Relaxed);
        capacity
    }

    /// Takes the capacities of all other members. One that has not answered keeps its earlier capacity.
    ///
    /// The history follows the smallest one, or that of a large leader would fill the limit.
    pub(crate) fn note_others(&self, store: &Store, capacities: impl IntoIterator<Item = (u64, Option<u64>)>) {
        let mut others = self.others.lock();
        let known = |(id, capacity): (u64, Option<u64>)| Some((id, capacity.or(others.get(&id).copied())?));
        *others = capacities.into_iter().filter_map(known).collect();

        self.own_capacity(store);
        let smallest = self.take_smallest(&others);
        if self.configured > 0 {
            store.limit_history(usize::try_from(smallest / HISTORY_SHARE).unwrap_or(usize::MAX));
        }
    }

    /// Makes the smallest of these capacities and our own the limit, and returns it.
    fn take_smallest(&self, others: &BTreeMap<u64, u64>) -> u64 {
        let all = others.values().copied().chain([self.own_capacity.load(Ordering::Relaxed)]);
        let smallest = all.filter(|capacity| *capacity > 0).min().unwrap_or(u64::MAX);
        if self.capacity.swap(smallest, Ordering::Relaxed) != smallest {
            self.ends_at.store(0, Ordering::Relaxed);
            self.reserve_start.store(u64::MAX, Ordering::Relaxed);
        }
        smallest
    }

    /// How many bytes the state may have with its present number of objects; 0 for no limit.
    pub(crate) fn limit(&self, store: &Store) -> u64 {
        let by_memory = self.capacity.load(Ordering::Relaxed).saturating_sub(store.key_count() * OBJECT_BYTES);
        self.configured.min(by_memory.max(1))
    }

    pub(crate) fn is_limited_by_memory(&self, store: &Store) -> bool {
        self.limit(store) < self.configured
    }

    /// The limit of an empty state.
    fn weight_max(&self) -> u64 {
        self.configured.min(self.capacity.load(Ordering::Relaxed))
    }

    /// The size of the state plus what its objects take off the limit, so that alarm and reserve have a fixed scale.
    fn weight(&self, store: &Store) -> u64 {
        let unused_capacity = self.capacity.load(Ordering::Relaxed).saturating_sub(self.configured);
        store.used_bytes() + (store.key_count() * OBJECT_BYTES).saturating_sub(unused_capacity)
    }

    /// Checks whether an encoded transaction may be proposed; the error says why not.
    pub(crate) fn admit(&self, store: &Store, transaction: &Bytes) -> Result<(), String> {
        let (weight, weight_max) = (self.weight(store), self.weight_max());
        if weight_max == 0 {
            return Ok(());
        }
        self.note_weight(weight, weight_max);
        let start = weight.max(weight_max);
        let reserve_start = self.reserve_start.fetch_min(start, Ordering::Relaxed).min(start);
        if !self.is_on(weight) && weight + transaction.len() as u64 <= weight_max {
            return Ok(());
        }
        // A transaction that cannot be read changes nothing.
        let Ok(read) = Transaction::decode(transaction.clone()) else { return Ok(()) };
        // The history has a limit of its own. If it counted here, the writes of a failover would use up its reserve.
        let without_history = weight.saturating_sub(store.statistics().ring_bytes as u64);
        if self.may_go_on(store, &read, (reserve_start + weight_max / RESERVE).saturating_sub(without_history)) {
            return Ok(());
        }
        self.refused(store);
        let allowed = match self.ends_at.load(Ordering::Relaxed) {
            0 => weight_max.saturating_sub(transaction.len() as u64),
            ends_at => ends_at,
        };
        let (cause, remedy) = match self.is_limited_by_memory(store) {
            true => ("for the memory of the smallest server", "give the servers more memory"),
            false => ("--store-quota", "raise store-quota with `coracle settings set`"),
        };
        Err(format!(
            "etcdserver: mvcc: database space exceeded: the store holds {} bytes of at most {} ({cause}), and needs \
             {} more free bytes: delete what is not needed, which still works, or {remedy}",
            store.used_bytes(),
            self.limit(store),
            weight.saturating_sub(allowed)
        ))
    }

    fn note_weight(&self, weight: u64, weight_max: u64) {
        let is_crowded = weight > weight_max / 100 * WARNING_PERCENT;
        if *self.is_crowded.borrow() != is_crowded {
            self.is_crowded.send_replace(is_crowded);
        }
        if self.memory.is_some()
            && weight.abs_diff(self.measured_at.load(Ordering::Relaxed)) > weight_max / MEASURE_EVERY
        {
            self.measured_at.store(weight, Ordering::Relaxed);
            self.needs_capacities.notify_one();
        }
    }

    /// Only small additions get all of the reserve, so that nothing can stop deletions and the renewals of Leases.
    fn may_go_on(&self, store: &Store, transaction: &Transaction, room: u64) -> bool {
        let mut added = 0;
        let mut removed = 0;
        let mut least_urgent = None;
        for operation in &transaction.operations {
            let there = |key: &Bytes| store.get(key).map_or(0, |record| size(&record));
            match operation {
                Operation::Put { key, body, attributes, .. } => {
                    let before = there(key);
                    let after = key.len() + body.len() + attributes.len();
                    added += after;
                    removed += before;
                    if before == 0 || after > before + SMALL_BYTES {
                        let urgency = (self.urgency_of)(key, body);
                        least_urgent = Some(least_urgent.map_or(urgency, |least: Urgency| least.min(urgency)));
                    }
                }
                Operation::Delete { key } => removed += there(key),
            }
        }
        let reserve = self.weight_max() / RESERVE;
        let room = match least_urgent {
            None => room,
            Some(Urgency::Cluster) => room.saturating_sub(reserve / 4),
            Some(Urgency::Workload) => room.saturating_sub(reserve / 2),
            Some(Urgency::None) => 0,
        };
        added.saturating_sub(removed) as u64 <= room
    }

    /// Whether the limit was reached and the state is not yet well below it again.
    pub(crate) fn alarm(&self, store: &Store) -> bool {
        self.weight_max() > 0 && self.is_on(self.weight(store))
    }

    /// Whether the state is close to the limit, and still accepts all writes.
    pub(crate) fn is_almost_full(&self, store: &Store) -> bool {
        self.weight_max() > 0 && self.weight(store) > self.weight_max() / 100 * WARNING_PERCENT && !self.alarm(store)
    }

    fn is_on(&self, weight: u64) -> bool {
        let ends_at = self.ends_at.load(Ordering::Relaxed);
        if weight > self.weight_max() {
            self.raise(weight);
        } else if ends_at > 0 && weight <= ends_at {
            self.ends_at.store(0, Ordering::Relaxed);
            tracing::info!(used = weight, quota = self.weight_max(), "store has space again");
        }
        self.ends_at.load(Ordering::Relaxed) > 0
    }

    /// Records that this member or its leader refused a write.
    pub(crate) fn refused(&self, store: &Store) {
        self.raise(self.weight(store));
        self.needs_capacities.notify_one();
    }

    /// A single write may be refused for its own size; the alarm is only for a state that is too large. Its end stays
    /// where the first refusal has put it.
    fn raise(&self, weight: u64) {
        let weight_max = self.weight_max();
        if weight_max == 0 || weight < weight_max / 2 {
            return;
        }
        let ends_at = weight.min(weight_max) - weight_max / RESERVE;
        if self.ends_at.compare_exchange(0, ends_at.max(1), Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            tracing::error!(
                used = weight,
                quota = weight_max,
                "store is full (--store-quota, or the memory of a server); refusing writes that make it larger"
            );
        }
    }
}

/// Size of a record without its revision, as operations are counted.
fn size(record: &Record) -> usize {
    let (head, tail) = record.body_around_stamp();
    record.key().len() + record.attributes().len() + head.len() + tail.len()
}

#[cfg(test)]
mod tests;
