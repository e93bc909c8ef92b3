//! The size limit of the state: the configured one or, if that is less, what fits into the smallest member's memory.
//!
//! The leader enforces it before it proposes, so all members agree. Writes that help to get below the limit are still
//! accepted: deletions and smaller versions always, and small additions until a reserve is used up, because a deletion
//! often begins with a mark on the object. So are all writes under the exempt prefixes, which the cluster itself needs
//! to work. Upstream's store refuses these too, and with them the way out.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use mvcc::{Operation, Record, Store, Transaction};
use parking_lot::Mutex;
use tokio::sync::Notify;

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

/// The limit, and whether it was reached.
#[derive(Debug, Default)]
pub(crate) struct StoreQuota {
    /// The setting `store-quota`. With 0, neither it nor the memory limits the state.
    configured: u64,
    /// What fits into this member's memory; 0 if that is unknown.
    own_capacity: u64,
    /// The last known capacity of each other member.
    others: Mutex<BTreeMap<u64, u64>>,
    /// The smallest capacity of all.
    capacity: AtomicU64,
    pub(crate) refusals: Notify,
    exempt: Vec<Bytes>,
    /// The alarm ends when the weight is not larger than this; 0 while there is no alarm.
    ends_at: AtomicU64,
    /// The weight at which the reserve begins. It is above the limit if that was lowered, or is new in this version.
    reserve_start: AtomicU64,
}

impl StoreQuota {
    pub(crate) fn new(configured: u64, capacity: Option<u64>, exempt: Vec<Bytes>) -> Self {
        let own_capacity = capacity.unwrap_or(0);
        let quota = Self { configured, own_capacity, exempt, ..Self::default() };
        quota.take_smallest(&BTreeMap::new());
        quota
    }

    /// What this member reports to the others.
    pub(crate) fn own_capacity(&self) -> u64 {
        self.own_capacity
    }

    /// Takes the capacities of all other members. One that has not answered keeps its earlier capacity.
    ///
    /// The history follows the smallest one, or that of a large leader would fill the limit.
    pub(crate) fn note_others(&self, store: &Store, capacities: impl IntoIterator<Item = (u64, Option<u64>)>) {
        let mut others = self.others.lock();
        let known = |(id, capacity): (u64, Option<u64>)| Some((id, capacity.or(others.get(&id).copied())?));
        *others = capacities.into_iter().filter_map(known).collect();

        let smallest = self.take_smallest(&others);
        if self.configured > 0 {
            store.limit_history(usize::try_from(smallest / HISTORY_SHARE).unwrap_or(usize::MAX));
        }
    }

    /// Makes the smallest of these capacities and our own the limit, and returns it.
    fn take_smallest(&self, others: &BTreeMap<u64, u64>) -> u64 {
        let all = others.values().chain([&self.own_capacity]).copied();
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
        let start = weight.max(weight_max);
        let reserve_start = self.reserve_start.fetch_min(start, Ordering::Relaxed).min(start);
        if !self.is_on(weight) && weight + transaction.len() as u64 <= weight_max {
            return Ok(());
        }
        // A transaction that cannot be read changes nothing.
        let Ok(read) = Transaction::decode(transaction.clone()) else { return Ok(()) };
        if self.may_go_on(store, &read, (reserve_start + weight_max / RESERVE).saturating_sub(weight)) {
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

    /// New objects get only half of the reserve, so that they cannot stop deletions and the renewals of Leases.
    fn may_go_on(&self, store: &Store, transaction: &Transaction, mut room: u64) -> bool {
        let mut added = 0;
        let mut removed = 0;
        let mut from_reserve = true;
        let mut are_all_small = true;
        for operation in &transaction.operations {
            let there = |key: &Bytes| store.get(key).map_or(0, |record| size(&record));
            match operation {
                Operation::Put { key, body, attributes, .. } => {
                    let before = there(key);
                    let after = key.len() + body.len() + attributes.len();
                    added += after;
                    removed += before;
                    let small = before > 0 && after <= before + SMALL_BYTES;
                    are_all_small &= small;
                    from_reserve &= small || self.exempt.iter().any(|prefix| key.starts_with(prefix));
                }
                Operation::Delete { key } => removed += there(key),
            }
        }
        if !are_all_small {
            room = room.saturating_sub(self.weight_max() / RESERVE / 2);
        }
        added <= removed || (from_reserve && (added - removed) as u64 <= room)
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
        self.refusals.notify_one();
    }

    /// A single write may be refused for its own size; the alarm is only for a state that is too large.
    fn raise(&self, weight: u64) {
        let weight_max = self.weight_max();
        if weight_max == 0 || weight < weight_max / 2 {
            return;
        }
        let ends_at = weight.min(weight_max) - weight_max / RESERVE;
        if self.ends_at.swap(ends_at.max(1), Ordering::Relaxed) == 0 {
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
