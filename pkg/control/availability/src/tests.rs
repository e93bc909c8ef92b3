//! Small clusters, and what the loss of their node `a` does. The modules have the tests.

mod cases;
mod volumes;

use serde_json::{Value, json};

use crate::report::{Report, WorkloadVerdict};
use crate::settings::{FailoverSettings, StoreMember};
use crate::snapshot::{ClusterSnapshot, NodeFocus};

struct Cluster {
    objects: Vec<(&'static str, Value)>,
    settings: FailoverSettings,
    servers: Vec<StoreMember>,
}

fn merge(object: &mut Value, patch: &Value) {
    match patch.as_object() {
        Some(fields) => fields.iter().for_each(|(name, value)| merge(&mut object[name], value)),
        None => *object = patch.clone(),
    }
}

fn owned_by(kind: &str, name: &str) -> Value {
    json!([{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": format!("{kind}/{name}"), "controller": true}])
}

impl Cluster {
    /// Ready nodes with two CPUs each. The last one is a server.
    fn of(nodes: &[&str]) -> Self {
        let settings = FailoverSettings {
            node_grace_seconds: 50,
            default_toleration_seconds: 300,
            makes_spares: true,
            checks_peers: true,
            shares_images: false,
            has_scheduler_config: false,
        };
        let mut cluster = Self { objects: Vec::new(), settings, servers: Vec::new() };
        for name in nodes {
            let allocatable = json!({"cpu": "2", "memory": "4Gi", "pods": "110"});
            let status = json!({"allocatable": allocatable, "conditions": [{"type": "Ready", "status": "True"}]});
            cluster.add("nodes", name, json!({"metadata": {"labels": {"host": name}}, "status": status}));
        }
        let server = json!({"metadata": {"labels": {failover::suspicion::SERVER_LABEL: "true"}}});
        cluster.patch("nodes", nodes[nodes.len() - 1], server);
        cluster.add("namespaces", "ns", json!({}));
        cluster
    }

    fn add(&mut self, resource: &'static str, name: &str, patch: Value) -> &mut Self {
        let mut object = json!({"metadata": {"name": name, "namespace": "ns", "uid": format!("{resource}/{name}")}});
        merge(&mut object, &patch);
        self.objects.push((resource, object));
        self
    }

    fn patch(&mut self, resource: &str, name: &str, patch: Value) -> &mut Self {
        let found = self.objects.iter_mut().find(|it| it.0 == resource && it.1["metadata"]["name"] == name);
        merge(&mut found.expect("the object exists").1, &patch);
        self
    }

    /// A ready pod with the default toleration.
    fn pod(&mut self, name: &str, node: &str, owners: &Value, spec: &Value) -> &mut Self {
        let toleration = json!({
            "key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300,
        });
        let mut pod = json!({
            "metadata": {"ownerReferences": owners, "labels": {"app": name.split('-').next()}},
            "spec": {
                "nodeName": node, "containers": [{"name": "main", "image": "web:1"}], "tolerations": [toleration],
                "terminationGracePeriodSeconds": 30,
            },
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        });
        merge(&mut pod["spec"], spec);
        self.add("pods", name, pod)
    }

    /// A workload with one pod on each of the nodes, named `NAME-0` and so on.
    fn workload(&mut self, kind: &str, name: &str, nodes: &[&str], pod: Value) -> &mut Self {
        let spec = json!({"replicas": nodes.len(), "selector": {}, "template": {"spec": pod}});
        let object = |kind: &str| json!({"metadata": {"uid": format!("{kind}/{name}")}, "spec": spec});
        match kind {
            "Deployment" => self
                .add("deployments", name, object(kind))
                .add("replicasets", name, object("ReplicaSet"))
                .patch("replicasets", name, json!({"metadata": {"ownerReferences": owned_by(kind, name)}})),
            "StatefulSet" => self.add("statefulsets", name, object(kind)),
            "Job" => self.add("jobs", name, object(kind)),
            _ => self,
        };
        let owners = owned_by(if kind == "Deployment" { "ReplicaSet" } else { kind }, name);
        for (number, node) in nodes.iter().enumerate() {
            self.pod(&format!("{name}-{number}"), node, &owners, &pod);
        }
        self
    }

    /// A Deployment with one pod, on the node `a`.
    fn single(&mut self, name: &str, pod: Value) -> &mut Self {
        self.workload("Deployment", name, &["a"], pod)
    }

    /// The claim `data` and its volume.
    fn claim(&mut self, volume: Value) -> &mut Self {
        let metadata = json!({"annotations": {"pv.kubernetes.io/bind-completed": "yes"}});
        let claim = json!({"metadata": metadata, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}});
        self.add("persistentvolumeclaims", "data", claim).add("persistentvolumes", "pv", json!({"spec": volume}))
    }

    fn lose(&mut self, node: &str) -> &mut Self {
        let spec = json!({"taints": [{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}]});
        let status = json!({"conditions": [{"type": "Ready", "status": "Unknown"}]});
        self.patch("nodes", node, json!({"spec": spec, "status": status}))
    }

    fn report_on(&self, focus: NodeFocus) -> Report {
        let mut snapshot = ClusterSnapshot::new(focus);
        for (resource, object) in &self.objects {
            snapshot.add(resource, object).unwrap_or_else(|error| panic!("{object}: {error}"));
        }
        crate::predict(&snapshot, &self.settings, &self.servers)
    }

    fn report(&self) -> Report {
        self.report_on(NodeFocus::All)
    }

    fn verdict(&self, name: &str) -> WorkloadVerdict {
        let node = self.report().nodes.remove(0);
        node.workloads.into_iter().find(|it| it.workload.name == name).expect("the workload is listed").verdict
    }

    /// `Returns Spare 10`.
    fn fate(&self, name: &str) -> String {
        let WorkloadVerdict { outcome, reason, after_seconds, .. } = self.verdict(name);
        format!("{outcome:?} {reason}{}", after_seconds.map(|seconds| format!(" {seconds}")).unwrap_or_default())
    }
}
