use serde_json::{Value, json};

use super::*;

/// A ready node `n1`, `n2`… with the internal address `10.0.0.<number>`.
fn node(number: u8) -> Value {
    json!({
        "metadata": { "name": format!("n{number}"), "labels": {} },
        "status": {
            "addresses": [
                { "type": "InternalIP", "address": format!("10.0.0.{number}") },
                { "type": "InternalIP", "address": format!("fd00::{number}") },
                { "type": "Hostname", "address": format!("n{number}") },
            ],
            "conditions": [{ "type": "Ready", "status": "True" }],
            "daemonEndpoints": { "kubeletEndpoint": { "Port": 10250 } },
        },
    })
}

fn labelled(number: u8, labels: &[(&str, &str)]) -> Value {
    let mut node = node(number);
    for (key, value) in labels {
        node["metadata"]["labels"][key] = (*value).into();
    }
    node
}

fn with_external(number: u8) -> Value {
    let mut node = node(number);
    let address = json!({ "type": "ExternalIP", "address": format!("192.0.2.{number}") });
    node["status"]["addresses"].as_array_mut().unwrap().push(address);
    node
}

fn not_ready(number: u8) -> Value {
    let mut node = node(number);
    node["status"]["conditions"][0]["status"] = "Unknown".into();
    node
}

fn hosts(nodes: Vec<Value>) -> Vec<LoadBalancerHost> {
    nodes.into_iter().map(|node| LoadBalancerHost::new(&serde_json::from_value(node).unwrap())).collect()
}

/// A Service that was created in this second.
fn service(name: &str, second: u8, spec: &Value) -> Value {
    let mut all = json!({ "type": "LoadBalancer", "ports": [{ "protocol": "TCP", "port": 80 }] });
    for (key, value) in spec.as_object().unwrap() {
        all[key] = value.clone();
    }
    json!({
        "metadata": {
            "name": name, "namespace": "ns", "creationTimestamp": format!("2026-01-01T00:00:{second:02}Z"), "labels": {},
        },
        "spec": all,
    })
}

/// Adds addresses to the status, written by `manager`.
fn having(mut service: Value, manager: &str, addresses: &[&str]) -> Value {
    service["metadata"]["managedFields"] = json!([{ "manager": manager, "subresource": "status" }]);
    let ingress: Vec<_> = addresses.iter().map(|ip| json!({ "ip": ip, "ipMode": "VIP" })).collect();
    service["status"] = json!({ "loadBalancer": { "ingress": ingress } });
    service
}

/// Plans for these Services, whose endpoints are on `n1`. Each line: name, addresses and obstacle.
fn planned(services: Vec<Value>, hosts: &[LoadBalancerHost]) -> Vec<String> {
    planned_with(services, None, hosts)
}

/// The same with an Ingress, whose obstacle comes last.
fn planned_with(services: Vec<Value>, ingress: Option<&Ingress>, hosts: &[LoadBalancerHost]) -> Vec<String> {
    let services = services.into_iter().map(|service| Arc::new(serde_json::from_value(service).unwrap())).collect();
    let reserved = BTreeSet::from([HostPort::new(6443, "TCP"), HostPort::new(8472, "UDP")]);
    let settings = LoadBalancerSettings { reserved, ..LoadBalancerSettings::default() };
    let plan = plan(services, Vec::new(), ingress, hosts, &settings, |_| BTreeSet::from(["n1".to_owned()]));
    let line = |assignment: &AddressAssignment| {
        let addresses: Vec<_> = assignment.addresses.iter().map(ToString::to_string).collect();
        let text = format!("{} {}", assignment.service.metadata.name, addresses.join(","));
        assignment.obstacle.iter().fold(text, |text, obstacle| format!("{text} ({obstacle})"))
    };
    plan.assignments.iter().map(line).chain(plan.ingress_obstacle).collect()
}

#[test]
fn a_node_without_pod_network_is_the_last_resort() {
    let mut faulty = node(2);
    faulty["status"]["conditions"]
        .as_array_mut()
        .unwrap()
        .push(json!({ "type": "PodNetworkUnreachable", "status": "True" }));
    for (other, is_published) in [(node(1), false), (not_ready(1), true)] {
        let lines = planned(vec![service("web", 1, &json!({}))], &hosts(vec![other, faulty.clone()]));
        assert_eq!(lines[0].contains("10.0.0.2"), is_published, "{lines:?}");
    }
}

