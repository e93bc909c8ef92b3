//! After `erase_history`, no file of a member has a replaced value.

use std::time::Duration;

use bytes::Bytes;
use mvcc::{Operation, Transaction};

use super::cluster::{Cluster, SOON, written};
use crate::{Disk as _, Node};

const SLOW_SPARE: Duration = Duration::from_secs(1);

async fn set(node: &Node, value: &str) {
    let body = Bytes::copy_from_slice(value.as_bytes());
    let put = Operation::Put { key: "secret".into(), body, stamp_at: 0, attributes: Bytes::new() };
    node.propose(&Transaction { preconditions: Vec::new(), operations: vec![put] }).await.unwrap();
}

fn has(bytes: &[u8], value: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(value)
}

fn files_with(cluster: &Cluster, id: u64, value: &str) -> Vec<String> {
    let disk = cluster.disks[&id].after_kill();
    disk.list().unwrap().into_iter().filter(|name| has(&disk.content(name), value)).collect()
}

/// Replaces a value and has one member erase it.
async fn erase_on(cluster: &Cluster, id: u64, value: &str) {
    let leader = &cluster.nodes[&cluster.leader().await];
    set(leader, value).await;
    set(leader, "replaced").await;
    tokio::time::timeout(SOON, cluster.nodes[&id].erase_history()).await.unwrap().unwrap();
    assert_eq!(files_with(cluster, id, value), [""; 0], "member {id}");
}

/// The two others commit entries while the slow member still prepares its new segment.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_disk_is_the_slowest_erases_its_history() {
    let cluster = Cluster::of(3).await;
    for id in [cluster.leader().await, cluster.follower().await] {
        cluster.disks[&id].slow_down_spares(SLOW_SPARE);
        erase_on(&cluster, id, &format!("canary-{id}")).await;
        cluster.disks[&id].slow_down_spares(Duration::ZERO);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_erase_again_and_again_during_writes_and_restart_with_all_data() {
    let mut cluster = Cluster::of(3).await;
    let writing = async {
        for n in 0..u64::MAX {
            written(&cluster.nodes[&(1 + n % 3)], &format!("other-{n}")).await;
        }
    };
    let erasing = async {
        for round in 0..6 {
            erase_on(&cluster, 1 + round % 3, &format!("canary-{round}")).await;
        }
    };
    tokio::select! { () = writing => {}, () = erasing => {} }
    assert!(cluster.nodes.values().all(|node| node.statistics().log_failures == 0));
    cluster.keep_addresses = true;
    for id in 1..=3 {
        cluster.kill(id).await;
        cluster.start(id).await;
        cluster.write(id, &format!("after-{id}")).await;
    }
    cluster.settle().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_joins_later_gets_no_erased_value() {
    let mut cluster = Cluster::of(1).await;
    erase_on(&cluster, 1, "canary").await;
    cluster.grow_to(2).await;
    assert_eq!(files_with(&cluster, 2, "canary"), [""; 0]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_of_the_files_finds_a_replaced_value_until_it_is_erased() {
    let cluster = Cluster::of(1).await;
    let node = &cluster.nodes[&1];
    let is_found = || {
        let mut found = false;
        node.search_files(|bytes| found |= has(bytes, "canary")).unwrap();
        found
    };
    set(node, "canary").await;
    set(node, "replaced").await;
    assert!(is_found());
    node.erase_history().await.unwrap();
    assert!(!is_found());
    cluster.stop().await;
}
