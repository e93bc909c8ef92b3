//! From Nodes to the kernel's tables, without a kernel.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use families::Family;
use netlink::{Mac, Route};
use overlay::Backend::{HostGateway, Vxlan};
use overlay::peer::{Node, Peer, announcement, news, peer_of, peers_of};
use overlay::tables::{ForwardingTables, TableChange};
use serde_json::json;

/// A Node with one pod range, or with two and a comma.
fn node(name: &str, ranges: &str, annotations: &[(&str, &str)]) -> Node {
    let annotations: BTreeMap<_, _> =
        annotations.iter().map(|(key, value)| (format!("flannel.alpha.coreos.com/{key}"), *value)).collect();
    serde_json::from_value(json!({
        "metadata": { "name": name, "resourceVersion": "1", "annotations": annotations },
        "spec": { "podCIDR": ranges.split(',').next(), "podCIDRs": ranges.split(',').collect::<Vec<_>>() },
    }))
    .unwrap()
}

/// A Node with its announcement.
fn announced(name: &str, range: &str, address: &str) -> Node {
    let mut node = node(name, range, &[]);
    let mac = Mac::of(range.split_once('/').unwrap().0.parse().unwrap());
    let announcement = announcement(Vxlan, address.parse().unwrap(), Some(mac));
    node.metadata.annotations.extend(announcement.into_iter().map(|(key, value)| (key.to_owned(), value)));
    node
}

fn peer(range: &str, address: &str) -> Peer {
    let mac = Mac::of(range.split_once('/').unwrap().0.parse().unwrap());
    Peer { range: range.parse().unwrap(), address: address.parse().unwrap(), mac: Some(mac) }
}

