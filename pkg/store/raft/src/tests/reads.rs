//! Whose word confirms a leader for a read.

use super::cluster::{Cluster, SOON, eventually};

/// A group whose first member leads, and keeps doing so for long without a quorum.
async fn with_patient_leader(size: u64) -> Cluster {
    let mut cluster = Cluster::new();
    let usual = cluster.config.timing;
    cluster.config.timing.election_timeout_min = SOON;
    cluster.config.timing.election_timeout_max = SOON;
    cluster.start(1).await;
    cluster.config.timing = usual;
    cluster.grow_to(size).await;
    cluster.write(1, "/first").await;
    assert_eq!(cluster.leader().await, 1);
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_confirms_the_leader_only_for_reads_that_began_before_the_successor() {
    let cluster = with_patient_leader(3).await;
    let old = cluster.nodes[&1].core().clone();
    let before = cluster.nodes[&2].core().log.term();
    cluster.net.split(&[1], &[2, 3]);
    eventually("another one leads", || [2, 3].iter().any(|id| cluster.nodes[id].core().leads())).await;
    cluster.write(2, "/newer").await;

    // This request was on its way before the split. It needs no other member.
    assert!(old.read_index_for(2, before).await.is_ok());

    let after = cluster.nodes[&2].core().log.term();
    let read = old.read_index_for(2, after);
    let (read, ()) = tokio::join!(read, async { cluster.net.heal() });
    assert!(read.is_err(), "{read:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_follower_of_four_confirms_no_leader() {
    let cluster = with_patient_leader(5).await;
    cluster.net.split(&[1, 2], &[3, 4, 5]);
    eventually("another one leads", || [3, 4, 5].iter().any(|id| cluster.nodes[id].core().leads())).await;
    cluster.write(3, "/newer").await;

    let read = cluster.nodes[&1].core().read_index_for(2, cluster.term(1));
    let (read, ()) = tokio::join!(read, async { cluster.net.heal() });
    assert!(read.is_err(), "{read:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_turns_to_the_other_follower() {
    let mut cluster = with_patient_leader(3).await;
    let leader = cluster.nodes[&1].core().clone();
    leader.read_barrier().await.unwrap();
    let first = leader.last_quorum.lock().last().copied().unwrap();
    cluster.kill(first).await;
    leader.read_barrier().await.unwrap();
    let second = leader.last_quorum.lock().last().copied().unwrap();
    assert_ne!(second, first);
    // At a shutdown it would wait long for a successor.
    cluster.kill(1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_member_gets_no_index_on_the_stream_that_it_has_open() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let gone = cluster.follower().await;
    let link = cluster.nodes[&gone].core().links.as_ref().unwrap().find(leader).unwrap();
    let ask = async || link.read_index(link.client().await.unwrap(), cluster.term(gone)).await;
    assert_eq!(ask().await.unwrap().refusal, None);
    cluster.nodes[&leader].remove_member(gone).await.unwrap();
    eventually("the removed member is told", || cluster.nodes[&gone].is_removed()).await;
    assert_eq!(ask().await.unwrap_err().code(), tonic::Code::PermissionDenied);
    cluster.stop().await;
}
