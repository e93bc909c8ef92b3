//! Random policies, pods and changes of them: the rules of both address families allow the same connections as a plain reading
//! of the specification.

mod kernel;
mod packets;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use families::Family;
use ipnet::IpNet;
use proptest::prelude::*;
use serde_json::{Value, json};

use self::kernel::{Kernel, Packet};
use crate::cluster_policy::{ClusterNetworkPolicy, ClusterPolicy};
use crate::policy::Policy;
use crate::state::EnforcerState;
use crate::types::{Labels, NetworkPolicy, Pod};

const NODE: &str = "here";
const DNS: &str = "10.43.0.10";

/// All objects, as the API has them.
#[derive(Clone, Debug, Default)]
struct World {
    pods: BTreeMap<usize, Value>,
    namespaces: BTreeMap<String, Labels>,
    policies: BTreeMap<usize, Value>,
    cluster_policies: BTreeMap<usize, Value>,
}

/// The specifications of NetworkPolicy and ClusterNetworkPolicy, read plainly.
impl World {
    fn allows(&self, packet: Packet<'_>) -> bool {
        packet.source == packet.destination
            || self.one_way(packet, packet.source, packet.destination, "Egress", "egress", "to")
                && self.one_way(packet, packet.destination, packet.source, "Ingress", "ingress", "from")
    }

    fn pod_at(&self, address: IpAddr) -> Option<&Value> {
        let has =
            |pod: &&Value| pod["status"]["podIPs"].as_array().expect("a list").contains(&json!({ "ip": address }));
        self.pods.values().find(has)
    }

    fn one_way(&self, packet: Packet<'_>, own: IpAddr, peer: IpAddr, kind: &str, rules: &str, peers: &str) -> bool {
        let Some(pod) = self.pod_at(own).filter(|pod| pod["spec"]["nodeName"] == NODE) else { return true };
        match self.decision("Admin", packet, pod, peer, rules, peers) {
            Some("Accept") => return true,
            Some("Deny") => return false,
            _ => {}
        }
        let selecting = self.policies.values().filter(|policy| {
            let types = policy["spec"]["policyTypes"].as_array().expect("a list");
            policy["metadata"]["namespace"] == pod["metadata"]["namespace"]
                && types.iter().any(|it| it == kind)
                && selects(&policy["spec"]["podSelector"], &pod["metadata"]["labels"])
        });
        let selecting: Vec<&Value> = selecting.collect();
        let any = |list: &Value, test: &dyn Fn(&Value) -> bool| {
            list.as_array().is_none_or(|list| list.is_empty() || list.iter().any(test))
        };
        if selecting.is_empty() {
            return self.decision("Baseline", packet, pod, peer, rules, peers) != Some("Deny");
        }
        selecting.iter().any(|policy| {
            let own = &policy["metadata"]["namespace"];
            let allowed = policy["spec"][rules].as_array();
            allowed.into_iter().flatten().any(|rule| {
                any(&rule[peers], &|it| self.is_peer(it, own, peer))
                    && any(&rule["ports"], &|it| self.is_port(it, packet))
            })
        })
    }

    /// The action of the first rule of a tier that matches.
    fn decision(
        &self,
        tier: &str,
        packet: Packet<'_>,
        pod: &Value,
        peer: IpAddr,
        rules: &str,
        peers: &str,
    ) -> Option<&str> {
        let of_tier = self.cluster_policies.iter().filter(|(_, policy)| policy["spec"]["tier"] == tier);
        let mut of_tier: Vec<_> =
            of_tier.filter(|(_, policy)| self.is_named(&policy["spec"]["subject"], Some(pod))).collect();
        of_tier.sort_by_key(|(number, policy)| (policy["spec"]["priority"].as_u64(), **number));
        let mut all = of_tier.iter().flat_map(|(_, policy)| policy["spec"][rules].as_array().into_iter().flatten());
        let found = all.find(|rule| {
            let inside =
                |cidr: &Value| cidr.as_str().expect("a text").parse::<IpNet>().expect("a range").contains(&peer);
            let is_peer = |it: &Value| match it["networks"].as_array() {
                Some(networks) => networks.iter().any(inside),
                None => self.is_named(it, self.pod_at(peer)),
            };
            rule[peers].as_array().expect("a list").iter().any(is_peer)
                && rule["protocols"].as_array().is_none_or(|all| all.iter().any(|it| self.is_protocol(it, packet)))
        });
        found?["action"].as_str()
    }