#[test]
fn a_node_behind_nat_is_published_only_on_request() {
    let enabled = labelled(2, &[("svccontroller.k3s.cattle.io/enablelb", "true")]);
    for (mut remote, address, is_published) in
        [(node(2), "10.0.0.2", false), (with_external(2), "192.0.2.2", true), (enabled, "10.0.0.2", true)]
    {
        remote["metadata"]["annotations"] = json!({ "coracle.io/behind-nat": "true" });
        let lines = planned(vec![service("web", 1, &json!({}))], &hosts(vec![node(1), remote]));
        assert_eq!(lines[0].contains(address), is_published, "{lines:?}");
    }
}

#[test]
fn a_service_gets_the_addresses_of_the_nodes() {
    const ENABLED: (&str, &str) = ("svccontroller.k3s.cattle.io/enablelb", "true");
    const EXCLUDED: (&str, &str) = ("node.kubernetes.io/exclude-from-external-load-balancers", "");
    for (nodes, spec, addresses) in [
        (vec![], json!({}), ""),
        (vec![node(2), node(1)], json!({}), "10.0.0.1,10.0.0.2"),
        (vec![node(1), not_ready(2)], json!({}), "10.0.0.1"),
        (vec![node(1), with_external(2)], json!({}), "192.0.2.2"),
        (vec![node(1), with_external(2)], json!({ "externalTrafficPolicy": "Local" }), "10.0.0.1"),
        (vec![node(1), node(2)], json!({ "externalTrafficPolicy": "Local" }), "10.0.0.1"),
        (vec![node(2)], json!({ "externalTrafficPolicy": "Local" }), ""),
        (vec![node(1), labelled(2, &[ENABLED])], json!({}), "10.0.0.2"),
        (vec![node(1), labelled(2, &[(ENABLED.0, "false")])], json!({}), "10.0.0.1,10.0.0.2"),
        (vec![node(1), labelled(2, &[EXCLUDED])], json!({}), "10.0.0.1"),
        (vec![node(1)], json!({ "ipFamilies": ["IPv6"] }), "fd00::1"),
        (vec![node(1)], json!({ "ipFamilies": ["IPv4", "IPv6"] }), "10.0.0.1,fd00::1"),
    ] {
        let shown = format!("{nodes:?} {spec}");
        assert_eq!(planned(vec![service("s", 0, &spec)], &hosts(nodes)), [format!("s {addresses}")], "{shown}");
    }
}

#[test]
fn other_services_are_left_alone() {
    let hosts = hosts(vec![node(1)]);
    let other = json!({ "type": "ClusterIP" });
    let mut deleted = service("deleted", 0, &json!({}));
    deleted["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    for (service, expected) in [
        (service("plain", 0, &other), None),
        (service("class", 0, &json!({ "loadBalancerClass": "example.com/lb" })), None),
        (deleted, None),
        (having(service("metal", 0, &json!({})), "metallb", &["192.0.2.80"]), None),
        (having(service("metal", 0, &other), "metallb", &["192.0.2.80"]), None),
        (having(service("ours", 0, &json!({})), "servicelb", &["10.0.0.7"]), Some("ours 10.0.0.1")),
        (having(service("changed", 0, &other), "servicelb", &["10.0.0.1"]), Some("changed ")),
    ] {
        let shown = service.to_string();
        let mut planned = planned(vec![service], &hosts);
        assert_eq!(planned.pop().as_deref(), expected, "{shown}");
    }
}

