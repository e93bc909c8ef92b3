//! A reply that arrives late must not pass for the reply to a later request.

use std::time::Duration;

use mvcc::TransactionOutcome;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::oneshot;

use super::cluster::{Cluster, SOON, eventually};
use super::create;
use crate::ProposeError;
use crate::batch::Proposal;
use crate::peer::forward;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_replies_do_not_confirm_a_deposed_leader() {
    let mut cluster = Cluster::new();
    let usual = cluster.config.timing;
    // As after a stall of its disk: the first member keeps silent connections for long.
    (cluster.config.timing.election_timeout_min, cluster.config.timing.election_timeout_max) = (SOON, SOON);
    cluster.config.read_timeout = SOON;
    let old = cluster.start(1).await;
    cluster.config.timing = usual;
    cluster.grow_to(3).await;
    cluster.write(1, "/first").await;
    assert_eq!(cluster.leader().await, 1);

    // The others get an entry, and their replies stay on the way.
    let next = old.core().log.last_log_id().unwrap().index() + 1;
    [2, 3].into_iter().for_each(|id| cluster.net.cut(id, 1));
    let writer = old.clone();
    let write = tokio::spawn(async move { writer.propose(&create("/pending", 1)).await });
    let has_entry = |id: &u64| cluster.nodes[id].core().log.last_log_id().unwrap().index() >= next;
    eventually("the others have the entry", || [2, 3].iter().all(has_entry)).await;
    cluster.net.split(&[1], &[2, 3]);
    eventually("another one leads", || [2, 3].iter().any(|id| cluster.nodes[id].core().leads())).await;
    cluster.write(2, "/newer").await;
    let has_given_up = |id: &u64| cluster.nodes[id].statistics().unreachable_peers == 1;
    eventually("the others have closed their connections", || [2, 3].iter().all(has_given_up)).await;

    let rounds = old.statistics().read_rounds;
    let reader = old.clone();
    let read =
        tokio::spawn(async move { reader.read_barrier().await.map(|()| reader.store().get(b"/newer").is_some()) });
    eventually("the read has begun", || old.statistics().read_rounds > rounds).await;
    // The first reply commits the entry, which makes the old leader send a request without entries to the other member.
    cluster.net.mend(2, 1);
    write.await.unwrap().unwrap();
    cluster.net.mend(3, 1);
    let matched = || old.core().raft.metrics().borrow_watched().replication.as_ref().map(|all| all[&3]);
    eventually("the second reply is there", || matched().is_none_or(|id| id.unwrap().index() >= next)).await;

    cluster.net.heal();
    assert_eq!(read.await.unwrap(), Ok(true), "the read shows the write that ended before it began");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_write_never_gets_the_outcome_of_another() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    cluster.write(follower, "/first").await;
    let link = cluster.nodes[&follower].core().links.as_ref().unwrap().find(leader).unwrap();

    cluster.disks.values().for_each(|disk| disk.stall(true));
    let [(first, one), (second, two)] = ["/one", "/two"].map(|key| {
        let (done, answer) = oneshot::channel();
        (Proposal { transaction: create(key, 1).encode(), done }, answer)
    });
    tokio::spawn(forward::send(link, vec![first, second], Duration::from_millis(300)));
    assert_eq!(one.await.unwrap().err(), Some(ProposeError::Timeout));
    cluster.disks.values().for_each(|disk| disk.stall(false));
    match two.await.unwrap() {
        Ok((_, TransactionOutcome::Committed(events))) => assert_eq!(events[0].record.key_bytes(), "/two"),
        other => assert_eq!(other.err(), Some(ProposeError::Timeout)),
    }
    cluster.stop().await;
}