    /// Whether the subject or the peer of a ClusterNetworkPolicy names a pod.
    fn is_named(&self, names: &Value, pod: Option<&Value>) -> bool {
        let Some(pod) = pod else { return false };
        let labels = json!(self.namespaces[pod["metadata"]["namespace"].as_str().expect("a text")]);
        match names.get("pods") {
            None => selects(&names["namespaces"], &labels),
            Some(pods) => {
                selects(&pods["namespaceSelector"], &labels)
                    && selects(&pods["podSelector"], &pod["metadata"]["labels"])
            }
        }
    }

    fn is_protocol(&self, wanted: &Value, packet: Packet<'_>) -> bool {
        if let Some(name) = wanted.get("destinationNamedPort") {
            return ["TCP", "UDP", "SCTP"]
                .iter()
                .any(|it| self.is_port(&json!({"protocol": it, "port": name}), packet));
        }
        let (protocol, details) = wanted.as_object().and_then(|it| it.iter().next()).expect("a protocol");
        let port = &details["destinationPort"];
        let (first, last) = match port.get("number") {
            Some(number) => (number, number),
            None => (&port["range"]["start"], &port["range"]["end"]),
        };
        protocol == packet.protocol && (first.as_u64()..=last.as_u64()).contains(&Some(packet.port.into()))
    }

    fn is_peer(&self, peer: &Value, own: &Value, address: IpAddr) -> bool {
        if let Some(block) = peer.get("ipBlock") {
            let inside =
                |cidr: &Value| cidr.as_str().expect("a text").parse::<IpNet>().expect("a range").contains(&address);
            return inside(&block["cidr"]) && !block["except"].as_array().into_iter().flatten().any(inside);
        }
        let Some(pod) = self.pod_at(address) else { return false };
        let namespace = &pod["metadata"]["namespace"];
        let in_namespace = match peer.get("namespaceSelector") {
            Some(selector) => selects(selector, &json!(self.namespaces[namespace.as_str().expect("a text")])),
            None => namespace == own,
        };
        in_namespace && peer.get("podSelector").is_none_or(|selector| selects(selector, &pod["metadata"]["labels"]))
    }

    fn is_port(&self, wanted: &Value, packet: Packet<'_>) -> bool {
        let protocol = wanted["protocol"].as_str().unwrap_or("TCP");
        let number = |value: &Value| value.as_u64().and_then(|n| u16::try_from(n).ok());
        let is_port = match &wanted["port"] {
            Value::Null => true,
            Value::String(name) => self.pod_at(packet.destination).is_some_and(|pod| {
                let ports = pod["spec"]["containers"][0]["ports"].as_array().expect("a list");
                ports.iter().any(|port| {
                    port["name"] == *name
                        && port["protocol"] == protocol
                        && number(&port["containerPort"]) == Some(packet.port)
                })
            }),
            first => {
                let first = number(first).expect("a port");
                (first..=number(&wanted["endPort"]).unwrap_or(first)).contains(&packet.port)
            }
        };
        is_port && protocol.to_lowercase() == packet.protocol
    }
}

fn selects(selector: &Value, labels: &Value) -> bool {
    selector["matchLabels"].as_object().into_iter().flatten().all(|(key, value)| labels[key] == *value)
}

fn labels() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(json!({})),
        Just(json!({"app": "web"})),
        Just(json!({"app": "db"})),
        Just(json!({"app": "db", "tier": "back"}))
    ]
}

fn selector() -> impl Strategy<Value = Value> {
    labels().prop_map(|labels| json!({ "matchLabels": labels }))
}

fn namespace() -> impl Strategy<Value = String> {
    prop_oneof![Just("one".to_owned()), Just("two".to_owned()), Just("three".to_owned())]
}

