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

fn urgency_of(key: &[u8], _: &[u8]) -> Urgency {
    match key.get(..3) {
        Some(b"/le") => Urgency::Cluster,
        Some(b"/po") => Urgency::Workload,
        _ => Urgency::None,
    }
}

/// For capacities of a few megabytes, which are an eighth of the memory.
fn with_capacity(capacity: u64) -> Option<MemberMemory> {
    Some(MemberMemory { bytes: capacity * 8, swap_bytes: 0, used_bytes: || None })
}

/// Applies the operation if it is admitted.
fn write(quota: &StoreQuota, store: &Store, operation: Operation) -> bool {
    let transaction = one(operation);
    let is_admitted = quota.admit(store, &transaction.encode()).is_ok();
    if is_admitted {
        store.apply(&transaction, Instant::now());
    }
    is_admitted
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
    let quota = StoreQuota::new(store.used_bytes() - 1, None, urgency_of);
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
    let quota = StoreQuota::new(used, None, urgency_of);
    let grown = (0..100).take_while(|number| write(&quota, &store, put(&format!("/k/{number}"), 14_000))).count();
    // The last change is still in the history, which does not count.
    assert!((10..=(used / RESERVE + 14_000) / 4000).contains(&(grown as u64)), "{grown}");
    assert!(write(&quota, &store, put("/k/99", 9000)));
}

#[test]
fn a_store_far_above_its_limit_accepts_leases_and_the_marks_of_deletions() {
    let store = full();
    let quota = StoreQuota::new(store.used_bytes() / 2, None, urgency_of);

    let leases = (0..1000).take_while(|number| write(&quota, &store, put(&format!("/leases/{number}"), 500))).count();
    assert!((10..100).contains(&leases), "{leases}");
    assert!(write(&quota, &store, put("/leases/0", 520)), "a new holder");
    assert!(write(&quota, &store, put("/k/1", 10_200)), "a mark");
    assert!(!write(&quota, &store, put("/k/new", 10)));
}

#[test]
fn small_objects_fill_the_memory_with_their_number() {
    let store = Store::new(HistoryLimits { ring_bytes_max: 0, ..HistoryLimits::default() });
    let quota = StoreQuota::new(1 << 30, with_capacity(100 * OBJECT_BYTES), urgency_of);
    let mut first_warning = None;
    let accepted = (0..1000).take_while(|number| {
        first_warning = first_warning.or(quota.is_almost_full(&store).then_some(*number));
        write(&quota, &store, put(&format!("/k/{number}"), 10))
    });

    let accepted = accepted.count();
    assert!((85..100).contains(&accepted), "{accepted}");
    assert!(first_warning.is_some_and(|count| (68..=80).contains(&count)), "{first_warning:?}");
    assert!(quota.alarm(&store) && quota.is_limited_by_memory(&store) && !quota.is_almost_full(&store));
}

#[test]
fn the_alarm_ends_by_itself_when_there_is_space_to_spare() {
    let store = full();
    let quota = StoreQuota::new(store.used_bytes() + 100, None, urgency_of);
    assert!(!quota.alarm(&store));
    let creation = one(put("/k/new", 1000)).encode();
    assert!(quota.admit(&store, &creation).is_err());
    store.apply(&one(delete("/k/1")), Instant::now());
    store.apply(&one(delete("/k/2")), Instant::now());
    assert!(quota.alarm(&store), "not after the first deleted object");
    let refusal = quota.admit(&store, &creation).unwrap_err();
    let missing = store.used_bytes() - quota.ends_at.load(Ordering::Relaxed);
    assert!(missing > 40_000 && refusal.contains(&format!("needs {missing} more free bytes")), "{refusal}");
    for number in 3..12 {
        store.apply(&one(delete(&format!("/k/{number}"))), Instant::now());
    }
    assert_eq!(quota.admit(&store, &creation), Ok(()));
    assert!(!quota.alarm(&store));
}

