//! Packed history must read like history that was never packed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::ring::{BLOCK_SPAN, PACKED_AFTER, PACKED_EARLY_AFTER, UNPACKED_WEIGHT_PER_WATCHER};
use crate::{HistoryLimits, Operation, Transaction, TransactionOutcome, WatchEnd, Watcher};

const SECOND: Duration = Duration::from_secs(1);

/// Deletes the key if there is no body.
fn write(store: &Store, key: &str, body: Option<String>, now: Instant) {
    let key = Bytes::copy_from_slice(key.as_bytes());
    let operation = match body {
        Some(body) => Operation::Put { key, body: body.into(), stamp_at: 0, attributes: Bytes::from_static(b"a") },
        None => Operation::Delete { key },
    };
    store.apply(&Transaction { preconditions: Vec::new(), operations: vec![operation] }, now);
}

fn shrink(store: &Store, now: Instant) {
    while store.shrink_history(now) {}
}

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The encoding of everything that a watcher has to tell.
fn read(watcher: &mut Watcher, max: usize) -> Result<Bytes, WatchEnd> {
    let mut seen = VecDeque::new();
    let woken = Arc::new(WakeFlag::default());
    loop {
        let before = seen.len();
        match watcher.poll(&mut Context::from_waker(&Waker::from(woken.clone())), max, &mut seen)? {
            Poll::Ready(()) => assert!((1..=max).contains(&(seen.len() - before))),
            Poll::Pending if woken.0.swap(false, Ordering::Relaxed) => {}
            Poll::Pending => return Ok(TransactionOutcome::Committed(seen.into()).encode()),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn packing_changes_nothing_for_readers(
        changes in vec((0..2_u8, 0..8_u8, proptest::option::weighted(0.8, 0..300_usize)), 120..200),
        max in 1..20_usize,
    ) {
        let stores = [(); 2].map(|()| Store::new(HistoryLimits::default()));
        let [packed, plain] = &stores;
        let first = plain.revision().get();
        let mut slow = stores.each_ref().map(|store| store.watch(b"/0/", first).unwrap());
        let mut now = Instant::now();
        for (group, key, size) in changes {
            now += 5 * SECOND / 2;
            for store in &stores {
                write(store, &format!("/{group}/{key}"), size.map(|size| "x".repeat(size)), now);
            }
            shrink(packed, now);
        }
        prop_assert!(packed.statistics().ring_bytes < plain.statistics().ring_bytes);
        prop_assert_eq!(packed.statistics().ring_events, plain.statistics().ring_events);
        prop_assert_eq!(slow[0].progress(), slow[1].progress());
        prop_assert_eq!(read(&mut slow[0], max), read(&mut slow[1], max));
        for revision in (first..=plain.revision().get()).step_by(7) {
            let digest = plain.snapshot_at(revision).unwrap().digest();
            prop_assert_eq!(packed.snapshot_at(revision).unwrap().digest(), digest);
            prop_assert_eq!(packed.digest_at(revision), Ok(digest));
            // The first joins the queue of the slow watcher, and the others catch up without one.
            for prefix in ["/0/", "/1/", "/1/3"] {
                let seen = stores.each_ref().map(|store| read(&mut store.watch(prefix.as_bytes(), revision).unwrap(), max));
                prop_assert!(seen[0].is_ok());
                prop_assert_eq!(&seen[0], &seen[1]);
            }
        }
    }
}

/// Enough watchers to keep this weight unpacked.
fn crowd_for(store: &Arc<Store>, weight: usize) -> Vec<Watcher> {
    let watch = |_| store.watch(b"/other/", store.revision().get()).unwrap();
    (0..weight.div_ceil(UNPACKED_WEIGHT_PER_WATCHER)).map(watch).collect()
}

#[test]
fn young_history_is_packed_down_to_the_budget_of_the_watchers() {
    let store = Store::new(HistoryLimits::default());
    let now = Instant::now();
    (0..1000).for_each(|version| write(&store, "/a/b", Some(format!("{version:01000}")), now));
    let whole = store.statistics().ring_bytes;
    let _crowd = crowd_for(&store, whole / 2);
    shrink(&store, now + PACKED_EARLY_AFTER + SECOND);
    let left = store.statistics().ring_bytes;
    assert!((whole * 4 / 10..whole * 7 / 10).contains(&left), "{left} of {whole}");
}

#[test]
fn history_is_packed_when_it_is_old_and_expires_without_writes() {
    let limits = HistoryLimits::default();
    let store = Store::new(limits.clone());
    let first = store.revision();
    let mut slow = store.watch(b"/a/", first.get()).unwrap();
    let now = Instant::now();
    (0..1000).for_each(|version| write(&store, "/a/b", Some(format!("{version:01000}")), now));
    let whole = store.statistics().ring_bytes;

    shrink(&store, now + PACKED_EARLY_AFTER);
    assert_eq!(store.statistics().ring_bytes, whole);
    let _crowd = crowd_for(&store, whole);
    shrink(&store, now + PACKED_AFTER);
    assert_eq!(store.statistics().ring_bytes, whole);
    shrink(&store, now + limits.ring_age_max);
    assert!(store.statistics().ring_bytes < whole / 5, "{:?} of {whole}", store.statistics());
    assert_eq!(store.used_bytes(), store.statistics().bytes + store.statistics().ring_bytes as u64);
    assert_eq!(store.compacted(), first);

    shrink(&store, now + limits.ring_age_max + SECOND);
    assert_eq!(store.statistics().ring_events, 1);
    assert_eq!(read(&mut slow, 8), Err(WatchEnd::Lagged));
}

#[test]
fn packed_events_count_in_full_against_the_limit() {
    let limits = HistoryLimits { ring_bytes_max: 100_000, ..HistoryLimits::default() };
    let store = Store::new(limits);
    let mut now = Instant::now();
    for version in 0..200 {
        now += 5 * SECOND;
        write(&store, "/a/b", Some(format!("{version:01000}")), now);
        shrink(&store, now);
    }
    let kept = store.statistics().ring_events;
    assert!((35..50).contains(&kept), "{kept}");
}

/// Kubernetes' conformance test gives a continue token ten minutes to expire.
#[test]
fn a_revision_expires_in_time_although_later_pages_pin_it() {
    let limits = HistoryLimits::default();
    let store = Store::new(limits.clone());
    let now = Instant::now();
    write(&store, "/a/b", Some("first".to_owned()), now);
    let listed = store.revision().get();
    (0..2).for_each(|version| write(&store, "/a/b", Some(version.to_string()), now + SECOND));

    // Another server has served the first page. A list that began here in between is pinned for longer.
    store.pin(&store.snapshot(), now + 60 * SECOND);
    store.pin(&store.snapshot_at(listed).unwrap(), now + 120 * SECOND);
    shrink(&store, now + limits.ring_age_max);
    assert!(store.snapshot_at(listed).is_ok());
    shrink(&store, now + limits.ring_age_max + 2 * SECOND);
    assert!(matches!(store.snapshot_at(listed), Err(OutOfRange::Compacted { .. })));
    assert_eq!(store.statistics().pins, 1);
}

#[test]
fn rare_changes_do_not_outlive_their_age_in_a_block() {
    let limits = HistoryLimits::default();
    let store = Store::new(limits.clone());
    let first = store.revision();
    let now = Instant::now();
    write(&store, "/a/b", Some("first".to_owned()), now);
    let later = now + BLOCK_SPAN + SECOND;
    (0..1000).for_each(|version| write(&store, "/a/b", Some(format!("{version:01000}")), later));
    shrink(&store, later + PACKED_AFTER + SECOND);
    shrink(&store, now + limits.ring_age_max + SECOND);
    assert_eq!(store.compacted().get(), first.get() + 1);
}
