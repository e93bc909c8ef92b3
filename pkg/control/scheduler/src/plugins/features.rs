//! NodeDeclaredFeatures: a pod stays away from nodes that would ignore one of its fields.

use std::sync::Arc;

use apimachinery::node_features::RESTART_ALL_CONTAINERS;

use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::events::ClusterEventKinds;
use crate::framework::{Filter, Plugin, PodRejection, UnschedulableReason};
use crate::types::Pod;

pub struct NodeDeclaredFeatures;

impl Plugin for NodeDeclaredFeatures {
    fn name(&self) -> &'static str {
        "NodeDeclaredFeatures"
    }

    fn wakes_on(&self) -> ClusterEventKinds {
        ClusterEventKinds::NODE_ADDED.and(ClusterEventKinds::NODE_FEATURES)
    }

    fn pre_filter(&self, pod: &Arc<Pod>, _: &mut ClusterState) -> Result<Option<Box<dyn Filter>>, PodRejection> {
        let mut rules =
            pod.spec.init_containers.iter().chain(&pod.spec.containers).flat_map(|c| &c.restart_policy_rules);
        let restarts_all = rules.any(|rule| rule.action == "RestartAllContainers");
        Ok(restarts_all.then(|| Box::new(RequiredNodeFeature(RESTART_ALL_CONTAINERS)) as Box<dyn Filter>))
    }
}

struct RequiredNodeFeature(&'static str);

impl Filter for RequiredNodeFeature {
    fn filter(&self, _: NodeIndex, info: &NodeInfo) -> Result<(), UnschedulableReason> {
        let has_it = info.node.iter().flat_map(|node| &node.status.declared_features).any(|feature| feature == self.0);
        if has_it {
            Ok(())
        } else {
            Err(UnschedulableReason::unresolvable("node(s) didn't match Pod's required features"))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_nodes_that_declare_a_feature_get_its_pods() {
        let mut cluster = ClusterState::default();
        for (name, features) in [("old", json!([])), ("new", json!([RESTART_ALL_CONTAINERS]))] {
            let node = json!({"metadata": {"name": name}, "status": {"declaredFeatures": features}});
            cluster.set_node(Arc::new(from_value(node).expect("a node")));
        }
        let spec = json!({"containers": [{"restartPolicyRules": [{"action": "RestartAllContainers"}]}]});
        let pod = Arc::new(from_value(json!({"metadata": {}, "spec": spec})).expect("a pod"));
        let filter = NodeDeclaredFeatures.pre_filter(&pod, &mut cluster).ok().flatten().expect("a filter");
        let fitting = cluster.nodes().filter(|(index, info)| filter.filter(*index, info).is_ok());
        assert_eq!(fitting.map(|(_, info)| info.name.as_str()).collect::<Vec<_>>(), ["new"]);
    }
}
