//! PodTopologyLabels: copies the zone and region of the node to the pod's labels, where its containers can read them.
//! Follows `k8s.io/kubernetes/plugin/pkg/admission/podtopologylabels`.

use std::sync::Arc;

use apimachinery::meta::{ObjectExt, object_mut};
use apimachinery::{ApiResult, GroupResource};
use serde_json::Value;

use crate::{Attributes, ObjectReader, Operation, Plugin};

const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];

pub struct PodTopologyLabels {
    reader: Arc<dyn ObjectReader>,
    nodes: GroupResource,
}

impl PodTopologyLabels {
    pub fn new(reader: Arc<dyn ObjectReader>) -> Self {
        Self { reader, nodes: GroupResource::new("", "nodes") }
    }
}

impl Plugin for PodTopologyLabels {
    fn name(&self) -> &'static str {
        "PodTopologyLabels"
    }

    /// The labels of a Binding are copied to its pod.
    fn mutate(&self, a: &Attributes<'_>, object: &mut Value, _: Option<&Value>) -> ApiResult<()> {
        let node = match a.operation {
            Operation::Create if a.is("", "pods") => object.str_at("spec/nodeName"),
            Operation::Create if a.is_sub("", "pods", "binding") || a.is("", "bindings") => {
                object.str_at("target/name")
            }
            _ => "",
        };
        if node.is_empty() {
            return Ok(());
        }
        let found = LABELS.map(|label| self.reader.label(&self.nodes, "", node, label));
        for (label, value) in LABELS.into_iter().zip(found) {
            if let Some(value) = value {
                let labels = object.metadata_mut().entry("labels").or_insert(Value::Null);
                object_mut(labels).insert(label.to_owned(), value.into());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{World, ask, passes};

    #[test]
    fn pods_have_the_topology_labels_of_their_nodes() {
        let [region, zone] = LABELS;
        let node =
            json!({"kind": "Node", "metadata": {"name": "n", "labels": {(region): "eu", (zone): "eu-1", "x": "y"}}});
        let plugin = PodTopologyLabels::new(World::new([node, json!({"kind": "Node", "metadata": {"name": "bare"}})]));
        let pods = ask(Operation::Create, "", "pods");
        let labels = |out: Value| out["metadata"]["labels"].clone();
        let pod = json!({"metadata": {"labels": {"a": "b", (zone): "old"}}, "spec": {"nodeName": "n"}});
        assert_eq!(labels(passes(&plugin, &pods, &pod, None)), json!({"a": "b", (region): "eu", (zone): "eu-1"}));
        let binding = |node: &str| json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": node}});
        let bind = pods.of("binding");
        assert_eq!(labels(passes(&plugin, &bind, &binding("n"), None)), json!({(region): "eu", (zone): "eu-1"}));
        for (ask, object) in [
            (&bind, binding("bare")),
            (&bind, binding("none")),
            (&pods, json!({"spec": {}})),
            (&ask(Operation::Update, "", "pods"), pod),
        ] {
            assert_eq!(passes(&plugin, ask, &object, None), object);
        }
    }
}
