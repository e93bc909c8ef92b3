//! Decisions of the scheduler, and defaults of pods.
//!
//! A test that fills a node does so with a resource of its own, so that it does not disturb others.

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{LIMIT_RANGE, NODE, POD, PRIORITY_CLASS, REPLICA_SET};
use crate::must::{must, must_cover};
use crate::samples::{idle, pod_spec, template};
use crate::visitor::is_ready;

tests!(placement:
    limit_range, resources_exceeded, node_selector_matches, node_selector_matches_nothing, host_port_on_all_addresses,
    preemption, preemption_by_a_critical_pod, preemption_in_steps, preemption_condition,
);

/// Units of a resource that only this test uses, on one node.
struct Units<'a> {
    cluster: &'a Cluster,
    node: String,
    resource: String,
}

impl<'a> Units<'a> {
    async fn add(cluster: &'a Cluster, count: u32) -> anyhow::Result<Self> {
        let nodes = cluster.of(NODE).items("").await?;
        let node = nodes[0]["metadata"]["name"].as_str().context("a name")?.to_owned();
        let units = Self { cluster, node, resource: format!("example.com/{}", cluster.unique) };
        units.set(&json!(count.to_string())).await?;
        Ok(units)
    }

    async fn set(&self, count: &Value) -> anyhow::Result<()> {
        let status = json!({"capacity": {&self.resource: count}, "allocatable": {&self.resource: count}});
        self.cluster.of(NODE).sub("status").patch(&self.node, &json!({"status": status})).await.map(drop)
    }

    /// A container that needs this many units.
    fn container(&self, count: u32) -> Value {
        let mut container = idle();
        let resources = json!({&self.resource: count.to_string()});
        container["resources"] = json!({"requests": resources, "limits": resources});
        container
    }

    /// Starts a pod with a priority and waits until it runs.
    async fn run(&self, name: &str, count: u32, priority: &str) -> anyhow::Result<Value> {
        let mut spec = pod_spec(self.container(count));
        if !priority.is_empty() {
            spec["priorityClassName"] = json!(priority);
        }
        let pods = self.cluster.of(POD);
        pods.create(&json!({"metadata": {"name": name}, "spec": spec})).await?;
        pods.until(name, "the pod MUST run", is_ready).await
    }

    async fn remove(self) -> anyhow::Result<()> {
        self.set(&Value::Null).await
    }
}

/// Creates a PriorityClass that is removed after the test.
async fn priority(cluster: &Cluster, value: u32) -> anyhow::Result<String> {
    let name = format!("{}-{value}", cluster.unique);
    let class = json!({"metadata": {"name": name, "labels": cluster.labels()}, "value": value});
    cluster.of(PRIORITY_CLASS).create(&class).await?;
    Ok(name)
}

/// Creates a pod and waits until the scheduler reports that no node fits.
async fn is_unschedulable(cluster: &Cluster, spec: Value) -> anyhow::Result<()> {
    let refused = |pod: &Value| {
        let conditions = pod["status"]["conditions"].as_array();
        conditions.is_some_and(|all| all.iter().any(|c| c["type"] == "PodScheduled" && c["reason"] == "Unschedulable"))
    };
    cluster.of(POD).create(&json!({"metadata": {"name": "waits"}, "spec": spec})).await?;
    cluster.of(POD).until("waits", "no node MUST fit", refused).await.map(drop)
}

async fn limit_range(cluster: &Cluster) -> anyhow::Result<()> {
    let ranges = cluster.of(LIMIT_RANGE);
    let pods = cluster.of(POD);
    let amounts = |cpu: &str, memory: &str| json!({"cpu": cpu, "memory": memory});
    let limits = |min: Value| {
        json!({"limits": [{
            "type": "Container", "min": min, "max": amounts("500m", "500Mi"), "default": amounts("500m", "500Mi"),
            "defaultRequest": amounts("100m", "200Mi"),
        }]})
    };
    ranges.create(&json!({"metadata": {"name": "range"}, "spec": limits(amounts("50m", "100Mi"))})).await?;
    let make = |name: &str, resources: Value| {
        let mut container = idle();
        container["resources"] = resources;
        json!({"metadata": {"name": name}, "spec": pod_spec(container)})
    };
    for (name, given, expected) in [
        ("none", json!({}), json!({"requests": amounts("100m", "200Mi"), "limits": amounts("500m", "500Mi")})),
        (
            "some",
            json!({"requests": {"cpu": "300m"}}),
            json!({"requests": amounts("300m", "200Mi"), "limits": amounts("500m", "500Mi")}),
        ),
    ] {
        let pod = pods.create(&make(name, given)).await?;
        must_cover(&pod["spec"]["containers"][0]["resources"], &expected, "the defaults MUST be applied")?;
    }
    for (cpu, what) in [("10m", "less than the minimum"), ("600m", "more than the maximum")] {
        let resources = json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu}});
        crate::must::must_refuse(pods.create(&make("refused", resources)).await, 403, what)?;
    }
    ranges.change("range", |range| range["spec"] = limits(amounts("5m", "100Mi"))).await?;
    let small = make("small", json!({"requests": {"cpu": "10m"}, "limits": {"cpu": "10m"}}));
    crate::wait::eventually(async || pods.create(&small).await).await.context("the new minimum MUST count")?;
    ranges.delete("range").await?;
    ranges.until_gone("range").await
}

async fn resources_exceeded(cluster: &Cluster) -> anyhow::Result<()> {
    let units = Units::add(cluster, 3).await?;
    units.run("fits", 2, "").await?;
    is_unschedulable(cluster, pod_spec(units.container(2))).await?;
    units.remove().await
}

