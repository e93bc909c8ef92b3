//! A cache for second encodings of objects, which are made on demand.
//!
//! All slots together hold at most [`ENCODINGS_MAX`] bytes; the oldest encodings are dropped first. Objects that are
//! listed or watched repeatedly are encoded once, and memory use does not depend on the size of the store.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

/// Limit for cached encodings in the whole process, in bytes.
const ENCODINGS_MAX: usize = 32 * 1024 * 1024;
/// Approximate overhead of an entry: an empty encoding is not free.
const ENTRY: usize = 96;

type Cell = Mutex<Option<Bytes>>;

/// Holds the encoding of one object. Costs a pointer until the first call.
#[derive(Default)]
pub(crate) struct EncodingSlot(OnceLock<Arc<Cell>>);

impl EncodingSlot {
    /// The encoding, made by `make` if it is not cached. Concurrent readers wait for it.
    pub fn get_or_make(&self, make: impl FnOnce() -> Bytes) -> Bytes {
        static KEPT: LazyLock<EncodingCache> = LazyLock::new(|| EncodingCache::new(ENCODINGS_MAX));
        self.get_or_make_in(&KEPT, make)
    }

    fn get_or_make_in(&self, kept: &EncodingCache, make: impl FnOnce() -> Bytes) -> Bytes {
        let cell = self.0.get_or_init(Arc::default);
        let mut encoding = cell.lock();
        if let Some(bytes) = &*encoding {
            return bytes.clone();
        }
        let bytes = make();
        *encoding = Some(bytes.clone());
        // Another slot may be emptied next, which must not happen while this one is locked.
        drop(encoding);
        kept.add(cell, bytes.len() + ENTRY);
        bytes
    }
}

/// The filled slots, oldest first.
struct EncodingCache {
    bound: usize,
    queue: Mutex<EvictionQueue>,
}

#[derive(Default)]
struct EvictionQueue {
    entries: VecDeque<(Weak<Cell>, usize)>,
    /// Bytes of all entries. Objects that no longer exist count until their entry is dropped.
    total: usize,
}

impl EncodingCache {
    fn new(bound: usize) -> Self {
        Self { bound, queue: Mutex::default() }
    }

    fn add(&self, cell: &Arc<Cell>, size: usize) {
        let mut evicted = Vec::new();
        let mut queue = self.queue.lock();
        queue.entries.push_back((Arc::downgrade(cell), size));
        queue.total += size;
        while queue.total > self.bound {
            let Some((cell, size)) = queue.entries.pop_front() else { break };
            queue.total -= size;
            evicted.push(cell);
        }
        drop(queue);
        for cell in evicted.iter().filter_map(Weak::upgrade) {
            *cell.lock() = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made(slot: &EncodingSlot, kept: &EncodingCache, size: usize) -> bool {
        let mut made = false;
        let bytes = slot.get_or_make_in(kept, || {
            made = true;
            Bytes::from(vec![7; size])
        });
        assert_eq!(bytes.len(), size);
        made
    }

    #[test]
    fn an_encoding_is_made_once_while_there_is_room() {
        let kept = EncodingCache::new(3 * (100 + ENTRY));
        let slots: Vec<EncodingSlot> = (0..4).map(|_| EncodingSlot::default()).collect();
        for slot in &slots[..3] {
            assert!(made(slot, &kept, 100));
        }
        assert!(!made(&slots[0], &kept, 100), "all three fit");
        assert!(made(&slots[3], &kept, 100));
        assert!(made(&slots[0], &kept, 100), "the oldest was dropped");
        assert!(!made(&slots[3], &kept, 100));
        assert!(kept.queue.lock().total <= kept.bound);
    }

    #[test]
    fn objects_that_are_gone_make_room() {
        let kept = EncodingCache::new(10 * (100 + ENTRY));
        for _ in 0..1000 {
            assert!(made(&EncodingSlot::default(), &kept, 100));
        }
        let queue = kept.queue.lock();
        assert!(queue.entries.len() <= 10 && queue.total <= kept.bound);
    }

    #[test]
    fn what_is_larger_than_all_room_is_made_each_time() {
        let kept = EncodingCache::new(100);
        let slot = EncodingSlot::default();
        assert!(made(&slot, &kept, 1000) && made(&slot, &kept, 1000));
        assert_eq!(kept.queue.lock().total, 0);
    }
}