fn pod(number: usize) -> impl Strategy<Value = Value> {
    (namespace(), labels(), any::<bool>(), prop_oneof![Just(80), Just(8080)]).prop_map(move |(namespace, labels, is_here, http)| {
        json!({
            "metadata": {"uid": format!("u{number}"), "name": format!("p{number}"), "namespace": namespace, "labels": labels},
            "spec": {
                "nodeName": if is_here { NODE } else { "there" },
                "containers": [{"ports": [{"name": "http", "protocol": "TCP", "containerPort": http}]}],
            },
            "status": {"phase": "Running", "podIPs": [{"ip": format!("10.42.0.{number}")}, {"ip": format!("fd42::{number}")}]},
        })
    })
}

fn peer() -> impl Strategy<Value = Value> {
    prop_oneof![
        selector().prop_map(|pods| json!({ "podSelector": pods })),
        selector().prop_map(|namespaces| json!({ "namespaceSelector": namespaces })),
        (selector(), selector()).prop_map(|(n, p)| json!({ "namespaceSelector": n, "podSelector": p })),
        Just(json!({"ipBlock": {"cidr": "10.42.0.0/29", "except": ["10.42.0.2/32", "10.42.0.4/31"]}})),
        Just(json!({"ipBlock": {"cidr": "192.0.2.0/24"}})),
        Just(json!({"ipBlock": {"cidr": "fd42::/125", "except": ["fd42::2/128", "fd42::4/127"]}})),
        Just(json!({"ipBlock": {"cidr": "2001:db8::/32"}})),
    ]
}

fn port() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(json!({"protocol": "TCP", "port": 80})),
        Just(json!({"protocol": "TCP", "port": 8000, "endPort": 8100})),
        Just(json!({"protocol": "UDP"})),
        Just(json!({"protocol": "TCP", "port": "http"})),
    ]
}

fn policy(number: usize) -> impl Strategy<Value = Value> {
    let rule = |peers: &'static str| {
        let both = (prop::collection::vec(peer(), 0..3), prop::collection::vec(port(), 0..4));
        prop::collection::vec(both.prop_map(move |(list, ports)| json!({peers: list, "ports": ports})), 0..3)
    };
    let types = prop_oneof![Just(json!(["Ingress"])), Just(json!(["Egress"])), Just(json!(["Ingress", "Egress"]))];
    (namespace(), selector(), types, rule("from"), rule("to")).prop_map(
        move |(namespace, pods, types, ingress, egress)| {
            json!({
                "metadata": {"name": format!("n{number}"), "namespace": namespace},
                "spec": {"podSelector": pods, "policyTypes": types, "ingress": ingress, "egress": egress},
            })
        },
    )
}

fn cluster_policy(number: usize) -> impl Strategy<Value = Value> {
    let pods = || {
        prop_oneof![
            selector().prop_map(|namespaces| json!({ "namespaces": namespaces })),
            (selector(), selector()).prop_map(|(n, p)| json!({ "pods": { "namespaceSelector": n, "podSelector": p } })),
        ]
    };
    let protocol = || {
        prop_oneof![
            Just(json!({"tcp": {"destinationPort": {"number": 80}}})),
            Just(json!({"tcp": {"destinationPort": {"range": {"start": 8000, "end": 8100}}}})),
            Just(json!({"sctp": {"destinationPort": {"number": 80}}})),
            Just(json!({"destinationNamedPort": "http"})),
        ]
    };
    let rules = move |peers: &'static str| {
        let networks = Just(json!({ "networks": ["10.42.0.0/30", "fd42::/126", "192.0.2.0/24"] }));
        let peer = if peers == "to" { prop_oneof![pods(), networks].boxed() } else { pods().boxed() };
        let action = prop_oneof![Just("Accept"), Just("Deny"), Just("Pass")];
        let protocols = prop::option::of(prop::collection::vec(protocol(), 1..3));
        let rule = (action, prop::collection::vec(peer, 1..3), protocols);
        let rule = rule.prop_map(move |(action, list, protocols)| match protocols {
            Some(protocols) => json!({ "action": action, peers: list, "protocols": protocols }),
            None => json!({ "action": action, peers: list }),
        });
        prop::collection::vec(rule, 0..3)
    };
    let tier = prop_oneof![Just("Admin"), Just("Baseline")];
    (tier, 0..3_u32, pods(), rules("from"), rules("to")).prop_map(move |(tier, priority, subject, ingress, egress)| {
        json!({
            "metadata": {"name": format!("c{number}")},
            "spec": {"tier": tier, "priority": priority, "subject": subject, "ingress": ingress, "egress": egress},
        })
    })
}