async fn node_selector_matches(cluster: &Cluster) -> anyhow::Result<()> {
    let nodes = cluster.of(NODE).items("").await?;
    let node = nodes[0]["metadata"]["name"].as_str().context("a name")?;
    let label = format!("{}/x", cluster.unique);
    let set = async |value: Value| {
        cluster.of(NODE).patch(node, &json!({"metadata": {"labels": {label.clone(): value}}})).await
    };
    set(json!("42")).await?;
    let mut spec = pod_spec(idle());
    spec["nodeSelector"] = json!({label.clone(): "42"});
    cluster.of(POD).create(&json!({"metadata": {"name": "chosen"}, "spec": spec})).await?;
    let pod = cluster.of(POD).until("chosen", "the pod MUST run", is_ready).await?;
    set(Value::Null).await?;
    must(pod["spec"]["nodeName"] == node, "the pod MUST run on the node with the label", &pod["spec"]["nodeName"])
}

async fn node_selector_matches_nothing(cluster: &Cluster) -> anyhow::Result<()> {
    let mut spec = pod_spec(idle());
    spec["nodeSelector"] = json!({"label": "nonempty"});
    is_unschedulable(cluster, spec).await
}

async fn host_port_on_all_addresses(cluster: &Cluster) -> anyhow::Result<()> {
    let nodes = cluster.of(NODE).items("").await?;
    let spec = |host_ip: &str| {
        let mut container = idle();
        container["ports"] = json!([{"containerPort": 80, "hostPort": 18_086, "hostIP": host_ip, "protocol": "TCP"}]);
        let mut spec = pod_spec(container);
        spec["nodeSelector"] = json!({"kubernetes.io/hostname": nodes[0]["metadata"]["name"]});
        spec
    };
    cluster.of(POD).create(&json!({"metadata": {"name": "first"}, "spec": spec("0.0.0.0")})).await?;
    cluster.of(POD).until("first", "the first pod MUST run", is_ready).await?;
    is_unschedulable(cluster, spec("127.0.0.1")).await
}

async fn preemption(cluster: &Cluster) -> anyhow::Result<()> {
    let units = Units::add(cluster, 2).await?;
    let low = priority(cluster, 1).await?;
    let medium = priority(cluster, 100).await?;
    let high = priority(cluster, 1000).await?;
    units.run("low", 1, &low).await?;
    units.run("medium", 1, &medium).await?;
    units.run("high", 1, &high).await?;
    cluster.of(POD).until_gone("low").await?;
    let medium = cluster.of(POD).get("medium").await?;
    must(medium["metadata"].get("deletionTimestamp").is_none(), "the higher priority MUST stay", &medium)?;
    units.remove().await
}

async fn preemption_by_a_critical_pod(cluster: &Cluster) -> anyhow::Result<()> {
    let units = Units::add(cluster, 1).await?;
    let low = priority(cluster, 1).await?;
    units.run("low", 1, &low).await?;
    units.run("critical", 1, "system-cluster-critical").await?;
    cluster.of(POD).until_gone("low").await?;
    units.remove().await
}

/// Three ReplicaSets fill the node. The fourth, which needs two units, takes the place of the two least important ones.
async fn preemption_in_steps(cluster: &Cluster) -> anyhow::Result<()> {
    let units = Units::add(cluster, 3).await?;
    let sets = cluster.of(REPLICA_SET);
    let ready = |set: &Value| set["status"]["readyReplicas"] == 1;
    for (number, count) in [(1, 1), (2, 1), (3, 1), (4, 2)] {
        let name = format!("rs-{number}");
        let labels = json!({"app": format!("rs-{number}")});
        let mut template = template(&labels, units.container(count));
        template["spec"]["priorityClassName"] = json!(priority(cluster, number).await?);
        let spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template});
        sets.create(&json!({"metadata": {"name": name}, "spec": spec})).await?;
        sets.until(&name, "the replica MUST run", ready).await?;
    }
    must(ready(&sets.get("rs-3").await?), "the third set MUST keep its pod", &json!("rs-3"))?;
    for name in ["rs-1", "rs-2"] {
        let waits = |set: &Value| set["status"]["replicas"] == 1 && !ready(set);
        sets.until(name, "the preempted pod MUST have a successor that waits", waits).await?;
    }
    units.remove().await
}

async fn preemption_condition(cluster: &Cluster) -> anyhow::Result<()> {
    let units = Units::add(cluster, 1).await?;
    let pods = cluster.of(POD);
    let low = priority(cluster, 1).await?;
    let high = priority(cluster, 1000).await?;
    units.run("victim", 1, &low).await?;
    let finalizer = format!("{}/keep", cluster.unique);
    pods.patch("victim", &json!({"metadata": {"finalizers": [finalizer]}})).await?;
    let mut spec = pod_spec(units.container(1));
    spec["priorityClassName"] = json!(high);
    pods.create(&json!({"metadata": {"name": "high"}, "spec": spec})).await?;
    let is_told = |pod: &Value| {
        let conditions = pod["status"]["conditions"].as_array();
        conditions.is_some_and(|all| {
            all.iter().any(|c| c["type"] == "DisruptionTarget" && c["reason"] == "PreemptionByScheduler")
        })
    };
    pods.until("victim", "the condition MUST tell of the preemption", is_told).await?;
    pods.patch("victim", &json!({"metadata": {"finalizers": null}})).await?;
    pods.until("high", "the higher priority MUST run", is_ready).await?;
    units.remove().await
}