#[test]
fn a_port_belongs_to_the_oldest_service() {
    let taken = "port 80/TCP of the nodes is taken by the older Service ns/old";
    let old = |spec| service("old", 1, &spec);
    let new = |spec| service("new", 2, &spec);
    let ports = |ports: &[(&str, u16)]| {
        let port = |(protocol, port): &(&str, u16)| json!({ "protocol": protocol, "port": port });
        json!({ "ports": ports.iter().map(port).collect::<Vec<_>>() })
    };
    let all = "10.0.0.1,10.0.0.2";
    for (services, expected) in [
        (vec![new(json!({})), old(json!({}))], [format!("old {all}"), format!("new  ({taken})")]),
        (vec![old(json!({})), new(ports(&[("UDP", 80)]))], [format!("old {all}"), format!("new {all}")]),
        // A Service gets a node with all of its ports or not at all.
        (
            vec![old(json!({})), new(ports(&[("TCP", 81), ("TCP", 80)]))],
            [format!("old {all}"), format!("new  ({taken})")],
        ),
        // It keeps the ports of nodes that have no endpoint at the moment.
        (
            vec![old(json!({ "externalTrafficPolicy": "Local" })), new(json!({}))],
            ["old 10.0.0.1".to_owned(), format!("new  ({taken})")],
        ),
        // Of two Services of the same second, the one with an address is older.
        (
            vec![service("a", 1, &json!({})), having(old(json!({})), "servicelb", &["10.0.0.1"])],
            [format!("old {all}"), format!("a  ({taken})")],
        ),
        // What the younger one has does not count.
        (
            vec![old(json!({})), having(new(json!({})), "servicelb", &["10.0.0.1"])],
            [format!("old {all}"), format!("new  ({taken})")],
        ),
    ] {
        assert_eq!(planned(services, &hosts(vec![node(1), node(2)])), expected);
    }
}

#[test]
fn services_of_different_pools_share_a_port() {
    let pool = "svccontroller.k3s.cattle.io/lbpool";
    let enabled = ("svccontroller.k3s.cattle.io/enablelb", "true");
    let hosts = hosts(vec![labelled(1, &[enabled, (pool, "a")]), labelled(2, &[enabled, (pool, "b")]), node(3)]);
    let of = |name: &str, second: u8, value: &str| {
        let mut service = service(name, second, &json!({}));
        service["metadata"]["labels"][pool] = value.into();
        service
    };
    let rest = service("rest", 3, &json!({}));
    assert_eq!(
        planned(vec![of("one", 1, "a"), of("two", 2, "b"), rest], &hosts),
        ["one 10.0.0.1", "two 10.0.0.2", "rest  (port 80/TCP of the nodes is taken by the older Service ns/one)"]
    );
}

#[test]
fn ports_of_the_cluster_are_refused() {
    for (protocol, port, refused) in [
        ("TCP", 6443, true),
        ("TCP", 10250, true),
        ("UDP", 8472, true),
        ("TCP", 8472, false),
        ("UDP", 6443, false),
        ("TCP", 443, false),
    ] {
        let spec = json!({ "ports": [{ "protocol": protocol, "port": port }] });
        let expected = match refused {
            true => format!("s  (port {port}/{protocol} of the nodes is used by the cluster itself)"),
            false => "s 10.0.0.1".to_owned(),
        };
        assert_eq!(planned(vec![service("s", 0, &spec)], &hosts(vec![node(1)])), [expected]);
    }
}

#[test]
fn ingresses_have_their_ports_on_the_nodes_that_serve_them() {
    let web = "port 80/TCP of the nodes is taken by the older";
    for (second, served_at, expected) in [
        (1, "10.0.0.1", vec![format!("s 10.0.0.2 ({web} Ingress ns/i)")]),
        (3, "10.0.0.1", vec!["s 10.0.0.1,10.0.0.2".to_owned(), format!("{web} Service ns/s")]),
        (1, "192.0.2.80", vec!["s 10.0.0.1,10.0.0.2".to_owned()]),
    ] {
        let ingress = having(service("i", second, &json!({})), "", &[served_at]);
        let ingress: Ingress = serde_json::from_value(ingress).unwrap();
        let services = vec![service("s", 2, &json!({}))];
        assert_eq!(planned_with(services, Some(&ingress), &hosts(vec![node(1), node(2)])), expected);
    }
}

