//! From Services and EndpointSlices to rules, without a kernel.

use std::collections::BTreeSet;
use std::sync::Arc;

use component_helpers::services::{EndpointSlice, Service};
use families::Family;
use ipnet::IpNet;
use proxy::model::{PortRules, compute_ports};
use proxy::node::ThisNode;
use proxy::rules::compute_ruleset;
use proxy::ruleset::{NftMap, Ruleset, table};
use proxy::types::Node;
use serde_json::{Value, json};

fn cidr(family: Family) -> IpNet {
    match family {
        Family::V4 => "10.42.0.0/16",
        Family::V6 => "fd42::/48",
    }
    .parse()
    .unwrap()
}

fn service(spec: Value) -> Service {
    let mut all = json!({ "clusterIP": "10.43.0.9", "ports": [{ "name": "http", "protocol": "TCP", "port": 80 }] });
    merge(&mut all, spec);
    serde_json::from_value(json!({ "metadata": { "namespace": "ns", "name": "web" }, "spec": all })).unwrap()
}

fn merge(into: &mut Value, from: Value) {
    for (key, value) in from.as_object().unwrap() {
        into[key] = value.clone();
    }
}

/// The node `here` of the zone `a`, with an external address that a cloud translates.
fn here() -> ThisNode {
    let addresses = json!([
        { "type": "Hostname", "address": "here" },
        { "type": "InternalIP", "address": "172.21.0.1" },
        { "type": "ExternalIP", "address": "198.51.100.1" },
    ]);
    let labels = json!({ "topology.kubernetes.io/zone": "a" });
    let node = json!({ "metadata": { "name": "here", "labels": labels }, "status": { "addresses": addresses } });
    ThisNode::new("here", Some(&serde_json::from_value::<Node>(node).unwrap()))
}

/// Endpoints as `address@node` with flags: `!` not ready, `~` terminating but serving.
fn slice(endpoints: &[&str]) -> Arc<EndpointSlice> {
    let endpoints = endpoints.iter().map(|text| {
        let (address, node) = text.trim_end_matches(['!', '~']).split_once('@').unwrap();
        let conditions = match text.chars().last() {
            Some('!') => json!({ "ready": false, "serving": false, "terminating": false }),
            Some('~') => json!({ "ready": false, "serving": true, "terminating": true }),
            _ => json!({ "ready": true }),
        };
        json!({ "addresses": [address], "nodeName": node, "conditions": conditions })
    });
    let slice = json!({
        "metadata": { "namespace": "ns", "name": "web-1", "labels": { "kubernetes.io/service-name": "web" } },
        "addressType": "IPv4",
        "endpoints": endpoints.collect::<Vec<_>>(),
        "ports": [{ "name": "http", "protocol": "TCP", "port": 8080 }],
    });
    Arc::new(serde_json::from_value(slice).unwrap())
}

fn ports(spec: Value, endpoints: &[&str]) -> Vec<PortRules> {
    compute_ports(Family::V4, &service(spec), &[slice(endpoints)], &here(), &BTreeSet::new())
}

fn ruleset(spec: Value, endpoints: &[&str]) -> Ruleset {
    compute_ruleset(&ports(spec, endpoints), cidr(Family::V4))
}

/// The rules of the only chain of this kind.
fn chain(ruleset: &Ruleset, kind: &str) -> Option<String> {
    let mut found = ruleset.chains.iter().filter(|(name, _)| name.starts_with(&format!("{kind}-")));
    let rules = found.next().map(|(_, rules)| rules.join("\n"));
    assert!(found.next().is_none());
    rules
}

#[test]
fn endpoints_on_unreachable_machines_are_the_last_resort() {
    let unreachable = reachability::UnreachablePeers::new(["dead".to_owned()], ["172.21.0.9".parse().unwrap()]);
    let node = ThisNode { unreachable: unreachable.with_lossy(["lossy".to_owned()], []), ..here() };
    for (endpoints, expected) in [
        (["10.42.0.1@dead", "10.42.0.2@there"], "10.42.0.2"),
        (["10.42.0.1@dead", "10.42.0.2@there~"], "10.42.0.2"),
        (["10.42.0.1@dead", "10.42.0.2@there!"], "10.42.0.1"),
        (["10.42.0.1@lossy", "10.42.0.2@there"], "10.42.0.2"),
        (["10.42.0.1@lossy", "10.42.0.2@there~"], "10.42.0.1"),
        (["10.42.0.1@lossy", "10.42.0.2@dead"], "10.42.0.1"),
        (["172.21.0.8@", "172.21.0.9@"], "172.21.0.8"),
    ] {
        let ports = compute_ports(Family::V4, &service(json!({})), &[slice(&endpoints)], &node, &BTreeSet::new());
        let chosen: Vec<String> = ports[0].cluster.iter().map(|target| target.address.to_string()).collect();
        assert_eq!(chosen, [expected], "{endpoints:?}");
    }
}

