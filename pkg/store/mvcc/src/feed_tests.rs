use std::sync::atomic::AtomicBool;
use std::time::Instant;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::groups::prefixes;
use crate::store::HistoryLimits;
use crate::{Operation, Transaction};

const ROUNDS: u32 = 40_000;

/// Groups whose prefixes have the same length come and go independently.
#[test]
fn a_watcher_is_told_of_changes_after_another_of_a_prefix_as_long_has_left() {
    let store = Store::new(HistoryLimits::default());
    let put = Operation::Put {
        key: Bytes::from_static(b"/a/b/c"),
        body: Bytes::new(),
        stamp_at: 0,
        attributes: Bytes::new(),
    };
    let put = Transaction { preconditions: Vec::new(), operations: vec![put] };
    let prefixes = ["/", "/a/", "/a/b/", "/a/b/c", "/b/", "/a/c/", "/a/b/d"];
    let watch = |prefix: &&str| store.watch(prefix.as_bytes(), store.revision().get()).unwrap();
    let mut watchers: Vec<_> = prefixes.iter().map(watch).collect();
    for concerned in [4, 3, 2, 1, 0] {
        watchers.truncate(concerned);
        store.apply(&put, Instant::now());
        for watcher in &mut watchers {
            let mut seen = VecDeque::new();
            assert!(watcher.poll(&mut Context::from_waker(Waker::noop()), 8, &mut seen).is_ready());
            assert_eq!(seen.len(), 1);
        }
    }
}

/// A watcher that joins while the last other one leaves is in the group that changes are published to.
#[test]
fn a_watcher_that_joins_while_the_last_one_leaves_sees_everything() {
    let store = Store::new(HistoryLimits::default());
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let come_and_go = || {
            while !done.load(Ordering::Relaxed) {
                drop(store.watch(b"/a/", store.revision().get()).unwrap());
            }
        };
        (0..3).for_each(|_| drop(scope.spawn(come_and_go)));
        for round in 0..ROUNDS {
            let mut watcher = store.watch(b"/a/", store.revision().get()).unwrap();
            let key = Bytes::from_static(b"/a/b");
            let put = Operation::Put { key, body: Bytes::new(), stamp_at: 0, attributes: Bytes::new() };
            let put = Transaction { preconditions: Vec::new(), operations: vec![put] };
            store.apply(&put, Instant::now());
            let mut seen = VecDeque::new();
            let polled = watcher.poll(&mut Context::from_waker(Waker::noop()), 8, &mut seen);
            let missed = polled.is_pending();
            done.store(missed || round == ROUNDS - 1, Ordering::Relaxed);
            assert!(!missed, "round {round}");
        }
    });
}

#[test]
fn a_watcher_that_fell_behind_or_is_over_does_not_say_how_far_it_is() {
    let store = Store::new(HistoryLimits { ring_bytes_max: 1000, ..HistoryLimits::default() });
    let put = |key: &'static [u8]| {
        let put =
            Operation::Put { key: Bytes::from_static(key), body: Bytes::new(), stamp_at: 0, attributes: Bytes::new() };
        store.apply(&Transaction { preconditions: Vec::new(), operations: vec![put] }, Instant::now());
    };
    let poll = |watcher: &mut Watcher| watcher.poll(&mut Context::from_waker(Waker::noop()), 8, &mut VecDeque::new());
    let watch = || store.watch(b"/a/", store.revision().get()).unwrap();
    let mut behind = watch();
    assert!(poll(&mut behind).is_pending());
    // The watcher has seen everything so far. The next changes leave the ring before it looks again.
    put(b"/a/b");
    (0..100).for_each(|_| put(b"/c/d"));
    assert_eq!(behind.progress(), None);
    assert_eq!(poll(&mut behind), Poll::Ready(Err(WatchEnd::Lagged)));
    let over = watch();
    assert_eq!(over.progress(), Some(store.revision()));
    store.feed().end_all(WatchEnd::Closed);
    put(b"/a/b");
    assert_eq!(over.progress(), None);
}

#[test]
fn a_key_concerns_its_parents_and_itself() {
    let all: Vec<_> = prefixes(b"/a/b/c").collect();
    assert_eq!(all, [&b"/"[..], b"/a/", b"/a/b/", b"/a/b/c"]);
    for prefix in all {
        assert!(concerns(prefix, b"/a/b/c"));
    }
    assert!(!concerns(b"/a/b", b"/a/b/c"));
    assert!(!concerns(b"/a/b/c", b"/a/b/cd"));
}

/// The values of the attribute in the next test. `None` deletes the record.
const VALUES: [Option<&[u8]>; 5] = [Some(b"a"), Some(b"b"), Some(b"c"), Some(b""), None];

proptest! {
    /// A choice skips all changes of records that do not have the value, and no other.
    #[test]
    fn a_choice_leaves_out_no_change_that_matters(changes in vec((0..8u8, 0..VALUES.len()), 1..100)) {
        let store = Store::new(HistoryLimits::default());
        let from = store.revision().get();
        let mut all = store.watch(b"/pods/", from).unwrap();
        let mut chosen = [&b"a"[..], b"b", b""].map(|value| {
            let choice = WatchFilter { name: "node", value: Bytes::from_static(value), find: |attributes, _| attributes };
            (value, store.watch_chosen(b"/pods/", from, Some(choice)).unwrap())
        });
        for (key, value) in changes {
            let key = Bytes::from(format!("/pods/{key}"));
            let operation = match VALUES[value] {
                None => Operation::Delete { key },
                Some(value) => {
                    Operation::Put { key, body: Bytes::new(), stamp_at: 0, attributes: Bytes::from_static(value) }
                }
            };
            store.apply(&Transaction { preconditions: Vec::new(), operations: vec![operation] }, Instant::now());
        }
        let everything = read(&mut all);
        for (value, watcher) in &mut chosen {
            let has_value = |event: &&Arc<Event>| {
                let records = [Some(&event.record), event.previous.as_ref()];
                records.into_iter().flatten().any(|record| record.attributes() == *value)
            };
            let expected: Vec<_> = everything.iter().filter(has_value).map(|event| event.revision()).collect();
            let seen: Vec<_> = read(watcher).iter().map(|event| event.revision()).collect();
            prop_assert_eq!(seen, expected);
        }
    }
}

/// Returns everything that a watcher has to tell.
fn read(watcher: &mut Watcher) -> VecDeque<Arc<Event>> {
    let mut seen = VecDeque::new();
    while watcher.poll(&mut Context::from_waker(Waker::noop()), 64, &mut seen).is_ready() {}
    seen
}
