use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::load_balancer::service::Service;

/// A Service of type LoadBalancer with these addresses and fields of its spec.
fn service(name: &str, has: &[&str], spec: &Value) -> Value {
    let ingress: Vec<_> = has.iter().map(|ip| json!({ "ip": ip })).collect();
    let mut service = json!({
        "metadata": {
            "name": name, "namespace": "ns", "managedFields": [{ "manager": "servicelb", "subresource": "status" }],
        },
        "spec": { "type": "LoadBalancer" },
        "status": { "loadBalancer": { "ingress": ingress } },
    });
    service["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    service
}

fn range(first: &str, last: &str) -> AddressRange {
    first.parse().unwrap()..=last.parse().unwrap()
}

/// The addresses and obstacles of these Services, which get theirs in this order.
fn taken(ranges: &[AddressRange], services: Vec<Value>) -> Vec<String> {
    let services: Vec<Arc<Service>> =
        services.into_iter().map(|service| Arc::new(serde_json::from_value(service).unwrap())).collect();
    let node = json!({
        "metadata": { "name": "n1" },
        "status": { "addresses": [{ "type": "InternalIP", "address": "192.0.2.1" }] },
    });
    let foreign = services.iter().filter(|service| service.is_foreign()).map(|service| service.claim());
    let mut pool = AddressPool::new(ranges, &[LoadBalancerHost::new(&serde_json::from_value(node).unwrap())], foreign);
    let own = || services.iter().filter(|service| !service.is_foreign());
    own().for_each(|service| pool.keep(&service.claim()));
    own()
        .map(|service| {
            let (addresses, obstacle) = pool.take(&service.claim());
            let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
            obstacle.map_or_else(|| addresses.join(","), |obstacle| format!("{} ({obstacle})", addresses.join(",")))
        })
        .collect()
}

#[test]
fn every_service_has_its_own_address_and_keeps_it() {
    let any = json!({});
    let ranges = [range("192.0.2.0", "192.0.2.3"), range("192.0.2.7", "192.0.2.7")];
    let mut foreign = service("metal", &["192.0.2.3"], &any);
    foreign["metadata"]["managedFields"] = json!([]);
    for (services, expected) in [
        // .0 is the network and .1 a node.
        (vec![service("a", &[], &any), service("b", &[], &any)], vec!["192.0.2.2", "192.0.2.3"]),
        (vec![service("a", &[], &any), service("b", &["192.0.2.2"], &any)], vec!["192.0.2.3", "192.0.2.2"]),
        (vec![service("a", &["10.0.0.1"], &any)], vec!["192.0.2.2"]),
        (vec![service("a", &["192.0.2.1"], &any)], vec!["192.0.2.2"]),
        (vec![service("a", &["192.0.2.2"], &any), service("b", &["192.0.2.2"], &any)], vec!["192.0.2.2", "192.0.2.3"]),
        (
            vec![foreign, service("a", &[], &any), service("b", &[], &any), service("c", &[], &any)],
            vec!["192.0.2.2", "192.0.2.7", " (no load balancer address is free)"],
        ),
    ] {
        assert_eq!(taken(&ranges, services.clone()), expected, "{services:?}");
    }
}

#[test]
fn services_get_an_address_of_each_family_that_the_pool_has() {
    let v4 = range("192.0.2.9", "192.0.2.9");
    let v6 = range("fd00::", "fd00::ffff:ffff");
    let families = |families: &[&str]| vec![service("a", &[], &json!({ "ipFamilies": families }))];
    let none = " (the pool of load balancer addresses has none of the Service's address family)";
    for (ranges, services, expected) in [
        (vec![v4.clone(), v6.clone()], families(&["IPv6", "IPv4"]), "192.0.2.9,fd00::"),
        (vec![v4.clone(), v6.clone()], families(&["IPv6"]), "fd00::"),
        (vec![v4.clone()], families(&["IPv4", "IPv6"]), "192.0.2.9"),
        (vec![v4], families(&["IPv6"]), none),
        (vec![v6], families(&[]), none),
    ] {
        assert_eq!(taken(&ranges, services.clone()), [expected], "{ranges:?} {services:?}");
    }
}

#[test]
fn users_choose_addresses_that_are_free() {
    let ranges = [range("192.0.2.0", "192.0.2.9")];
    let field = |name, address: &str| service(name, &["192.0.2.5"], &json!({ "loadBalancerIP": address }));
    let annotated = |name: &str, address: &str| {
        let mut service = service("a", &[], &json!({ "loadBalancerIP": "192.0.2.3" }));
        service["metadata"]["annotations"] = json!({ name: address });
        service
    };
    for (services, expected) in [
        (vec![field("a", "192.0.2.8")], vec!["192.0.2.8"]),
        (vec![field("a", "192.0.2.0")], vec!["192.0.2.0"]),
        (vec![annotated("metallb.io/loadBalancerIPs", "192.0.2.8, 192.0.2.7")], vec!["192.0.2.7,192.0.2.8"]),
        (vec![annotated("metallb.universe.tf/loadBalancerIPs", "192.0.2.8")], vec!["192.0.2.8"]),
        (vec![annotated("kube-vip.io/loadbalancerIPs", "192.0.2.8")], vec!["192.0.2.8"]),
        (
            vec![field("a", "192.0.2.8"), field("b", "192.0.2.8")],
            vec!["192.0.2.8", " (the chosen address 192.0.2.8 belongs to Service ns/a)"],
        ),
        (vec![field("a", "192.0.2.1")], vec![" (the chosen address 192.0.2.1 belongs to node n1)"]),
        (
            vec![field("a", "192.0.2.10")],
            vec![" (the chosen address 192.0.2.10 is not in the pool of load balancer addresses)"],
        ),
        (vec![field("a", "any")], vec![" (the chosen address \"any\" is no IP address)"]),
    ] {
        assert_eq!(taken(&ranges, services.clone()), expected, "{services:?}");
    }
}

#[test]
fn services_with_one_key_and_different_ports_share_an_address() {
    let sharing = |name, key: &str, protocol: &str, chosen: &str| {
        let mut one =
            service(name, &[], &json!({ "ports": [{ "port": 53, "protocol": protocol }], "loadBalancerIP": chosen }));
        one["metadata"]["annotations"] = json!({ "metallb.universe.tf/allow-shared-ip": key });
        one
    };
    let services = vec![
        sharing("tcp", "dns", "TCP", ""),
        sharing("udp", "dns", "UDP", ""),
        sharing("other-key", "mail", "SCTP", ""),
        sharing("same-port", "dns", "UDP", "192.0.2.2"),
        sharing("chosen", "dns", "SCTP", "192.0.2.2"),
    ];
    let refused = " (the chosen address 192.0.2.2 belongs to Service ns/udp, which also has the port 53/UDP)";
    let expected = ["192.0.2.2", "192.0.2.2", "192.0.2.3", refused, "192.0.2.2"];
    assert_eq!(taken(&[range("192.0.2.2", "192.0.2.9")], services), expected);
}