#[test]
fn endpoints_are_chosen_by_state_and_place() {
    let addresses = |endpoints: &[&str]| {
        let port = &ports(json!({}), endpoints)[0];
        let show = |targets: &[proxy::model::EndpointTarget]| {
            targets.iter().map(|t| t.address.to_string()).collect::<Vec<_>>().join(",")
        };
        (show(&port.cluster), show(&port.local))
    };
    for (endpoints, cluster, local) in [
        (&["10.42.0.1@here", "10.42.1.1@there"][..], "10.42.0.1,10.42.1.1", "10.42.0.1"),
        (&["10.42.0.1@here!", "10.42.1.1@there"], "10.42.1.1", ""),
        // A terminating endpoint is used only if there is no other, separately for each list.
        (&["10.42.0.1@here~", "10.42.1.1@there"], "10.42.1.1", "10.42.0.1"),
        (&["10.42.0.1@here~", "10.42.1.1@there!"], "10.42.0.1", "10.42.0.1"),
        (&[], "", ""),
    ] {
        assert_eq!(addresses(endpoints), (cluster.to_owned(), local.to_owned()), "{endpoints:?}");
    }
}

#[test]
fn hints_are_followed_if_all_ready_endpoints_have_them() {
    type Names = &'static [&'static str];
    /// Whether the endpoint is ready, and the nodes and the zones of its hints.
    type Hinted = (bool, Names, Names);
    let cases: [(&[Hinted], &str); 10] = [
        (&[(true, &[], &["a"]), (true, &[], &["b"])], "1"),
        (&[(true, &[], &["b", "a"]), (true, &[], &["a"])], "1,2"),
        // One without a hint, or none for this zone: any endpoint will do.
        (&[(true, &[], &["a"]), (true, &[], &[])], "1,2"),
        (&[(true, &[], &["b"]), (true, &[], &["c"])], "1,2"),
        // Endpoints that are not ready do not count.
        (&[(true, &[], &["a"]), (true, &[], &["b"]), (false, &[], &[])], "1"),
        (&[(false, &[], &["a"]), (true, &[], &["b"])], "2"),
        // Nodes come before zones.
        (&[(true, &["here"], &["a"]), (true, &["there"], &["a"])], "1"),
        (&[(true, &["other"], &["a"]), (true, &["there"], &["b"])], "1"),
        (&[(true, &["here"], &["b"]), (true, &[], &["a"])], "2"),
        (&[], ""),
    ];
    for (endpoints, expected) in cases {
        let named = |names: Names| names.iter().map(|name| json!({ "name": name })).collect::<Vec<_>>();
        let endpoint = |(number, (ready, nodes, zones)): (usize, &Hinted)| {
            json!({
                "addresses": [format!("10.42.0.{}", number + 1)], "conditions": { "ready": ready },
                "hints": { "forNodes": named(nodes), "forZones": named(zones) },
            })
        };
        let slice: EndpointSlice = serde_json::from_value(json!({
            "addressType": "IPv4", "ports": [{ "name": "http", "protocol": "TCP", "port": 8080 }],
            "endpoints": endpoints.iter().enumerate().map(endpoint).collect::<Vec<_>>(),
        }))
        .unwrap();
        let ports = compute_ports(Family::V4, &service(json!({})), &[Arc::new(slice)], &here(), &BTreeSet::new());
        let chosen: Vec<_> =
            ports[0].cluster.iter().map(|target| target.address.to_string().replace("10.42.0.", "")).collect();
        assert_eq!(chosen.join(","), expected, "{endpoints:?}");
    }
}

