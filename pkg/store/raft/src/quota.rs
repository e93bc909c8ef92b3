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

/// The limit, and whether it was reached.
#[derive(Debug, Default)]
pub(crate) struct StoreQuota {
    /// None if configured as 0.
    configured: u64,
    /// The configured limit, or what fits into this member's memory.
    own: u64,
    /// The last known limit of each other member.
    others: Mutex<BTreeMap<u64, u64>>,
    /// The smallest of all.
    bytes: AtomicU64,
    pub(crate) refusals: Notify,
    exempt: Vec<Bytes>,
    /// The alarm ends when the state is not larger than this; 0 while there is no alarm.
    ends_at: AtomicU64,
}

impl StoreQuota {
    pub(crate) fn new(bytes: u64, exempt: Vec<Bytes>) -> Self {
        Self { configured: bytes, own: bytes, bytes: bytes.into(), exempt, ..Self::default() }
    }

    /// A configured limit of 0 turns this one off too.
    pub(crate) fn within(self, capacity: Option<u64>) -> Self {
        let own = capacity.map_or(self.own, |capacity| capacity.min(self.own));
        Self { own, bytes: own.into(), ..self }
    }

    /// What this member reports to the others.
    pub(crate) fn own_bytes(&self) -> u64 {
        self.own
    }

    pub(crate) fn is_limited_by_memory(&self) -> bool {
        self.bytes() < self.configured
    }

