//! The effect of settings on decisions, as tables: the profile, a pod, and the chosen node or the reasons against all.

use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::cluster::ClusterState;
use crate::configuration::Configuration;
use crate::cycle::Scheduler;
use crate::events::{ClusterEventKinds, EventSubject};
use crate::types::Pod;

fn pod(name: &str, spec: Value, labels: Value) -> Arc<Pod> {
    let owners = json!([{ "controller": true }]);
    let metadata =
        json!({ "name": name, "namespace": "default", "uid": name, "labels": labels, "ownerReferences": owners });
    Arc::new(serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).expect("a pod"))
}

fn asks(resources: Value) -> Value {
    json!({ "containers": [{ "resources": { "requests": resources } }] })
}

/// Nodes a (nearly full), b (half full) and c (empty), each in a rack of its own.
fn cluster() -> ClusterState {
    let mut cluster = ClusterState::default();
    for name in ["a", "b", "c"] {
        let labels = json!({ "kubernetes.io/hostname": name, "rack": name });
        let allocatable = json!({ "cpu": "10", "memory": "10Gi", "pods": "9", "example.com/gpu": "2" });
        let node = json!({ "metadata": { "name": name, "labels": labels }, "status": { "allocatable": allocatable } });
        cluster.set_node(Arc::new(serde_json::from_value(node).expect("a node")));
    }
    for (node, cpu, memory) in [("a", "8", "8Gi"), ("b", "5", "5Gi")] {
        let running = pod(node, asks(json!({ "cpu": cpu, "memory": memory })), json!({ "app": "old" }));
        cluster.place(running, node);
    }
    cluster
}

/// Decides with the first profile of a configuration.
fn decide(profile: &str, pod: &Arc<Pod>) -> Result<String, String> {
    let text = format!(
        "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nprofiles: [{{ {profile} }}]"
    );
    let configuration = Configuration::read(text.as_bytes()).expect("a good file");
    let mut cluster = cluster();
    let mut scheduler = Scheduler::new(Profile::new(&configuration.profiles[0], &PluginState::default()));
    match scheduler.schedule(pod, &mut cluster) {
        Ok(index) => Ok(cluster.node(index).expect("the node exists").name.clone()),
        Err(error) => Err(error.message()),
    }
}

#[test]
fn settings_change_decisions() {
    let small = || asks(json!({ "cpu": "1", "memory": "1Gi" }));
    let large = || asks(json!({ "cpu": "20", "memory": "1Gi" }));
    // No node has room, so without the rack, all of them score alike.
    let mut large_in_b = large();
    large_in_b["nodeSelector"] = json!({ "rack": "b" });
    let many = || asks(json!({ "cpu": "1", "memory": "1Gi", "example.com/gpu": "5" }));
    let with = |plugin: &str, args: &str| format!("pluginConfig: [{{ name: {plugin}, args: {{ {args} }} }}]");
    let fit = |args: &str| with("NodeResourcesFit", args);
    let points = |scores: [u8; 3]| {
        let [empty, half, full] = scores;
        fit(&format!(
            "scoringStrategy: {{ type: RequestedToCapacityRatio, requestedToCapacityRatio: {{ shape: [\
             {{ utilization: 0, score: {empty} }}, {{ utilization: 60, score: {half} }}, {{ utilization: 100, score: {full} }}] }} }}"
        ))
    };
    let term = "nodeSelectorTerms: [{ matchExpressions: [{ key: rack, operator: In, values: [b] }] }]";
    let added = with(
        "NodeAffinity",
        &format!("addedAffinity: {{ requiredDuringSchedulingIgnoredDuringExecution: {{ {term} }} }}"),
    );
    let racks = "defaultingType: List, defaultConstraints: [{ maxSkew: 1, topologyKey: room, whenUnsatisfiable: DoNotSchedule }]";
    let cases = [
        (String::new(), small(), Ok("c")),
        (fit("scoringStrategy: { type: MostAllocated }"), small(), Ok("a")),
        (points([0, 10, 0]), small(), Ok("b")),
        (points([10, 0, 0]), small(), Ok("c")),
        (String::new(), many(), Err("0/3 nodes are available: 3 Insufficient example.com/gpu.")),
        (fit("ignoredResources: [example.com/gpu]"), many(), Ok("c")),
        (fit("ignoredResourceGroups: [example.com]"), many(), Ok("c")),
        (added.clone(), small(), Ok("b")),
        (
            added,
            json!({ "nodeSelector": { "rack": "a" } }),
            Err("0/3 nodes are available: 1 node(s) didn't match Pod's node affinity/selector, \
                 2 node(s) didn't match scheduler-enforced node affinity."),
        ),
        (
            with("PodTopologySpread", racks),
            small(),
            Err(
                "0/3 nodes are available: 3 node(s) didn't match pod topology spread constraints (missing required label).",
            ),
        ),
        (String::new(), large(), Err("0/3 nodes are available: 3 Insufficient cpu.")),
        ("plugins: { filter: { disabled: [{ name: NodeResourcesFit }] } }".into(), large_in_b, Ok("b")),
        (
            "plugins: { score: { disabled: [{ name: '*' }], enabled: [{ name: NodeAffinity }] } }".into(),
            json!({ "affinity": { "nodeAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": [
                { "weight": 1, "preference": { "matchExpressions": [{ "key": "rack", "operator": "In", "values": ["a"] }] } },
            ] } } }),
            Ok("a"),
        ),
    ];
    for (profile, spec, expected) in cases {
        let outcome = decide(&profile, &pod("p", spec.clone(), json!({ "app": "new" })));
        assert_eq!(outcome.as_deref().map_err(String::as_str), expected, "{profile} {spec}");
    }
}

