//! Writes that reach the leader on a stream that stays open.

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;

use super::cluster::{Cluster, SOON, eventually};
use super::{change, create};
use crate::peer::forward;
use crate::{Config, ProposeError};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_and_large_writes_get_their_own_outcomes() {
    let mut cluster = Cluster::with(Config::new("sim"));
    cluster.start(1).await;
    cluster.grow_to(3).await;
    let follower = &cluster.nodes[&cluster.follower().await];

    for size in [1, 2, 200_000, 3] {
        let write = async |number| {
            let key = format!("/{size}/{number}");
            assert_eq!(change(follower, &create(&key, size)).await.unwrap().record.key_bytes(), key);
        };
        join_all((0..4).map(write)).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_member_cannot_write_on_its_open_stream() {
    let cluster = Cluster::of(3).await;
    let leader = &cluster.nodes[&cluster.leader().await];
    let gone = cluster.follower().await;
    cluster.write(gone, "/first").await;
    let link = cluster.nodes[&gone].core().links.as_ref().unwrap().find(leader.id()).unwrap();

    leader.remove_member(gone).await.unwrap();
    let metrics = leader.core().raft.server_metrics();
    let members = || metrics.borrow_watched().committed_membership_config.nodes().count();
    eventually("the removal is committed", || members() == 2).await;

    let answer = forward::propose(&link, create("/late", 1).encode(), SOON).await.unwrap();
    assert!(matches!(answer, Err(ProposeError::NotLeader { .. })), "{answer:?}");
    assert!(leader.store().get(b"/late").is_none());
    cluster.stop().await;
}
