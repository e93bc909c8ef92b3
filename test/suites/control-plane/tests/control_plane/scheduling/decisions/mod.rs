//! Compares decisions with those of a slow scheduler that states each rule as the documentation does, on random small
//! clusters that change between decisions.
//!
//! Each seed is one cluster: `SEED=1-10000` plays more of them.

mod random;
mod rules;
mod scores;

use std::collections::BTreeSet;
use std::sync::Arc;

use client::ObjectKey;
use scheduler::cluster::ClusterState;
use scheduler::configuration::ProfileSettings;
use scheduler::cycle::Scheduler;
use scheduler::plugins::PluginState;
use scheduler::profile::Profile;
use scheduler::types::Pod;
use serde_json::Value;

use random::Random;

/// A cluster in plain lists of API objects.
#[derive(Clone, Default)]
struct World {
    nodes: Vec<Value>,
    /// Pods with their nodes' names in `spec.nodeName`.
    pods: Vec<Value>,
    namespaces: Vec<Value>,
    /// Pods for which others make room, with their future nodes in `spec.nodeName`.
    nominated: Vec<Value>,
}

/// The same cluster, as plain lists and as the scheduler sees it.
struct Twins {
    world: World,
    cluster: ClusterState,
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn list<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn decode<T: serde::de::DeserializeOwned>(object: &Value) -> Arc<T> {
    Arc::new(serde_json::from_value(object.clone()).expect("a valid object"))
}

impl Twins {
    fn new(random: &mut Random) -> Self {
        let mut twins = Self { world: World::default(), cluster: ClusterState::default() };
        twins.set_namespaces(random.namespaces());
        for number in 0..random.below(7) + 1 {
            twins.set_node(random.node(number));
        }
        for _ in 0..random.below(12) {
            let node = random.one_of(&twins.world.nodes)["metadata"]["name"].clone();
            let pod = random.pod();
            twins.place(pod, node);
        }
        twins
    }

    fn set_namespaces(&mut self, namespaces: Vec<Value>) {
        for namespace in &namespaces {
            let labels = serde_json::from_value(namespace["metadata"]["labels"].clone()).expect("labels");
            self.cluster.set_namespace(text(namespace, "/metadata/name"), Some(labels));
        }
        self.world.namespaces = namespaces;
    }

    fn set_node(&mut self, node: Value) {
        self.cluster.set_node(decode(&node));
        self.world.nodes.retain(|known| known["metadata"]["name"] != node["metadata"]["name"]);
        self.world.nodes.push(node);
    }

    fn place(&mut self, mut pod: Value, node: Value) {
        pod["spec"]["nodeName"] = node;
        self.cluster.place(decode(&pod), text(&pod, "/spec/nodeName"));
        self.world.pods.retain(|known| known["metadata"]["uid"] != pod["metadata"]["uid"]);
        self.world.pods.push(pod);
    }

    /// A pod ends or starts to end, or a node changes.
    fn change(&mut self, random: &mut Random) {
        if !self.world.pods.is_empty() && random.chance(0.4) {
            let index = random.below(self.world.pods.len());
            if random.chance(0.5) {
                let pod = self.world.pods.swap_remove(index);
                assert!(self.cluster.remove(text(&pod, "/metadata/uid")), "the pod is known");
            } else {
                let mut pod = self.world.pods[index].clone();
                pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
                let node = pod["spec"]["nodeName"].clone();
                self.place(pod, node);
            }
        }
        if random.chance(0.3) {
            let number = random.below(8);
            self.set_node(random.node(number));
        }
        if random.chance(0.2) {
            let mut pod = random.pod();
            let node = random.one_of(&self.world.nodes)["metadata"]["name"].clone();
            let key = ObjectKey::new(text(&pod, "/metadata/namespace"), text(&pod, "/metadata/name"));
            self.cluster.nominated.insert(key, node.as_str().expect("a name"), decode(&pod));
            pod["spec"]["nodeName"] = node;
            self.world.nominated.push(pod);
        }
        if random.chance(0.1) {
            let namespaces = random.namespaces();
            self.set_namespaces(namespaces);
        }
        if self.world.nodes.len() > 1 && random.chance(0.1) {
            let node = self.world.nodes.swap_remove(random.below(self.world.nodes.len()));
            self.cluster.remove_node(text(&node, "/metadata/name"));
        }
    }

    /// Schedules a pod, and compares what both schedulers think of each node.
    fn decide(&mut self, scheduler: &mut Scheduler, pod: Value) -> Result<(), String> {
        let subject: Arc<Pod> = decode(&pod);
        let found = scheduler.search(&subject, &mut self.cluster, false);
        let (found, reasons) = match found {
            Ok(found) => (found.feasible, found.others.reasons),
            Err(error) if error.rejection.is_some() => return Err(error.message()),
            Err(error) => (Vec::new(), error.reasons),
        };
        let mut feasible = Vec::new();
        for node in &self.world.nodes {
            let name = text(node, "/metadata/name");
            let (index, _) = self.cluster.node_named(name).ok_or("the node is unknown")?;
            let expected =
                rules::check(&self.world, &pod, node).and_then(|()| rules::check_nominated(&self.world, &pod, node));
            if found.contains(&index) != expected.is_ok() {
                let reason = reasons.iter().find(|(other, _)| *other == index);
                return Err(format!("{name}: {reason:?} instead of {expected:?}\npod: {pod}\nnode: {node}"));
            }
            feasible.extend(expected.is_ok().then_some(node));
        }
        let best: BTreeSet<&str> = scores::best(&self.world, &pod, &feasible);
        let chosen = scheduler.schedule(&subject, &mut self.cluster).ok();
        let chosen = chosen.and_then(|index| self.cluster.node(index)).map(|info| info.name.clone());
        match chosen {
            Some(name) if best.contains(name.as_str()) => self.place(pod, name.into()),
            None if best.is_empty() => {}
            other => return Err(format!("{other:?} instead of one of {best:?}\npod: {pod}")),
        }
        Ok(())
    }
}

#[test]
fn decisions_follow_the_documented_rules() {
    let first = u64::from(rand::random::<u32>());
    let mut clusters = 0;
    let mut scheduled = 0;
    for seed in testkit::seeds(first..=first + 249) {
        clusters += 1;
        let mut random = Random::new(seed);
        let mut twins = Twins::new(&mut random);
        let mut scheduler = Scheduler::new(Profile::new(&ProfileSettings::default(), &PluginState::default()));
        for step in 0..8 {
            let pod = random.pod();
            let before = twins.world.pods.len();
            if let Err(difference) = twins.decide(&mut scheduler, pod) {
                let nodes = &twins.world.nodes;
                let pods = &twins.world.pods;
                let all: Vec<String> = nodes.iter().chain(pods).map(Value::to_string).collect();
                panic!("SEED={seed} step {step}: {difference}\ncluster:\n{}", all.join("\n"));
            }
            scheduled += twins.world.pods.len() - before;
            twins.change(&mut random);
        }
    }
    assert!(scheduled > clusters, "most pods find a node, so that choices are compared as well");
}