#[derive(Clone, Debug)]
enum Step {
    Pod(usize, Option<Value>),
    Policy(usize, Option<Value>),
    ClusterPolicy(usize, Option<Value>),
    Namespace(String, Value),
    /// The kernel refused a script, so the next one starts from nothing.
    Lost,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1..8_usize).prop_flat_map(|n| prop::option::weighted(0.8, pod(n)).prop_map(move |pod| Step::Pod(n, pod))),
        4 => (0..4_usize).prop_flat_map(|n| prop::option::weighted(0.8, policy(n)).prop_map(move |it| Step::Policy(n, it))),
        3 => (0..3_usize)
            .prop_flat_map(|n| prop::option::weighted(0.7, cluster_policy(n)).prop_map(move |it| Step::ClusterPolicy(n, it))),
        1 => (namespace(), labels()).prop_map(|(name, labels)| Step::Namespace(name, labels)),
        1 => Just(Step::Lost),
    ]
}

/// Applies a step to the objects and to the state under test.
fn change(world: &mut World, state: &mut EnforcerState, step: Step) {
    match step {
        Step::Pod(number, pod) => {
            let typed = pod.clone().map(|pod| Arc::new(serde_json::from_value::<Pod>(pod).expect("a pod")));
            state.set_listed(&format!("u{number}"), typed);
            match pod {
                Some(pod) => world.pods.insert(number, pod),
                None => world.pods.remove(&number),
            };
        }
        Step::Policy(number, policy) => {
            if let Some(old) = world.policies.remove(&number) {
                state.set_policy(old["metadata"]["namespace"].as_str().expect("a text"), &format!("n{number}"), None);
            }
            if let Some(policy) = policy {
                let typed: NetworkPolicy = serde_json::from_value(policy.clone()).expect("a policy");
                let read = Policy::read(&typed).expect("a good policy");
                state.set_policy(&typed.metadata.namespace, &typed.metadata.name, Some(read));
                world.policies.insert(number, policy);
            }
        }
        Step::ClusterPolicy(number, policy) => {
            match policy {
                Some(policy) => world.cluster_policies.insert(number, policy),
                None => world.cluster_policies.remove(&number),
            };
            let read = |policy: &Value| {
                let typed: ClusterNetworkPolicy = serde_json::from_value(policy.clone()).expect("a policy");
                ClusterPolicy::read(&typed).expect("a good policy")
            };
            state.set_cluster_policies(world.cluster_policies.values().map(read).collect());
        }
        Step::Namespace(name, labels) => {
            let labels: Labels = serde_json::from_value(labels).expect("labels");
            let namespace = serde_json::from_value(json!({ "metadata": { "labels": labels } })).expect("a namespace");
            state.set_namespace(&name, Some(Arc::new(namespace)));
            world.namespaces.insert(name, labels);
        }
        Step::Lost => state.forget_applied(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn rules_allow_what_the_specification_allows(steps in prop::collection::vec(step(), 1..16)) {
        let (mut world, mut state, mut kernel) = (World::default(), EnforcerState::new(&Family::BOTH, NODE, &[]), Kernel::default());
        for name in ["one", "two", "three"] {
            change(&mut world, &mut state, Step::Namespace(name.to_owned(), json!({})));
        }
        for step in steps {
            change(&mut world, &mut state, step);
            if let Some(script) = state.take_script() {
                kernel.apply(&script);
            }
            prop_assert_eq!(state.take_script(), None);
        }
        for (inside, outside) in [("10.42.0.", "192.0.2.9"), ("fd42::", "2001:db8::9")] {
        let inside = (1..8).map(|n| format!("{inside}{n}"));
        let all: Vec<IpAddr> = inside.chain([outside.to_owned()]).map(|it| it.parse().expect("an address")).collect();
        for (source, destination) in all.iter().flat_map(|source| all.iter().map(move |to| (*source, *to))) {
            for (protocol, port) in [("tcp", 80), ("tcp", 8080), ("tcp", 443), ("udp", 80), ("sctp", 80)] {
                let packet = Packet { source, destination, protocol, port };
                prop_assert_eq!(kernel.allows(packet), world.allows(packet), "{:?} in {:#?}", packet, &world);
            }
        }
        }
    }
}

#[test]
fn a_new_pod_changes_elements_and_no_rules() {
    let mut state = EnforcerState::new(&[Family::V4], NODE, &[format!("{DNS}:10053").parse().expect("an address")]);
    let mut world = World::default();
    let policy = json!({
        "metadata": {"name": "n0", "namespace": "one"},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}]},
    });
    let one = |number: usize, node: &str| {
        json!({
            "metadata": {"uid": format!("u{number}"), "name": format!("p{number}"), "namespace": "one", "labels": {"app": "web"}},
            "spec": {"nodeName": node},
            "status": {"phase": "Running", "podIPs": [{"ip": format!("10.42.0.{number}")}]},
        })
    };
    change(&mut world, &mut state, Step::Pod(1, Some(one(1, NODE))));
    change(&mut world, &mut state, Step::Policy(0, Some(policy)));
    state.take_script().expect("a new table");
    change(&mut world, &mut state, Step::Pod(2, Some(one(2, "there"))));
    assert_eq!(state.take_script().expect("a change"), "add element ip coracle_policy pods-2 { 10.42.0.2 }\n");
    let mut ended = one(2, "there");
    ended["status"]["phase"] = json!("Succeeded");
    change(&mut world, &mut state, Step::Pod(2, Some(ended)));
    assert_eq!(state.take_script().expect("a change"), "delete element ip coracle_policy pods-2 { 10.42.0.2 }\n");
}

