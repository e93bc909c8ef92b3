//! Nodes in the API: their readiness, and their labels and taints from the file.

use failover::node_faults::{self, NewPods};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Error;
use crate::api::ClusterApi;
use crate::file::Machine;

const NODES: &str = "/api/v1/nodes";
const RECORDS: &str = "/api/v1/namespaces/kube-system/configmaps";
/// The ConfigMap with a [`ManagedNodeFields`] for each node. A node could change an annotation of its own.
const RECORDS_NAME: &str = "coracle-cluster-file";

/// The labels and taints that the file gave a node, so that they go when they leave the file.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct ManagedNodeFields {
    labels: Vec<String>,
    taints: Vec<Value>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn is_ready(node: &Value) -> bool {
    items(&node["status"]["conditions"]).any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// The faults of a Ready node that keep pods away from it.
fn grave_faults(node: &Value) -> impl Iterator<Item = String> {
    let present = items(&node["status"]["conditions"]).filter(|condition| condition["status"] == "True");
    present.filter_map(|condition| {
        let fault =
            node_faults::ALL.iter().find(|it| condition["type"] == it.condition && it.new_pods == NewPods::StayAway)?;
        let name = node["metadata"]["name"].as_str()?;
        let (cause, remedy) = fault.explain(name, condition["message"].as_str()?);
        Some(format!("{name}: {cause}. {remedy}"))
    })
}

/// The node with the labels and taints of the file.
fn marked(mut node: Value, machine: &Machine, before: &ManagedNodeFields) -> Value {
    if let Some(labels) = node["metadata"]["labels"].as_object_mut() {
        labels.retain(|key, _| machine.labels.contains_key(key) || !before.labels.contains(key));
    }
    machine.labels.iter().for_each(|(key, value)| node["metadata"]["labels"][key] = json!(value));
    let is_same = |a: &Value, b: &Value, fields: &[&str]| {
        fields.iter().all(|field| a[field].as_str().unwrap_or_default() == b[field].as_str().unwrap_or_default())
    };
    let wanted = || machine.taints.iter().map(|(_, taint)| taint);
    let is_wanted = |taint: &Value| wanted().any(|one| is_same(one, taint, &["key", "effect", "value"]));
    let is_ours = |taint: &Value| wanted().chain(&before.taints).any(|one| is_same(one, taint, &["key", "effect"]));
    let mut taints: Vec<Value> =
        items(&node["spec"]["taints"]).filter(|taint| is_wanted(taint) || !is_ours(taint)).cloned().collect();
    let missing: Vec<Value> =
        wanted().filter(|one| !taints.iter().any(|taint| is_same(one, taint, &["key", "effect"]))).cloned().collect();
    taints.extend(missing);
    if !taints.iter().eq(items(&node["spec"]["taints"])) {
        node["spec"]["taints"] = taints.into();
    }
    node
}

impl ClusterApi<'_> {
    pub async fn node_names(&self) -> Result<Vec<String>, Error> {
        let nodes = self.get(NODES).await?;
        Ok(items(&nodes["items"]).filter_map(|node| node["metadata"]["name"].as_str()).map(str::to_owned).collect())
    }

    /// The status may be older than the node's process, so that has to answer too.
    pub async fn check_node(&self, name: &str) -> Result<(), Error> {
        let node = self.get(&format!("{NODES}/{name}")).await?;
        let unready = |state: &str| Error::Unready(format!("the node {name} {state}"));
        if !is_ready(&node) {
            return Err(unready(if node.is_null() { "is not registered" } else { "is NotReady" }));
        }
        let answer = self.send("GET", &format!("{NODES}/{name}/proxy/pods"), &Value::Null, &[]).await;
        answer.map(drop).map_err(|error| unready(&format!("does not answer ({error})")))
    }

    pub async fn check_faults(&self) -> Result<(), Error> {
        Error::unless_ready(items(&self.get(NODES).await?["items"]).flat_map(grave_faults).collect())
    }

    pub async fn has_node(&self, name: &str) -> Result<bool, Error> {
        Ok(!self.get(&format!("{NODES}/{name}")).await?.is_null())
    }

    /// Returns whether the node's labels or taints differ from the file's, and sets them if it `writes`.
    pub async fn mark(&self, name: &str, machine: &Machine, writes: bool) -> Result<bool, Error> {
        let path = format!("{NODES}/{name}");
        let records_path = format!("{RECORDS}/{RECORDS_NAME}");
        let node = self.get(&path).await?;
        let mut records = self.get(&records_path).await?;
        let before: ManagedNodeFields =
            records["data"][name].as_str().and_then(|text| apimachinery::json::from_str(text).ok()).unwrap_or_default();
        let taints = machine.taints.iter().map(|(_, taint)| taint.clone()).collect();
        let record = ManagedNodeFields { labels: machine.labels.keys().cloned().collect(), taints };
        let wanted = marked(node.clone(), machine, &before);
        if writes && wanted != node {
            self.send("PUT", &path, &wanted, &[]).await.map(drop)?;
        }
        if writes && record != before {
            let (method, path) = if records.is_null() { ("POST", RECORDS) } else { ("PUT", records_path.as_str()) };
            (records["metadata"]["name"], records["data"][name]) =
                (json!(RECORDS_NAME), json!(json!(record).to_string()));
            self.send(method, path, &records, &[]).await.map(drop)?;
        }
        Ok(wanted != node || record != before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_present_and_grave_fault_counts() {
        let conditions = [
            ("Ready", "True"),
            ("DiskUnwritable", "True"),
            ("PodNetworkUnreachable", "False"),
            ("DuplicateMachine", "True"),
        ]
        .map(|(kind, status)| json!({"type": kind, "status": status, "message": kind}));
        let node = json!({"metadata": {"name": "a"}, "status": {"conditions": conditions.to_vec()}});
        let faults: Vec<String> = grave_faults(&node).collect();
        assert!(matches!(&faults[..], [only] if only.starts_with("a: DiskUnwritable. ")), "{faults:?}");
    }

    #[test]
    fn only_labels_and_taints_of_the_file_are_replaced() {
        let taint = |key: &str, value: &str| json!({"key": key, "value": value, "effect": "NoSchedule"});
        let node = |labels, taints: &[Value]| json!({"metadata": {"labels": labels}, "spec": {"taints": taints}});
        let labels = [("new".to_owned(), "1".to_owned())].into();
        let machine = Machine { labels, taints: vec![(String::new(), taint("a", "2"))], ..Machine::default() };
        let before = ManagedNodeFields { labels: vec!["old".to_owned()], taints: vec![taint("gone", "")] };
        let found = node(json!({"old": "1", "own": "1"}), &[taint("a", "1"), taint("own", ""), taint("gone", "")]);
        let expected = node(json!({"own": "1", "new": "1"}), &[taint("own", ""), taint("a", "2")]);
        assert_eq!(marked(found, &machine, &before), expected);
        assert_eq!(marked(expected.clone(), &machine, &before), expected);
    }
}