#[test]
fn every_plugin_is_in_the_table() {
    let state = PluginState::default();
    for plugin in all(&state, &Default::default()) {
        assert!(plugins::PLUGINS.iter().any(|(name, _)| *name == plugin.name()), "{}", plugin.name());
    }
}

fn node(name: &str, cpu: &str, rack: &str, spec: Value) -> EventSubject {
    let metadata = json!({ "name": name, "labels": { "rack": rack } });
    let allocatable = json!({ "cpu": cpu, "memory": "90Gi", "pods": "9" });
    let node = json!({ "metadata": metadata, "spec": spec, "status": { "allocatable": allocatable } });
    EventSubject::Node(Arc::new(serde_json::from_value(node).expect("a node")))
}

#[test]
fn a_pod_is_woken_only_by_what_may_help_it() {
    let port = || json!({ "containers": [{ "ports": [{ "hostPort": 80 }] }] });
    let large = || asks(json!({ "cpu": "20" }));
    let near = |kind: &str| {
        let term = json!({ "topologyKey": "rack", "labelSelector": { "matchLabels": { "app": "db" } } });
        json!({ "affinity": { kind: { "requiredDuringSchedulingIgnoredDuringExecution": [term] } } })
    };
    let other = |spec: Value, app: &str| EventSubject::Pod(pod("other", spec, json!({ "app": app })));
    let added = ClusterEventKinds::NODE_ADDED;
    let gone = ClusterEventKinds::POD_GONE;
    let placed = ClusterEventKinds::POD_PLACED;
    let cases = [
        (large(), added, node("d", "10", "d", json!({})), false),
        (large(), added, node("d", "30", "d", json!({})), true),
        (large(), placed, other(json!({}), "db"), false),
        (json!({ "nodeSelector": { "rack": "d" } }), added, node("d", "30", "e", json!({})), false),
        (json!({ "nodeSelector": { "rack": "d" } }), added, node("d", "1", "d", json!({})), true),
        (json!({ "nodeSelector": { "rack": "d" } }), gone, other(json!({}), "db"), false),
        (port(), gone, other(json!({}), "db"), false),
        (port(), gone, other(port(), "db"), true),
        (near("podAffinity"), placed, other(json!({}), "web"), false),
        (near("podAffinity"), placed, other(json!({}), "db"), true),
        (near("podAntiAffinity"), gone, other(json!({}), "web"), false),
        (near("podAntiAffinity"), gone, other(json!({}), "db"), true),
    ];
    for (spec, kinds, subject, expected) in cases {
        let mut cluster = cluster();
        for name in ["a", "b", "c"] {
            cluster.place(pod(&format!("{name}-db"), port(), json!({ "app": "db" })), name);
        }
        if spec.pointer("/affinity/podAffinity").is_some() {
            ["a", "b", "c"].iter().for_each(|name| assert!(cluster.remove(&format!("{name}-db"))));
        }
        let mut scheduler = Scheduler::new(Profile::new(&ProfileSettings::default(), &PluginState::default()));
        let waiting = pod("p", spec.clone(), json!({ "app": "new" }));
        let error = scheduler.schedule(&waiting, &mut cluster).expect_err("no node fits");
        let mut happened = PendingClusterEvents::default();
        happened.add(kinds, Some(subject.clone()));
        let helps = error.requeue_triggers.on.intersects(kinds)
            && scheduler.profile().may_help(&waiting, error.requeue_triggers, &happened, &cluster);
        assert_eq!(helps, expected, "{spec} {subject:?}");
    }
}