#[test]
fn external_addresses_of_this_node_are_served_at_its_internal_ones() {
    for (given, served) in [
        (&["198.51.100.1", "198.51.100.2"][..], &["198.51.100.1", "198.51.100.2", "172.21.0.1"][..]),
        (&["198.51.100.2"], &["198.51.100.2"]),
        (&["172.21.0.1"], &["172.21.0.1"]),
    ] {
        let mut service = service(json!({}));
        let ingress: Vec<_> = given.iter().map(|ip| json!({ "ip": ip })).collect();
        service.status = serde_json::from_value(json!({ "loadBalancer": { "ingress": ingress } })).unwrap();
        let ports = compute_ports(Family::V4, &service, &[], &here(), &BTreeSet::new());
        let addresses: Vec<_> = ports[0].load_balancer_ips.iter().map(ToString::to_string).collect();
        assert_eq!(addresses, served);
    }
}

#[test]
fn services_without_rules() {
    for spec in [
        json!({ "clusterIP": "None" }),
        json!({ "clusterIP": "" }),
        json!({ "type": "ExternalName", "clusterIP": "" }),
        json!({ "clusterIP": "fd00::1" }),
    ] {
        assert!(ports(spec.clone(), &["10.42.0.1@here"]).is_empty(), "{spec}");
    }
    let own = BTreeSet::from(["10.43.0.9".parse().unwrap()]);
    assert!(
        compute_ports(Family::V4, &service(json!({})), &[], &here(), &own).is_empty(),
        "answered by this node itself"
    );
}

