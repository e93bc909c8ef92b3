//! WireGuard's peers, their endpoints and the change of a backend, without a kernel.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use overlay::Backend::{Vxlan, WireGuard};
use overlay::key::{PrivateKey, PublicKey};
use overlay::orders::{needs_order, obstacle};
use overlay::peer::{BACKEND_TYPE, Node};
use overlay::tables::ForwardingTables;
use overlay::transport::{ClusterTransport, ORDER, STATE};
use overlay::wireguard::device::PeerState;
use overlay::wireguard::peers::peers_of;
use overlay::wireguard::search::EndpointSearch;
use serde_json::json;

/// A smaller number makes an older Node. All have the same address.
fn node(name: &str, number: u8, key: u8) -> Node {
    let external = ["127.0.0.1:1", "10.42.9.9:1", "[2001:db8::1]:1", "192.0.2.1:1"];
    let state = json!({
        "transport": { "backend": "wireguard-native" },
        "wireguard": { "key": PublicKey([key; 32]), "internal": ["192.168.1.2:1"], "external": external },
        "obstacles": { "vxlan": "is far away" },
    });
    let annotations = json!({ BACKEND_TYPE: "wireguard-native", STATE: state.to_string() });
    serde_json::from_value(json!({
        "metadata": { "name": name, "creationTimestamp": format!("202{number}"), "annotations": annotations },
        "spec": { "podCIDR": format!("10.42.{number}.0/24") },
    }))
    .unwrap()
}

fn at(last: u8) -> SocketAddr {
    ([192, 0, 2, last], 1).into()
}

#[test]
fn keys_tell_peers_apart_and_the_older_node_keeps_one() {
    let nodes = [node("own", 0, 0), node("a", 3, 1), node("b", 1, 1), node("c", 2, 2), node("d", 2, 4)].map(Arc::new);
    let (peers, problems) = peers_of(&nodes, &nodes[0]);
    assert_eq!(Vec::from_iter(peers.iter().map(|peer| &peer.name)), ["b", "c"]);
    assert!(problems[0].starts_with("node d has the pod range"), "{problems:?}");
    assert_eq!(problems[1..], ["node a announces the WireGuard key of node b"]);

    let candidates = peers[0].candidates(&peers[1].identity.internal, &["10.42.0.0/16".parse().unwrap()]);
    assert_eq!(candidates, [at(1)]);
}

#[test]
fn only_a_silent_peer_gets_other_endpoints() {
    let start = Instant::now();
    let announced = [at(1), at(2)];
    let mut search = EndpointSearch::default();
    assert_eq!(search.step(None, &announced, start), Some(at(1)));
    for (why, second, current, received_bytes, sent_bytes, expected) in [
        ("the first has its time", 6, 1, 0, 148, None),
        ("the next", 8, 1, 0, 148, Some(2)),
        ("the first again", 14, 2, 0, 296, Some(1)),
        ("it answers through a NAT", 15, 9, 92, 500, None),
        ("keepalives", 60, 9, 92, 564, None),
        ("more keepalives", 130, 9, 92, 660, None),
        ("data is unanswered", 140, 9, 92, 2000, None),
        ("for too long", 155, 9, 92, 3000, Some(1)),
        ("the next", 161, 1, 92, 3000, Some(2)),
        ("the NAT is not forgotten", 167, 2, 92, 3000, Some(9)),
    ] {
        let has_handshake = received_bytes > 0;
        let peer =
            PeerState { endpoint: Some(at(current)), has_handshake, received_bytes, sent_bytes, ..Default::default() };
        assert_eq!(
            search.step(Some(&peer), &announced, start + Duration::from_secs(second)),
            expected.map(at),
            "{why}"
        );
    }
    assert_eq!(EndpointSearch::starting_at(at(9)).step(None, &announced, start), Some(at(9)), "after a reboot");
}

#[test]
fn a_route_moves_only_when_its_peer_is_ready() {
    let ranges = ["10.42.1.0/24", "10.42.2.0/24", "10.42.3.0/24"].map(|range| range.parse().unwrap());
    let previous = ForwardingTables::of_wireguard(&ranges, 1);
    let mut tables = ForwardingTables::of_wireguard(&ranges[..2], 2);
    assert!(tables.fill_from(previous.clone(), &ranges[..1]));
    assert_eq!(Vec::from_iter(tables.routes.values().map(|route| route.link)), [1, 2, 1]);
    assert!(!ForwardingTables::of_wireguard(&ranges, 2).fill_from(previous, &[]));
}

#[test]
fn servers_order_only_differences_and_name_obstacles() {
    let needs =
        |node: &Node| [WireGuard, Vxlan].map(|backend| needs_order(node, ClusterTransport { backend, mtu: None }));
    let mut node = node("a", 1, 1);
    assert_eq!(needs(&node), [false, true]);
    assert_eq!([obstacle(&node, WireGuard), obstacle(&node, Vxlan)], [None, Some("Node a is far away".to_owned())]);

    node.metadata.annotations.insert(ORDER.to_owned(), r#"{"backend":"vxlan"}"#.to_owned());
    assert_eq!(needs(&node), [true, false]);

    node.metadata.annotations.remove(STATE);
    assert_eq!(needs(&node), [false, false]);
    assert_eq!(obstacle(&Node::default(), Vxlan), None, "it is not in the pod network");
}

#[tokio::test]
async fn a_key_lasts_as_long_as_its_node() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("key");
    let key = async |uid| PrivateKey::of_node(&file, uid).await.unwrap().public();
    let first = key("one").await;
    assert_eq!(key("one").await, first);
    assert_ne!(key("two").await, first);
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}