#[test]
fn only_services_with_local_traffic_share_the_nodes_if_there_is_a_pool() {
    let settings = LoadBalancerSettings {
        pool: vec!["192.0.2.100".parse().unwrap()..="192.0.2.101".parse().unwrap()],
        ..LoadBalancerSettings::default()
    };
    let services = [
        service("old", 1, &json!({})),
        service("new", 2, &json!({})),
        service("local", 3, &json!({ "externalTrafficPolicy": "Local" })),
        having(service("plain", 4, &json!({ "type": "ClusterIP" })), "servicelb", &["192.0.2.100"]),
    ];
    let services = services.map(|service| Arc::new(serde_json::from_value(service).unwrap())).into();
    let plan =
        plan(services, Vec::new(), None, &hosts(vec![node(1)]), &settings, |_| BTreeSet::from(["n1".to_owned()]));
    let addresses = plan.assignments.iter().map(|one| (one.service.metadata.name.as_str(), one.addresses.clone()));
    let address = |text: &str| vec![text.parse::<IpAddr>().unwrap()];
    assert_eq!(
        addresses.collect::<Vec<_>>(),
        [
            ("old", address("192.0.2.100")),
            ("new", address("192.0.2.101")),
            ("local", address("10.0.0.1")),
            ("plain", vec![])
        ]
    );
}

#[test]
fn a_chosen_address_is_given_or_explained() {
    let pool = vec!["192.0.2.100".parse().unwrap()..="192.0.2.110".parse().unwrap()];
    for (pool, chosen, given, obstacle) in [
        (pool.clone(), "192.0.2.105", "192.0.2.105", None),
        (pool, "192.0.2.9", "10.0.0.1", Some("is not in the pool")),
        (Vec::new(), "192.0.2.105", "10.0.0.1", Some("needs a pool")),
        (Vec::new(), "10.0.0.1", "10.0.0.1", None),
    ] {
        let local = service("s", 0, &json!({ "externalTrafficPolicy": "Local", "loadBalancerIP": chosen }));
        let services = vec![Arc::new(serde_json::from_value(local).unwrap())];
        let settings = LoadBalancerSettings { pool, ..LoadBalancerSettings::default() };
        let plan = plan(services, Vec::new(), None, &hosts(vec![node(1)]), &settings, |_| ["n1".to_owned()].into());
        let found = &plan.assignments[0];
        assert_eq!(found.addresses[0].to_string(), given);
        assert_eq!(found.announced_locally().is_some(), given == "192.0.2.105");
        assert_eq!(found.obstacle.as_ref().map(|text| text.contains(obstacle.unwrap())), obstacle.map(|_| true));
    }
}

#[test]
fn settings_of_other_load_balancers_are_named() {
    let mut annotated = service("s", 0, &json!({ "loadBalancerIP": "192.0.2.1" }));
    annotated["metadata"]["annotations"] = json!({
        "metallb.io/address-pool": "a", "metallb.io/ip-allocated-from-pool": "a", "kube-vip.io/loadbalancerIPs": "192.0.2.2",
    });
    let annotated: Service = serde_json::from_value(annotated).unwrap();
    let expected = [
        "the load balancer does not implement the annotation metallb.io/address-pool",
        "kube-vip.io/loadbalancerIPs chooses other addresses than spec.loadBalancerIP, and comes first",
    ];
    assert_eq!(Vec::from_iter(annotated.ignored_settings()), expected);
}

#[test]
fn only_other_addresses_are_written() {
    for (current, is_new) in [(&["10.0.0.1"][..], false), (&["10.0.0.2"], true), (&[], true), (&["10.0.0.1", ""], true)]
    {
        let service = having(service("s", 0, &json!({})), "servicelb", current);
        let service = Arc::new(serde_json::from_value(service).unwrap());
        let assignment = AddressAssignment {
            service,
            addresses: vec!["10.0.0.1".parse().unwrap()],
            obstacle: None,
            is_pooled: false,
        };
        assert_eq!(assignment.is_new(), is_new, "{current:?}");
    }
}