#[test]
fn without_a_limit_nothing_is_refused() {
    let store = full();
    let quota = StoreQuota::new(0, None, urgency_of);
    assert_eq!(quota.admit(&store, &one(put("/k/new", 1_000_000)).encode()), Ok(()));
    assert!(!quota.alarm(&store));
}

#[test]
fn the_smallest_member_decides_until_it_has_grown_or_left() {
    let store = full();
    let (used, creation) = (store.used_bytes(), one(put("/k/new", 1000)).encode());
    let quota = StoreQuota::new(used * 4, with_capacity(used * 2), urgency_of);
    assert_eq!(quota.admit(&store, &creation), Ok(()));

    for (others, is_admitted) in [
        (&[(2, Some(used)), (3, Some(0))][..], false),
        (&[(2, None), (3, Some(0))], false),
        (&[(2, Some(used * 3))], true),
        (&[(2, Some(used))], false),
        (&[], true),
    ] {
        quota.note_others(&store, others.iter().copied());
        let admitted = quota.admit(&store, &creation);
        assert_eq!(admitted.is_ok(), is_admitted, "{others:?}");
        assert!(admitted.err().is_none_or(|why| why.contains("memory of the smallest server")));
    }
}

#[test]
fn the_history_of_a_large_member_does_not_fill_the_limit_of_a_small_one() {
    const SMALLEST: u64 = 1 << 20;
    let store = Store::new(HistoryLimits::default());
    let quota = StoreQuota::new(1 << 30, with_capacity(1 << 30), urgency_of);
    let update_often = || (0..200).all(|_| write(&quota, &store, put("/k/1", 10_000)));

    quota.note_others(&store, [(2, Some(SMALLEST))]);
    assert!(update_often());
    assert!(!quota.alarm(&store) && !quota.is_almost_full(&store));
    assert!(write(&quota, &store, put("/k/new", 10_000)));

    quota.note_others(&store, []);
    assert!(update_often());
    assert!(store.used_bytes() > SMALLEST, "the history grows again when the small member has left");
}

#[test]
fn refusals_do_not_move_the_end_of_the_alarm() {
    let store = full();
    let quota = StoreQuota::new(store.used_bytes() + 100, None, urgency_of);
    let refused = (0..50).take_while(|number| {
        let is_refused = !write(&quota, &store, put("/k/new", 1000));
        assert!(write(&quota, &store, delete(&format!("/k/{number}"))));
        is_refused
    });
    assert_eq!(refused.count(), 8, "a sixteenth of 100 objects, and the one that is still in the history");
}

#[test]
fn pods_use_a_part_of_the_reserve_and_leave_some_to_leases() {
    let store = full();
    let quota = StoreQuota::new(store.used_bytes(), None, urgency_of);
    let fitting =
        |prefix: &str| (0..1000).take_while(|n| write(&quota, &store, put(&format!("{prefix}{n}"), 1000))).count();
    let [pods, leases] = ["/pods/", "/leases/"].map(fitting);
    assert!((20..40).contains(&pods) && (10..16).contains(&leases), "{pods} {leases}");
    assert!(write(&quota, &store, put("/k/1", 10_200)), "a mark");
}

#[test]
fn a_member_that_is_short_of_memory_refuses_below_its_estimate() {
    let store = full();
    let memory = MemberMemory { bytes: 16 << 20, swap_bytes: 0, used_bytes: || Some(12 << 20) };
    let quota = StoreQuota::new(1 << 30, Some(memory), urgency_of);
    assert!(write(&quota, &store, put("/k/before", 10)));

    quota.note_others(&store, []);
    assert!(!write(&quota, &store, put("/k/new", 10)));
    (0..8).for_each(|number| assert!(write(&quota, &store, delete(&format!("/k/{number}")))));
    quota.note_others(&store, []);
    assert!(write(&quota, &store, put("/k/new", 10)));
}
