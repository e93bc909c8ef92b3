//! Which releases a member works with.

use super::cluster::Cluster;
use crate::peer::proto;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_serves_only_after_the_comparison_of_a_recent_release() {
    let cluster = Cluster::of(2).await;
    let links = cluster.nodes[&1].core().links.clone().unwrap();
    let link = links.find(2).unwrap();

    // The oldest releases do not compare, and the last one names no version.
    for (version, passes) in [(None, false), (Some("v1.37.0+coracle0.5.0"), false), (Some(""), true)] {
        let mut client = link.bulk_client().await.unwrap();
        if let Some(version) = version {
            let request = proto::CompareRequest { version: version.to_owned(), ..Default::default() };
            assert_eq!(client.compare(link.request(request)).await.is_ok(), passes, "{version}");
        }
        match client.members(link.request(proto::MembersRequest {})).await {
            Ok(_) => assert!(passes, "{version:?}"),
            Err(status) => assert!(!passes && status.message().contains("a release of Coracle before"), "{status}"),
        }
    }

    assert_eq!(links.check_release_at(&link.address).await, Ok(()));
    cluster.stop().await;
}
