//! Members that return at other addresses.

use super::cluster::{Cluster, SOON, eventually};

/// An address of loopback that no other test uses, so that its ports stay free.
fn host(number: u64) -> String {
    let [.., high, low] = std::process::id().to_be_bytes();
    format!("127.{high}.{low}.{}", 10 + number)
}

/// Starts the members 1 to 3 on these hosts.
async fn start_at(cluster: &mut Cluster, port: u16, hosts: [u64; 3]) {
    for (id, number) in (1..).zip(hosts) {
        cluster.addresses.insert(id, format!("{}:{port}", host(number)));
        let is_new = !cluster.disks.contains_key(&id);
        cluster.start(id).await;
        if is_new && id > 1 {
            cluster.join(id).await;
        }
    }
}

/// A group that ran on the hosts 1 to 3, lost its power, and now runs on `hosts`.
async fn moved(port: u16, hosts: [u64; 3]) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.keep_addresses = true;
    start_at(&mut cluster, port, [1, 2, 3]).await;
    cluster.write(1, "/before").await;
    cluster.settle().await;

    for id in 1..=3 {
        cluster.kill(id).await;
    }
    start_at(&mut cluster, port, hosts).await;
    cluster
}

async fn assert_reunited(cluster: Cluster) {
    for (id, node) in &cluster.nodes {
        let is_recorded = || node.core().nodes().iter().all(|(id, node)| node.address == cluster.addresses[id]);
        eventually("the membership has the new addresses", is_recorded).await;
        cluster.write(*id, &format!("/after/{id}")).await;
        assert_eq!(node.core().unannounced_move(), None);
    }
    cluster.settle().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_members_find_each_other_through_the_one_that_stayed() {
    assert_reunited(moved(2391, [1, 5, 6]).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_swap_their_addresses() {
    assert_reunited(moved(2392, [2, 3, 1]).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_meet_at_the_host_that_two_of_them_know() {
    let cluster = moved(2393, [4, 5, 6]).await;
    for id in [2, 3] {
        cluster.nodes[&id].search_at(vec![host(4)]);
    }
    assert_reunited(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_member_reports_its_move_until_it_is_told_of_the_others() {
    let cluster = moved(2394, [4, 5, 6]).await;
    let first = &cluster.nodes[&1];
    assert_eq!(first.members().await[0].address, cluster.addresses[&1]);
    assert!(first.core().report().warnings[0].contains(&format!("from {}:2394 to {}:2394", host(1), host(4))));

    first.search_at(vec![host(5), host(6)]);
    assert_reunited(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_another_cluster_is_not_found() {
    let ours = Cluster::of(1).await;
    let mut other = Cluster { cluster_id: 78, ..Cluster::sharing(&ours) };
    other.start(1).await;

    let links = ours.nodes[&1].core().links.clone().unwrap();
    let refusal = links.locate(&other.addresses[&1], &ours.addresses[&1]).await.unwrap_err();
    assert!(refusal.to_string().contains("another cluster"), "{refusal}");
    ours.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_any_member_gives_way_and_is_named() {
    let cluster = Cluster::of(3).await;
    cluster.write(1, "/before").await;
    cluster.settle().await;

    for id in [cluster.follower().await, cluster.leader().await] {
        let mut beside = Cluster::sharing(&cluster);
        beside.disks.insert(id, cluster.disks[&id].after_kill());
        let copy = beside.start(id).await;
        let original = tokio::time::timeout(SOON, copy.core().copies.original()).await.unwrap();
        assert_eq!(original, cluster.addresses[&id]);

        let address = beside.addresses[&id].clone();
        // A leader may always move to loopback, where all members of this test are.
        if id != cluster.leader().await {
            let refusal = cluster.nodes[&1].add_member(id, "renamed", &address).await.unwrap_err();
            assert!(refusal.to_string().contains("is a copy"), "{refusal}");
        }

        copy.core().links.as_ref().unwrap().report_copy(&original, &address).await.unwrap();
        assert_eq!(cluster.nodes[&id].core().copies.copy(), Some(address));
        for node in cluster.nodes.values() {
            assert!(!node.is_removed() && node.core().address_in_use(id).as_ref() == Some(&original));
        }
        beside.stop().await;
    }
    assert_reunited(cluster).await;
}