    /// Takes the limits of all other members. One that has not answered keeps its earlier limit.
    pub(crate) fn note_others(&self, limits: impl IntoIterator<Item = (u64, Option<u64>)>) {
        let mut others = self.others.lock();
        let known = |(id, limit): (u64, Option<u64>)| Some((id, limit.or(others.get(&id).copied())?));
        *others = limits.into_iter().filter_map(known).collect();

        let smallest = others.values().copied().filter(|limit| *limit > 0).fold(self.own, u64::min);
        if self.bytes.swap(smallest, Ordering::Relaxed) < smallest {
            self.ends_at.store(0, Ordering::Relaxed);
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Checks whether an encoded transaction may be proposed; the error says why not.
    pub(crate) fn admit(&self, store: &Store, transaction: &Bytes) -> Result<(), String> {
        let used = store.used_bytes();
        if self.bytes() == 0 || (!self.is_on(used) && used + transaction.len() as u64 <= self.bytes()) {
            return Ok(());
        }
        // A transaction that cannot be read changes nothing.
        let Ok(read) = Transaction::decode(transaction.clone()) else { return Ok(()) };
        let room = (self.bytes() + self.bytes() / RESERVE).saturating_sub(used);
        if self.may_go_on(store, &read, room) {
            return Ok(());
        }
        self.raise(used);
        self.refusals.notify_one();
        let (limit, remedy) = match self.is_limited_by_memory() {
            true => ("for the memory of the smallest server", "give the servers more memory"),
            false => ("--store-quota", "start the servers with a larger quota"),
        };
        Err(format!(
            "etcdserver: mvcc: database space exceeded: the store holds {used} bytes of at most {} ({limit}): delete what is \
             not needed, which still works, or {remedy}",
            self.bytes()
        ))
    }

    fn may_go_on(&self, store: &Store, transaction: &Transaction, room: u64) -> bool {
        let mut added = 0;
        let mut removed = 0;
        let mut from_reserve = true;
        for operation in &transaction.operations {
            let there = |key: &Bytes| store.get(key).map_or(0, |record| size(&record));
            match operation {
                Operation::Put { key, body, attributes, .. } => {
                    let before = there(key);
                    let after = key.len() + body.len() + attributes.len();
                    added += after;
                    removed += before;
                    let small = before > 0 && after <= before + SMALL_BYTES;
                    from_reserve &= small || self.exempt.iter().any(|prefix| key.starts_with(prefix));
                }
                Operation::Delete { key } => removed += there(key),
            }
        }
        added <= removed || (from_reserve && (added - removed) as u64 <= room)
    }

    /// Whether the limit was reached and the state is not yet well below it again.
    pub(crate) fn alarm(&self, store: &Store) -> bool {
        self.bytes() > 0 && self.is_on(store.used_bytes())
    }

    fn is_on(&self, used: u64) -> bool {
        let ends_at = self.ends_at.load(Ordering::Relaxed);
        if used > self.bytes() {
            self.raise(used);
        } else if ends_at > 0 && used <= ends_at {
            self.ends_at.store(0, Ordering::Relaxed);
            tracing::info!(used, quota = self.bytes(), "store has space again");
        }
        self.ends_at.load(Ordering::Relaxed) > 0
    }

    /// Records that this member's leader refused a write.
    pub(crate) fn refused(&self, store: &Store) {
        self.raise(store.used_bytes());
        self.refusals.notify_one();
    }

    /// A single write may be refused for its own size; the alarm is only for a state that is too large.
    fn raise(&self, used: u64) {
        if self.bytes() == 0 || used < self.bytes() / 2 {
            return;
        }
        let ends_at = used.min(self.bytes()) - self.bytes() / RESERVE;
        if self.ends_at.swap(ends_at.max(1), Ordering::Relaxed) == 0 {
            tracing::error!(
                used,
                quota = self.bytes(),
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
mod tests {
    use std::time::Instant;

    use mvcc::HistoryLimits;

    use super::*;

    fn put(key: &str, size: usize) -> Operation {
        let key = Bytes::copy_from_slice(key.as_bytes());
        Operation::Put { key, body: vec![b'x'; size].into(), stamp_at: 0, attributes: Bytes::new() }
    }

    fn delete(key: &str) -> Operation {
        Operation::Delete { key: Bytes::copy_from_slice(key.as_bytes()) }
    }

    fn one(operation: Operation) -> Transaction {
        Transaction { preconditions: Vec::new(), operations: vec![operation] }
    }

    /// A store without history that holds 100 objects of 10,000 bytes.
    fn full() -> std::sync::Arc<Store> {
        let store = Store::new(HistoryLimits { ring_bytes_max: 0, ..HistoryLimits::default() });
        for number in 0..100 {
            store.apply(&one(put(&format!("/k/{number}"), 10_000)), Instant::now());
        }
        store
    }

    #[test]
    fn what_makes_a_full_store_smaller_goes_on_and_what_makes_it_larger_does_not() {
        let store = full();
        let quota = StoreQuota::new(store.used_bytes() - 1, vec![Bytes::from_static(b"/leases/")]);
        for (what, operation, expected) in [
            ("a creation", put("/k/new", 10), false),
            ("a much larger version", put("/k/1", 15_000), false),
            ("a version with a mark on it", put("/k/1", 10_200), true),
            ("a version as large", put("/k/1", 10_000), true),
            ("a smaller version", put("/k/1", 10), true),
            ("a deletion", delete("/k/1"), true),
            ("a Lease", put("/leases/a", 500), true),
            ("a Lease larger than the reserve", put("/leases/a", 200_000), false),
        ] {
            let admitted = quota.admit(&store, &one(operation).encode());
            assert_eq!(admitted.is_ok(), expected, "{what}: {admitted:?}");
            let text = admitted.err().unwrap_or_default();
            assert!(expected || (text.contains("database space exceeded") && text.contains("--store-quota")), "{text}");
        }
        let both = Transaction { operations: vec![put("/k/new", 9000), delete("/k/1")], ..Transaction::default() };
        assert_eq!(quota.admit(&store, &both.encode()), Ok(()), "smaller in total");
        assert!(quota.alarm(&store));
    }

    #[test]
    fn the_reserve_ends() {
        let store = full();
        let used = store.used_bytes();
        let quota = StoreQuota::new((used + 2000) * RESERVE / (RESERVE + 1), Vec::new());
        assert_eq!(quota.admit(&store, &one(put("/k/1", 10_500)).encode()), Ok(()));
        assert!(quota.admit(&store, &one(put("/k/1", 14_000)).encode()).is_err());
        assert_eq!(quota.admit(&store, &one(put("/k/1", 9000)).encode()), Ok(()));
    }

    #[test]
    fn the_alarm_ends_by_itself_when_there_is_space_to_spare() {
        let store = full();
        let quota = StoreQuota::new(store.used_bytes() + 100, Vec::new());
        assert!(!quota.alarm(&store));
        let creation = one(put("/k/new", 1000)).encode();
        assert!(quota.admit(&store, &creation).is_err());
        store.apply(&one(delete("/k/1")), Instant::now());
        store.apply(&one(delete("/k/2")), Instant::now());
        assert!(quota.alarm(&store), "not after the first deleted object");
        assert!(quota.admit(&store, &creation).is_err());
        for number in 3..12 {
            store.apply(&one(delete(&format!("/k/{number}"))), Instant::now());
        }
        assert_eq!(quota.admit(&store, &creation), Ok(()));
        assert!(!quota.alarm(&store));
    }

    #[test]
    fn without_a_limit_nothing_is_refused() {
        let store = full();
        let quota = StoreQuota::new(0, Vec::new());
        assert_eq!(quota.admit(&store, &one(put("/k/new", 1_000_000)).encode()), Ok(()));
        assert!(!quota.alarm(&store));
    }

    #[test]
    fn the_smallest_member_decides_until_it_has_grown_or_left() {
        let store = full();
        let (used, creation) = (store.used_bytes(), one(put("/k/new", 1000)).encode());
        let quota = StoreQuota::new(used * 4, Vec::new()).within(Some(used * 2));
        assert_eq!((quota.admit(&store, &creation), quota.own_bytes()), (Ok(()), used * 2));

        for (others, is_admitted) in [
            (&[(2, Some(used)), (3, Some(0))][..], false),
            (&[(2, None), (3, Some(0))], false),
            (&[(2, Some(used * 3))], true),
            (&[(2, Some(used))], false),
            (&[], true),
        ] {
            quota.note_others(others.iter().copied());
            let admitted = quota.admit(&store, &creation);
            assert_eq!(admitted.is_ok(), is_admitted, "{others:?}");
            assert!(admitted.err().is_none_or(|why| why.contains("memory of the smallest server")));
        }
    }
}