#[test]
fn gateways_share_the_pool_with_services() {
    let mut nodes = vec![labelled(1, &[("node-role.kubernetes.io/control-plane", "true")]), node(2)];
    for (number, node) in (1..).zip(&mut nodes) {
        node["status"]["addresses"][0]["address"] = format!("192.0.2.{number}").into();
    }
    let pool = vec!["192.0.2.0".parse().unwrap()..="192.0.2.9".parse().unwrap()];
    let settings = LoadBalancerSettings { pool, ..LoadBalancerSettings::default() };
    let list = |values: &[&str]| values.iter().map(|value| json!({ "value": value })).collect::<Vec<_>>();
    let gateway = |name: &str, chosen: &[&str], has: &[&str]| {
        let metadata = json!({ "name": name, "namespace": "ns" });
        let spec = json!({ "addresses": list(chosen) });
        let status = json!({ "addresses": list(has) });
        json!({ "metadata": metadata, "spec": spec, "status": status })
    };
    let mut foreign = gateway("a", &[], &["192.0.2.8"]);
    foreign["spec"]["addresses"] = json!([{ "type": "Hostname", "value": "a.example" }]);
    let mut annotated = gateway("a", &[], &["192.0.2.3"]);
    annotated["spec"]["infrastructure"] = json!({ "annotations": { "metallb.io/loadBalancerIPs": "192.0.2.8" } });
    // The Service `s` has 192.0.2.5.
    for (gateways, expected) in [
        (vec![gateway("a", &[], &[]), gateway("b", &[], &[])], vec!["a 192.0.2.3", "b 192.0.2.4"]),
        (vec![gateway("a", &[], &[]), gateway("b", &[""], &["192.0.2.3"])], vec!["a 192.0.2.4", "b 192.0.2.3"]),
        (vec![gateway("a", &[], &["192.0.2.5"])], vec!["a 192.0.2.3"]),
        (vec![gateway("a", &[], &["192.0.2.1"])], vec!["a 192.0.2.3"]),
        (vec![gateway("a", &["192.0.2.8"], &["192.0.2.3"])], vec!["a 192.0.2.8"]),
        (vec![gateway("a", &["192.0.2.1"], &[])], vec!["a 192.0.2.1"]),
        (vec![gateway("a", &["192.0.2.1", "192.0.2.8"], &[])], vec!["a 192.0.2.1,192.0.2.8"]),
        (vec![gateway("a", &["192.0.2.5"], &[])], vec!["a  (the chosen address 192.0.2.5 belongs to Service ns/s)"]),
        (vec![gateway("a", &["192.0.2.2"], &[])], vec!["a  (the chosen address 192.0.2.2 belongs to node n2)"]),
        (
            vec![gateway("a", &["192.0.2.10"], &[])],
            vec!["a  (the chosen address 192.0.2.10 is not in the pool of load balancer addresses)"],
        ),
        (vec![foreign], vec!["a "]),
        (vec![annotated], vec!["a 192.0.2.8"]),
    ] {
        let shown = format!("{gateways:?}");
        let gateways = gateways.into_iter().map(|gateway| Arc::new(serde_json::from_value(gateway).unwrap())).collect();
        let service = having(service("s", 0, &json!({})), "servicelb", &["192.0.2.5"]);
        let services = vec![Arc::new(serde_json::from_value(service).unwrap())];
        let plan = plan(services, gateways, None, &hosts(nodes.clone()), &settings, |_| BTreeSet::new());
        let line = |reach: &GatewayAddresses| {
            let addresses: Vec<_> = reach.addresses.iter().map(ToString::to_string).collect();
            let text = format!("{} {}", reach.gateway.metadata.name, addresses.join(","));
            reach.obstacle.iter().fold(text, |text, obstacle| format!("{text} ({obstacle})"))
        };
        assert_eq!(plan.reaches.iter().map(line).collect::<Vec<_>>(), expected, "{shown}");
        assert!(!plan.assignments[0].is_new(), "{shown}");
    }
}

#[test]
fn a_new_service_takes_no_port_of_a_gateway() {
    let mut hosts = hosts(vec![node(1), node(2)]);
    hosts[0].gateway_ports.push(HostPort::new(80, "TCP"));
    let lines = planned(vec![service("web", 1, &json!({}))], &hosts);
    assert_eq!(lines, ["web 10.0.0.2 (port 80/TCP of node n1 is used by the Ingress controller)"]);
}
