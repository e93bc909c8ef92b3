//! Caches for other forms of stored objects, which are made on demand.
//!
//! Each cache has a limit for the whole process, and drops its oldest forms first. Objects that are listed or watched
//! repeatedly are converted once, and memory use does not depend on the size of the store.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use mvcc::Record;
use parking_lot::Mutex;

/// Approximate overhead of an entry: an empty form is not free.
const ENTRY: usize = 96;

static ENCODINGS: FormCache<Bytes> = FormCache::new(32 << 20, Bytes::len);
/// Only watchers use it, and they read a change at about the same time. It holds two versions of the largest object.
static PLAINTEXTS: FormCache<Arc<Record>> = FormCache::new(4 << 20, |record| record.weight());
/// The encodings of encrypted objects are plain text too.
static SECRET_ENCODINGS: FormCache<Bytes> = FormCache::new(4 << 20, Bytes::len);

/// Empties the caches. Readers that start together share a form; afterwards most forms are never read again.
pub fn drop_cached_forms() {
    ENCODINGS.shrink_to(0);
    SECRET_ENCODINGS.shrink_to(0);
    PLAINTEXTS.shrink_to(0);
}

/// The other forms of one record.
#[derive(Default)]
pub(crate) struct RecordForms {
    encoding: FormSlot<Bytes>,
    /// Outlives the encoding; 0 until that was made.
    encoding_length: AtomicUsize,
    plaintext: FormSlot<Arc<Record>>,
}

impl RecordForms {
    /// `None` only if another crate has taken the record's extension.
    pub(crate) fn of(record: &Record) -> Option<&Self> {
        record.extension(Self::default)
    }

    pub(crate) fn encoding(&self, is_secret: bool, make: impl FnOnce() -> Option<Bytes>) -> Option<Bytes> {
        let make = || make().inspect(|made| self.encoding_length.store(made.len(), Ordering::Relaxed));
        self.encoding.get_or_make(if is_secret { &SECRET_ENCODINGS } else { &ENCODINGS }, make)
    }

    pub(crate) fn encoding_length(&self) -> Option<usize> {
        Some(self.encoding_length.load(Ordering::Relaxed)).filter(|length| *length > 0)
    }

    pub(crate) fn plaintext(&self, decrypt: impl FnOnce() -> Option<Arc<Record>>) -> Option<Arc<Record>> {
        self.plaintext.get_or_make(&PLAINTEXTS, decrypt)
    }
}

type Cell<T> = Mutex<Option<T>>;

/// Holds one form of one object. Allocates nothing until the first call.
struct FormSlot<T>(OnceLock<Arc<Cell<T>>>);

impl<T> Default for FormSlot<T> {
    fn default() -> Self {
        Self(OnceLock::new())
    }
}

impl<T: Clone> FormSlot<T> {
    /// The form, made by `make` if it is not cached. Concurrent readers wait for it. A failure is not cached.
    fn get_or_make(&self, kept: &FormCache<T>, make: impl FnOnce() -> Option<T>) -> Option<T> {
        let cell = self.0.get_or_init(Arc::default);
        let mut cached = cell.lock();
        if cached.is_some() {
            return cached.clone();
        }
        let form = cached.insert(make()?).clone();
        // Another slot may be emptied next, which must not happen while this one is locked.
        drop(cached);
        kept.add(cell, (kept.size_of)(&form) + ENTRY);
        Some(form)
    }
}

/// The filled slots, oldest first.
struct FormCache<T> {
    bound: usize,
    size_of: fn(&T) -> usize,
    queue: Mutex<EvictionQueue<T>>,
}

struct EvictionQueue<T> {
    entries: VecDeque<(Weak<Cell<T>>, usize)>,
    /// Bytes of all entries. Objects that no longer exist count until their entry is dropped.
    total: usize,
}

impl<T> FormCache<T> {
    const fn new(bound: usize, size_of: fn(&T) -> usize) -> Self {
        Self { bound, size_of, queue: Mutex::new(EvictionQueue { entries: VecDeque::new(), total: 0 }) }
    }

    fn add(&self, cell: &Arc<Cell<T>>, size: usize) {
        let mut queue = self.queue.lock();
        queue.entries.push_back((Arc::downgrade(cell), size));
        queue.total += size;
        drop(queue);

        self.shrink_to(self.bound);
    }

    fn shrink_to(&self, bound: usize) {
        let mut evicted = Vec::new();
        let mut queue = self.queue.lock();
        while queue.total > bound {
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

    fn made(slot: &FormSlot<Bytes>, kept: &FormCache<Bytes>, size: usize) -> bool {
        let mut made = false;
        let bytes = slot.get_or_make(kept, || {
            made = true;
            Some(Bytes::from(vec![7; size]))
        });
        assert_eq!(bytes.unwrap().len(), size);
        made
    }

    #[test]
    fn an_encoding_is_made_once_while_there_is_room() {
        let kept = FormCache::new(3 * (100 + ENTRY), Bytes::len);
        let slots: Vec<_> = (0..4).map(|_| FormSlot::default()).collect();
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
    fn a_failure_is_not_cached() {
        let kept = FormCache::new(1000, Bytes::len);
        let slot = FormSlot::default();
        assert_eq!(slot.get_or_make(&kept, || None), None);
        assert!(made(&slot, &kept, 100));
    }

    #[test]
    fn objects_that_are_gone_make_room() {
        let kept = FormCache::new(10 * (100 + ENTRY), Bytes::len);
        for _ in 0..1000 {
            assert!(made(&FormSlot::default(), &kept, 100));
        }
        let queue = kept.queue.lock();
        assert!(queue.entries.len() <= 10 && queue.total <= kept.bound);
    }

    #[test]
    fn what_is_larger_than_all_room_is_made_each_time() {
        let kept = FormCache::new(100, Bytes::len);
        let slot = FormSlot::default();
        assert!(made(&slot, &kept, 1000) && made(&slot, &kept, 1000));
        assert_eq!(kept.queue.lock().total, 0);
    }
}