#[test]
fn a_node_is_a_peer_when_it_has_a_range_and_announced_itself() {
    let data = r#"{"VNI":1,"VtepMAC":"0a:58:0a:2a:01:00"}"#;
    let full = [("public-ip", "192.0.2.1"), ("backend-type", "vxlan"), ("backend-data", data)];
    let whole = Some(peer("10.42.1.0/24", "192.0.2.1"));
    let cases = [
        (node("n", "10.42.1.0/24", &full), Ok(whole)),
        (node("n", "10.42.1.0/24", &full[..1]), Ok(None)),
        (node("n", "10.42.1.0/24", &[]), Ok(None)),
        (node("n", "", &full), Ok(None)),
        (node("n", "fd00:1::/64", &full), Ok(None)),
        (node("n", "10.42.1.0/24", &full[..2]), Err("cannot be read")),
        (
            node(
                "n",
                "10.42.1.0/24",
                &[full[0], full[1], ("backend-data", r#"{"VNI":7,"VtepMAC":"0a:58:0a:2a:01:00"}"#)],
            ),
            Err("network 7"),
        ),
        (
            node("n", "10.42.1.0/24", &[full[0], full[1], ("backend-data", r#"{"VNI":1,"VtepMAC":"what"}"#)]),
            Err("not a hardware address"),
        ),
        (node("n", "10.42.1.0/24", &[("public-ip", "fd00::1"), full[1], full[2]]), Err("not an IPv4 address")),
        (node("n", "10.42.1.0/24", &[full[0], ("backend-type", "host-gw")]), Err("same --flannel-backend")),
    ];
    let own = node("own", "10.42.0.0/24", &[]);
    for (node, expected) in cases {
        match (peer_of(&node, Vxlan, Family::V4).map_err(|error| error.to_string()), expected) {
            (Err(_), Err(part)) => {
                let text = peers_of(&[Arc::new(node)], &own, "192.0.2.1".parse().unwrap(), Vxlan).1.concat();
                assert!(text.contains(part) && text.contains("node n"), "{text}");
            }
            (found, expected) => assert_eq!(found, expected.map_err(str::to_owned), "{node:?}"),
        }
    }
    let plain = node("n", "10.42.1.0/24", &[full[0], ("backend-type", "host-gw"), ("backend-data", "null")]);
    assert_eq!(peer_of(&plain, HostGateway, Family::V4).unwrap().unwrap().mac, None);
}

#[test]
fn what_a_node_announces_is_read_as_it_was_meant_and_written_once() {
    for (backend, range, address) in [
        (Vxlan, "10.42.1.0/24", "192.0.2.1"),
        (Vxlan, "fd00:42:0:1::/64", "2001:db8::1"),
        (HostGateway, "10.42.1.0/24", "192.0.2.1"),
        (HostGateway, "fd00:42:0:1::/64", "2001:db8::1"),
    ] {
        let expected = peer(range, address);
        let expected = Peer { mac: expected.mac.filter(|_| backend == Vxlan), ..expected };
        let announcement = || announcement(backend, expected.address, expected.mac);
        let mut node = node("n", "10.42.1.0/24,fd00:42:0:1::/64", &[("other", "x")]);
        assert_eq!(news(&node, announcement()).len(), 4);
        node.metadata.annotations.extend(announcement().into_iter().map(|(key, value)| (key.to_owned(), value)));
        assert!(news(&node, announcement()).is_empty());
        let family = if expected.address.is_ipv4() { Family::V4 } else { Family::V6 };
        assert_eq!(peer_of(&node, backend, family.other()), Ok(None), "it may have one family only");
        assert_eq!(peer_of(&node, backend, family), Ok(Some(expected)));
    }
}

/// Flannel's own annotations on a dual-stack node.
#[test]
fn annotations_of_flannel_are_understood() {
    let node = node(
        "n",
        "10.42.1.0/24,2001:cafe:42:1::/64",
        &[
            ("backend-data", r#"{"VNI":1,"VtepMAC":"5e:7c:1f:9b:00:01"}"#),
            ("backend-type", "vxlan"),
            ("backend-v6-data", r#"{"VNI":1,"VtepMAC":"5e:7c:1f:9b:00:02"}"#),
            ("kube-subnet-manager", "true"),
            ("public-ip", "192.0.2.1"),
            ("public-ipv6", "2001:db8::1"),
        ],
    );
    let mac = |family| peer_of(&node, Vxlan, family).unwrap().unwrap().mac.unwrap().to_string();
    assert_eq!(Family::BOTH.map(mac), ["5e:7c:1f:9b:00:01", "5e:7c:1f:9b:00:02"]);
}

#[test]
fn peers_that_would_harm_others_are_left_out_and_told_of() {
    let own = announced("own", "10.42.0.0/24", "192.0.2.1");
    let cases: &[(&[Node], &[&str], &str)] = &[
        (&[announced("a", "10.42.1.0/24", "192.0.2.2")], &["10.42.1.0/24"], ""),
        (&[announced("a", "10.42.1.0/24", "192.0.2.1")], &[], "announces this node's own address 192.0.2.1"),
        (&[announced("a", "10.42.0.0/16", "192.0.2.2")], &[], "overlaps this node's own"),
        (
            // Listed in reverse on purpose: the order of the names decides.
            &[announced("b", "10.42.1.128/25", "192.0.2.3"), announced("a", "10.42.1.0/24", "192.0.2.2")],
            &["10.42.1.0/24"],
            "node b has the pod range 10.42.1.128/25, which overlaps another node's",
        ),
        (
            &[announced("a", "10.42.1.0/24", "192.0.2.2"), announced("b", "10.42.2.0/24", "192.0.2.2")],
            &["10.42.1.0/24"],
            "node b announces the address 192.0.2.2 of another node",
        ),
    ];
    for (others, ranges, problem) in cases {
        let mut nodes: Vec<Arc<Node>> = others.iter().cloned().map(Arc::new).collect();
        nodes.push(Arc::new(own.clone()));
        let (peers, problems) = peers_of(&nodes, &own, "192.0.2.1".parse().unwrap(), Vxlan);
        assert_eq!(peers.iter().map(|p| p.range.to_string()).collect::<Vec<_>>(), *ranges, "{others:?}");
        assert_eq!(problems.len(), usize::from(!problem.is_empty()), "{problems:?}");
        assert!(problems.iter().all(|text| text.contains(problem)), "{problems:?}");
    }
}

fn vxlan(peers: &[(&str, &str)]) -> ForwardingTables {
    let peers: Vec<Peer> = peers.iter().map(|(range, address)| peer(range, address)).collect();
    ForwardingTables::of_vxlan(&peers, 7)
}

/// A short form of the steps: the operation, the table and the keys.
fn show(steps: &[TableChange]) -> Vec<String> {
    let show = |step: &TableChange| match step {
        TableChange::DeleteRoute(route) => format!("-route {} via {}", route.range, route.gateway.unwrap()),
        TableChange::DeleteNeighbour(address) => format!("-neighbour {address}"),
        TableChange::DeleteForwarding(mac) => format!("-forwarding {mac}"),
        TableChange::SetForwarding(mac, machine) => format!("forwarding {mac} {machine}"),
        TableChange::SetNeighbour(address, mac) => format!("neighbour {address} {mac}"),
        TableChange::AddRoute(route) => format!("+route {} via {}", route.range, route.gateway.unwrap()),
        TableChange::ReplaceRoute(route) => format!("route {} via {}", route.range, route.gateway.unwrap()),
    };
    steps.iter().map(show).collect()
}

#[test]
fn tables_change_by_what_differs_and_lead_nowhere_in_between() {
    let a = ("10.42.1.0/24", "192.0.2.1");
    let moved = ("10.42.1.0/24", "192.0.2.9");
    let other = ("10.42.2.0/24", "192.0.2.1");
    let join = [
        "forwarding 0a:58:0a:2a:01:00 192.0.2.1",
        "neighbour 10.42.1.0 0a:58:0a:2a:01:00",
        "+route 10.42.1.0/24 via 10.42.1.0",
    ];
    let leave = ["-route 10.42.1.0/24 via 10.42.1.0", "-neighbour 10.42.1.0", "-forwarding 0a:58:0a:2a:01:00"];
    let renumber = [
        leave[0],
        leave[1],
        leave[2],
        "forwarding 0a:58:0a:2a:02:00 192.0.2.1",
        "neighbour 10.42.2.0 0a:58:0a:2a:02:00",
        "+route 10.42.2.0/24 via 10.42.2.0",
    ];
    let cases: &[(ForwardingTables, ForwardingTables, &[&str])] = &[
        (vxlan(&[]), vxlan(&[a]), &join),
        (vxlan(&[a]), vxlan(&[a]), &[]),
        (vxlan(&[a]), vxlan(&[]), &leave),
        (vxlan(&[a]), vxlan(&[moved]), &["forwarding 0a:58:0a:2a:01:00 192.0.2.9"]),
        (vxlan(&[a]), vxlan(&[other]), &renumber),
    ];
    for (from, to, expected) in cases {
        assert_eq!(show(&from.steps_to(to)), *expected, "{from:?} → {to:?}");
    }
}

#[test]
fn host_gateway_routes_lead_to_neighbours_only() {
    let peers = [peer("10.42.1.0/24", "192.0.2.1"), peer("10.42.2.0/24", "198.51.100.1")];
    let gateway: IpAddr = "192.0.2.1".parse().unwrap();
    let links = BTreeMap::from([(gateway, 3)]);
    let (tables, problems) = ForwardingTables::of_host_gateway(&peers, &links);
    let route = Route { range: "10.42.1.0/24".parse().unwrap(), gateway: Some(gateway), link: 3, onlink: false };
    assert_eq!(tables.routes.values().collect::<Vec<_>>(), [&route]);
    assert!(tables.neighbours.is_empty() && tables.forwarding.is_empty());
    assert!(problems[0].contains("198.51.100.1 is not on a link") && problems[0].contains("use vxlan"), "{problems:?}");
    // With VXLAN, the same range has another route.
    let steps = tables.steps_to(&vxlan(&[("10.42.1.0/24", "192.0.2.1")]));
    assert_eq!(show(&steps)[2..], ["route 10.42.1.0/24 via 10.42.1.0"]);
}
