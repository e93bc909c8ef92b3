//! Three servers with one store: what each of them guarantees while it is behind the others.

use futures::{FutureExt, StreamExt};
use storage::{ListOptions, ListRevision, StorageError, UpdateChange, UpdateError, UpdateOutcome};
use tokio::time::timeout;

use crate::common::{PODS, create, key, pod, put};
use crate::servers::{SOON, Servers, held_up};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_is_behind_refuses_nothing_for_what_is_old() {
    let servers = Servers::three().await;
    let (behind, door, leader) = servers.behind();
    create(leader, "gone", "a").await;
    create(leader, "changed", "a").await;
    behind.read_barrier().await.unwrap();
    assert!(!behind.is_alone() && behind.get(&key("gone")).is_some());

    // While the door is closed it still has the old versions of both.
    door.open.send_replace(false);
    leader.guaranteed_update::<(), _>(&key("gone"), |_| async { Ok(UpdateChange::Delete) }.boxed()).await.unwrap();
    assert!(behind.get(&key("gone")).is_some());
    let created = held_up(door, behind.create(&key("gone"), pod("gone", "b"))).await.unwrap();
    assert_eq!(behind.get(&key("gone")).unwrap().revision(), created.revision());
    // But an existing object still conflicts.
    let again = behind.create(&key("gone"), pod("gone", "b")).await;
    assert!(matches!(again, Err(StorageError::KeyExists { .. })), "{again:?}");

    door.open.send_replace(false);
    let newest = put(leader, "changed", "b").await.revision().get();
    // A client that has seen the newest version wants to change exactly that one.
    let only_newest = |current: Option<storage::StoredObject>| {
        let current = current.unwrap().revision().get();
        async move { if current == newest { Ok(UpdateChange::Put(pod("changed", "c"))) } else { Err(current) } }.boxed()
    };
    let changed = key("changed");
    let updating = behind.guaranteed_update::<u64, _>(&changed, only_newest);
    let updated = held_up(door, updating).await;
    assert!(matches!(updated, Ok(UpdateOutcome::Put(_))), "{updated:?}");
    // A refusal that is based on the newest version stays.
    let refused = behind.guaranteed_update::<u64, _>(&changed, only_newest).await;
    assert!(matches!(refused, Err(UpdateError::Refused(current)) if current > newest), "{refused:?}");
    servers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_wait_for_the_newest_or_take_what_is_there() {
    let servers = Servers::three().await;
    let (behind, door, leader) = servers.behind();
    create(leader, "a", "a").await;
    behind.read_barrier().await.unwrap();
    door.open.send_replace(false);
    let newest = create(leader, "b", "a").await.revision();
    let old = behind.list(PODS, &ListOptions::default()).unwrap();
    assert_eq!(old.items.len(), 1, "the local state can be read immediately");
    let ahead = ListOptions { at: ListRevision::NotOlderThan(newest.get()), ..ListOptions::default() };
    assert!(matches!(behind.list(PODS, &ahead), Err(StorageError::TooLarge { .. })));
    held_up(door, behind.read_barrier()).await.unwrap();
    assert_eq!(behind.list(PODS, &ahead).unwrap().items.len(), 2);
    servers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_goes_on_at_another_server() {
    let servers = Servers::three().await;
    let [first, second, third] = servers.stores.as_slice() else { panic!("three") };
    let mut seen = create(first, "a", "a").await.revision().get();
    for (number, store) in [first, second, third, first].into_iter().enumerate() {
        // The next server may not have the changes that the client has already seen.
        let mut watch = store.watch(PODS, seen).unwrap();
        let name = format!("b{number}");
        let written = create(second, &name, "a").await.revision();
        let event = timeout(SOON, watch.next()).await.unwrap().unwrap().unwrap();
        assert_eq!((event.revision, event.object.key()), (written, key(&name).as_str()));
        seen = written.get();
    }
    servers.stop().await;
}