#[test]
fn the_kubelet_knows_an_address_before_the_api() {
    let mut state = EnforcerState::new(&[Family::V4], NODE, &[]);
    let mut world = World::default();
    let policy =
        json!({"metadata": {"name": "n0", "namespace": "one"}, "spec": {"podSelector": {}, "policyTypes": ["Egress"]}});
    change(&mut world, &mut state, Step::Policy(0, Some(policy)));
    state.take_script().expect("a new table");
    let mut pod: Pod = serde_json::from_value(json!({
        "metadata": {"uid": "u1", "name": "p1", "namespace": "one"}, "spec": {"nodeName": NODE}, "status": {"phase": "Pending"},
    }))
    .expect("a pod");
    let listed = Arc::new(pod.clone());
    pod.status.pod_ips.push(crate::types::PodIp { ip: "10.42.0.1".parse().expect("an address") });
    state.set_announced("u1", Some(Arc::new(pod)));
    let script = state.take_script().expect("a change");
    assert!(script.contains("from-pods { 10.42.0.1 : goto from-10.42.0.1 }"), "{script}");
    // An older version from the API does not open the pod again.
    state.set_listed("u1", Some(listed));
    assert_eq!(state.take_script(), None);
    state.set_announced("u1", None);
    assert!(state.take_script().expect("a change").contains("delete element ip coracle_policy from-pods"));
}

#[test]
fn rules_of_a_newer_api_fail_closed() {
    let rules = |action: &str| {
        json!([
            { "action": action, "from": [{ "domainNames": ["example.org"] }] },
            { "action": action, "from": [{ "namespaces": {} }], "protocols": [{ "quic": {} }] },
        ])
    };
    for (action, expected) in [("Accept", ""), ("Deny", "drop drop"), ("Pass", "drop drop")] {
        let mut state = EnforcerState::new(&[Family::V4], NODE, &[]);
        let mut world = World::default();
        change(&mut world, &mut state, Step::Namespace("one".to_owned(), json!({})));
        let pod = json!({
            "metadata": {"uid": "u1", "name": "p1", "namespace": "one"}, "spec": {"nodeName": NODE},
            "status": {"phase": "Running", "podIPs": [{"ip": "10.42.0.1"}]},
        });
        change(&mut world, &mut state, Step::Pod(1, Some(pod)));
        let policy = json!({
            "metadata": {"name": "c0"},
            "spec": {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "ingress": rules(action)},
        });
        change(&mut world, &mut state, Step::ClusterPolicy(0, Some(policy)));
        let script = state.take_script().expect("a new table");
        let rules = script.lines().filter_map(|line| line.strip_prefix("add rule ip coracle_policy admin-"));
        let rules: Vec<&str> = rules.filter_map(|rule| rule.split_once(' ')).map(|(_, rule)| rule).collect();
        assert_eq!(rules.join(" "), expected, "{action}: {script}");
    }
}