#[test]
fn a_cluster_ip_leads_to_any_endpoint() {
    let rules = ruleset(json!({}), &["10.42.0.1@here", "10.42.1.1@there"]);
    let elements = &rules.elements[&NftMap::ServiceIps];
    assert!(elements["10.43.0.9 . tcp . 80"].starts_with("goto service-"));
    let service = chain(&rules, "service").unwrap();
    let choice =
        "numgen random mod 2 0 meta l4proto tcp dnat ip to 10.42.0.1:8080\nmeta l4proto tcp dnat ip to 10.42.1.1:8080";
    assert!(service.contains(choice), "{service}");
    assert!(service.contains("ip daddr 10.43.0.9 ip saddr != 10.42.0.0/16 jump mark-for-masquerade"), "{service}");
    assert!(rules.elements[&NftMap::Hairpin].contains_key("10.42.0.1 . 10.42.0.1"));
    assert_eq!(chain(&rules, "external"), None);
    assert_eq!(chain(&rules, "local"), None);
    let many: Vec<String> = (1..=9).map(|last| format!("10.42.0.{last}@here")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let service = chain(&ruleset(json!({}), &many), "service").unwrap();
    assert!(service.contains("numgen random mod 9 map { 0 : 10.42.0.1 . 8080, 1 : 10.42.0.2 . 8080, "), "{service}");
}

#[test]
fn nothing_to_connect_to_is_refused_and_nothing_here_is_dropped() {
    let node_port = json!({ "ports": [{ "name": "http", "port": 80, "nodePort": 30080 }] });
    let rules = ruleset(node_port, &[]);
    assert_eq!(rules.elements[&NftMap::UnusableServiceIps]["10.43.0.9 . tcp . 80"], "goto reject-chain");
    assert_eq!(rules.elements[&NftMap::UnusableNodePorts]["tcp . 30080"], "goto reject-chain");
    assert!(!rules.elements.contains_key(&NftMap::ServiceIps) && rules.chains.is_empty());
    let rules = ruleset(json!({ "internalTrafficPolicy": "Local" }), &["10.42.1.1@there"]);
    assert_eq!(rules.elements[&NftMap::UnusableServiceIps]["10.43.0.9 . tcp . 80"], "drop");
}

#[test]
fn external_traffic_is_masqueraded_unless_it_stays_local() {
    let spec = |policy: &str| {
        json!({
            "type": "LoadBalancer", "externalTrafficPolicy": policy, "externalIPs": ["192.0.2.7"],
            "ports": [{ "name": "http", "port": 80, "nodePort": 30080 }],
        })
    };
    let rules = ruleset(spec("Cluster"), &["10.42.0.1@here", "10.42.1.1@there"]);
    assert!(rules.elements[&NftMap::NodePorts]["tcp . 30080"].starts_with("goto external-"));
    assert!(rules.elements[&NftMap::ServiceIps]["192.0.2.7 . tcp . 80"].starts_with("goto external-"));
    assert!(chain(&rules, "external").unwrap().starts_with("jump mark-for-masquerade\ngoto service-"));

    let rules = ruleset(spec("Local"), &["10.42.0.1@here", "10.42.1.1@there"]);
    assert!(chain(&rules, "external").unwrap().contains("\nfib saddr type != local goto local-"));
    assert!(chain(&rules, "local").unwrap().contains("dnat ip to 10.42.0.1:8080"));
    let rules = ruleset(spec("Local"), &["10.42.1.1@there"]);
    assert!(chain(&rules, "external").unwrap().contains("\nfib saddr type != local drop\n"));
    assert_eq!(chain(&rules, "local"), None);
}

#[test]
fn load_balancer_addresses_can_be_fenced() {
    let mut service = service(json!({ "loadBalancerSourceRanges": [" 198.51.100.0/24", "nonsense; drop"] }));
    service.status = serde_json::from_value(json!({ "loadBalancer": { "ingress": [
        { "ip": "192.0.2.8" }, { "ip": "192.0.2.9", "ipMode": "Proxy" },
    ] } }))
    .unwrap();
    let ports = compute_ports(Family::V4, &service, &[slice(&["10.42.0.1@here"])], &here(), &BTreeSet::new());
    let rules = compute_ruleset(&ports, cidr(Family::V4));
    assert!(rules.elements[&NftMap::ServiceIps]["192.0.2.8 . tcp . 80"].starts_with("goto firewall-"));
    assert!(!rules.elements[&NftMap::ServiceIps].contains_key("192.0.2.9 . tcp . 80"));
    assert!(chain(&rules, "firewall").unwrap().starts_with("ip saddr != { 198.51.100.0/24 } drop\n"));
}

#[test]
fn a_small_change_makes_a_small_script() {
    let before = ruleset(json!({}), &["10.42.0.1@here"]);
    assert_eq!(before.script_to(&before.clone(), &table(Family::V4)), None);
    let after = ruleset(json!({}), &["10.42.0.1@here", "10.42.1.1@there"]);
    let script = before.script_to(&after, &table(Family::V4)).unwrap();
    let verbs: Vec<_> = script.lines().map(|line| line.split(' ').take(2).collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(verbs, ["flush chain", "add rule", "add rule", "add rule", "add element"], "{script}");
    let gone = before.script_to(&Ruleset::default(), &table(Family::V4)).unwrap();
    assert!(gone.lines().last().unwrap().starts_with("delete chain"), "what refers to a chain goes first: {gone}");
}

#[test]
fn each_family_has_its_own_rules() {
    let mut service = service(json!({
        "type": "LoadBalancer", "clusterIPs": ["10.43.0.9", "fd43::9"], "externalIPs": ["192.0.2.7", "2001:db8::7"],
        "sessionAffinity": "ClientIP", "loadBalancerSourceRanges": ["2001:db8:1::/48"],
        "ports": [{ "name": "http", "port": 80, "nodePort": 30080 }],
    }));
    let ingress = json!([{ "ip": "192.0.2.8" }, { "ip": "2001:db8::8" }]);
    service.status = serde_json::from_value(json!({ "loadBalancer": { "ingress": ingress } })).unwrap();
    let mut v6 = (*slice(&["fd42::1@here"])).clone();
    v6.address_type = "IPv6".to_owned();
    let slices = [slice(&["10.42.0.1@here"]), Arc::new(v6)];
    let rules = Family::BOTH.map(|family| {
        let ports = compute_ports(family, &service, &slices, &here(), &BTreeSet::new());
        compute_ruleset(&ports, cidr(family))
    });
    let keys = |rules: &Ruleset, map| rules.elements[&map].keys().cloned().collect::<Vec<_>>();
    let [v4, v6] = rules;
    assert_eq!(keys(&v4, NftMap::ServiceIps), ["10.43.0.9 . tcp . 80", "192.0.2.7 . tcp . 80", "192.0.2.8 . tcp . 80"]);
    assert_eq!(
        keys(&v6, NftMap::ServiceIps),
        ["2001:db8::7 . tcp . 80", "2001:db8::8 . tcp . 80", "fd43::9 . tcp . 80"]
    );
    assert_eq!(keys(&v4, NftMap::NodePorts), keys(&v6, NftMap::NodePorts));
    assert!(chain(&v4, "endpoint").unwrap().ends_with("dnat ip to 10.42.0.1:8080"));
    assert!(chain(&v6, "endpoint").unwrap().ends_with("dnat ip6 to [fd42::1]:8080"));
    // Ranges of only one family keep out all clients of the other.
    assert!(chain(&v4, "firewall").unwrap().starts_with("drop\n"));
    assert!(chain(&v6, "firewall").unwrap().starts_with("ip6 saddr != { 2001:db8:1::/48 } drop\n"));
}

#[test]
fn only_a_load_balancer_of_this_node_takes_its_free_addresses() {
    for (published, listener, expected) in [
        ("172.21.0.1", "0.0.0.0:22", "Some([10.43.0.10])"),
        ("198.51.100.1", "127.0.0.1:80", "Some([127.0.0.1, 10.43.0.10])"),
        ("172.21.0.1", "0.0.0.0:80", "None"),
        ("172.21.0.2", "0.0.0.0:22", "None"),
    ] {
        let mut service = service(json!({ "type": "LoadBalancer" }));
        service.status =
            serde_json::from_value(json!({ "loadBalancer": { "ingress": [{ "ip": published }] } })).unwrap();
        let mut node = here();
        node.listeners.0.insert((nft::Protocol::Tcp, listener.parse().unwrap()));
        let ports = compute_ports(Family::V4, &service, &[], &node, &["10.43.0.10".parse().unwrap()].into());
        assert_eq!(format!("{:?}", ports[0].on_node_except), expected, "{published} {listener}");
    }
}

#[test]
fn an_address_that_a_new_pod_has_taken_is_no_longer_local() {
    for endpoints in [["10.42.0.1@here~", "10.42.0.1@there"], ["10.42.0.1@there", "10.42.0.1@here!"]] {
        let port = &ports(json!({}), &endpoints)[0];
        assert_eq!((port.cluster.len(), port.local.len()), (1, 0), "{endpoints:?}");
    }
}

#[test]
fn a_terminating_endpoint_serves_unless_it_denies_that() {
    let mut slice = Arc::unwrap_or_clone(slice(&["10.42.0.1@here~", "10.42.1.1@there"]));
    slice.endpoints[0].conditions.serving = None;
    slice.ports[0].protocol = "UDP".into();
    let service = service(json!({ "ports": [{ "name": "http", "protocol": "UDP", "port": 80 }] }));

    let port = &compute_ports(Family::V4, &service, &[Arc::new(slice)], &here(), &BTreeSet::new())[0];
    assert_eq!(port.local.len(), 1);
    assert_eq!(port.draining, port.local);
}

#[test]
fn ranges_that_admit_the_node_admit_the_load_balancers_own_addresses() {
    for (range, expected) in [("172.21.0.0/24", "172.21.0.0/24 192.0.2.7 192.0.2.8"), ("10.0.0.0/8", "10.0.0.0/8")] {
        let mut service = service(json!({ "loadBalancerSourceRanges": [range] }));
        let addresses = json!([{ "ip": "192.0.2.7" }, { "ip": "192.0.2.8" }]);
        service.status.load_balancer.ingress = serde_json::from_value(addresses).unwrap();

        let port = compute_ports(Family::V4, &service, &[], &here(), &BTreeSet::new()).remove(0);
        assert_eq!(port.source_ranges.unwrap().join(" "), expected);
    }
}

#[test]
fn a_new_time_for_affinity_changes_no_set() {
    let [short, long] = [10, 20].map(|seconds| {
        let config = json!({ "clientIP": { "timeoutSeconds": seconds } });
        ruleset(json!({ "sessionAffinity": "ClientIP", "sessionAffinityConfig": config }), &["10.42.0.1@here"])
    });
    assert_eq!(short.sets, long.sets);
    assert!(chain(&long, "endpoint").unwrap().contains("timeout 20s"));
}

#[test]
fn load_balancers_leave_a_node_that_is_being_deleted() {
    let node = json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } });
    assert!(serde_json::from_value::<Node>(node).unwrap().repels_load_balancers());
    assert!(!Node::default().repels_load_balancers());
}
