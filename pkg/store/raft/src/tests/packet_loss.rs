//! Members that are told that their leader loses packets.

use super::cluster::{Cluster, eventually};
use crate::PacketLoss;

fn shun(member: u64) -> PacketLoss {
    PacketLoss { shunned: [member].into(), ..PacketLoss::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_replaces_a_leader_that_it_shuns_but_still_hears() {
    let cluster = Cluster::of(3).await;
    let old = cluster.leader().await;
    let followers = || cluster.nodes.iter().filter(|(id, _)| **id != old).map(|(_, node)| node);
    followers().for_each(|node| node.set_packet_loss(shun(old)));
    let roster = cluster.nodes[&old].roster();
    eventually("another one leads", || roster.borrow().other_leader.is_some()).await;
    assert_eq!(roster.borrow().others.len(), 2);
    cluster.write(old, "/after").await;
    cluster.stop().await;
}

/// The others may have a good link to the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_that_shuns_the_leader_gets_no_vote() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let opponent = cluster.follower().await;
    cluster.write(opponent, "/before").await;
    cluster.settle().await;
    cluster.nodes[&opponent].set_packet_loss(shun(leader));
    let core = cluster.nodes[&opponent].core();
    let vote = crate::types::Vote::new(cluster.term(opponent) + 1, opponent);
    for (id, node) in cluster.nodes.iter().filter(|(id, _)| **id != opponent) {
        let request = openraft::raft::VoteRequest::new(vote, core.log.last_log_id());
        assert!(!node.core().clone().answer_vote(request, true).await.unwrap().vote_granted, "member {id}");
    }
    cluster.write(opponent, "/after").await;
    cluster.stop().await;
}
