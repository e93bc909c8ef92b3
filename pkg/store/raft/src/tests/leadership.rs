//! Whether a member leads, as seen by those that wait for it.

use std::collections::BTreeMap;

use tokio::sync::watch;
use tokio::time::timeout;

use super::cluster::{Cluster, SOON, eventually};

async fn becomes(leads: &mut watch::Receiver<bool>, expected: bool) {
    timeout(SOON, leads.wait_for(|value| *value == expected)).await.expect("in time").expect("the member runs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_is_none() {
    let cluster = Cluster::of(3).await;
    let old = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    let mut leads: BTreeMap<u64, _> = cluster.nodes.iter().map(|(id, node)| (*id, node.leadership())).collect();
    becomes(leads.get_mut(&old).unwrap(), true).await;

    // Nobody tells the old leader that there is another.
    cluster.net.split(&[old], &others);
    becomes(leads.get_mut(&old).unwrap(), false).await;
    eventually("another one leads", || others.iter().any(|id| *leads[id].borrow())).await;

    cluster.net.heal();
    cluster.settle().await;
    cluster.stop().await;
    for mut closed in leads.into_values() {
        timeout(SOON, async { while closed.changed().await.is_ok() {} }).await.expect("the channel closes");
    }
}

#[tokio::test]
async fn a_single_member_leads_from_the_start() {
    let mut cluster = Cluster::new();
    let node = cluster.start(1).await;
    assert!(*node.leadership().borrow());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_waits_without_spinning() {
    let cluster = Cluster::of(3).await;
    let old = cluster.leader().await;
    let mut leads = cluster.nodes[&old].leadership();
    becomes(&mut leads, true).await;
    cluster.net.split(&[old], &(1..=3).filter(|id| *id != old).collect::<Vec<_>>());
    becomes(&mut leads, false).await;

    // A loop that never waits returns only when it has used up the task's budget.
    let following = crate::leadership::follow(cluster.nodes[&old].core.clone(), watch::channel(false).0);
    assert!(futures::poll!(std::pin::pin!(following)).is_pending());
    assert!(tokio::task::coop::has_budget_remaining());
    cluster.stop().await;
}
