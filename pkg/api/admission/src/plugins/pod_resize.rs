//! PodResizeValidator and NodeDeclaredFeatureValidator: refuse a resize that the pod's node could never carry out.

use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use apimachinery::node_features::{INIT_CONTAINER_RESIZE, POD_LEVEL_RESIZE};
use apimachinery::status::StatusCause;
use apimachinery::{ApiResult, GroupResource};
use pod_rules::{PodResources, Requirement};
use serde_json::Value;

use crate::{Attributes, ObjectReader, Plugin};
use pod_rules::amounts::amounts;

pub struct PodResizeValidator(pub Arc<dyn ObjectReader>);
pub struct NodeDeclaredFeatureValidator(pub Arc<dyn ObjectReader>);

/// The node of a bound pod whose spec the request resizes.
fn node_of(reader: &dyn ObjectReader, a: &Attributes<'_>, pod: &Value, old: &Value) -> ApiResult<Option<Arc<Value>>> {
    let name = pod.str_at("spec/nodeName");
    if !a.is_sub("", "pods", "resize") || name.is_empty() || pod.get("spec") == old.get("spec") {
        return Ok(None);
    }
    let found = reader.get(&GroupResource::new("", "nodes"), "", name);
    found.map(Some).ok_or_else(|| a.forbidden(Some(pod), format!("node {name:?} not found")))
}

impl Plugin for PodResizeValidator {
    fn name(&self) -> &'static str {
        "PodResizeValidator"
    }

    fn validate(&self, a: &Attributes<'_>, pod: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let Some((pod, old)) = pod.zip(old) else { return Ok(()) };
        let Some(node) = node_of(&*self.0, a, pod, old)? else { return Ok(()) };
        let requests = PodResources::from_json(pod).totals(Requirement::Requests);
        let allocatable = amounts(node.at("status/allocatable"));
        let excess = |name: &str| {
            let asked = *requests.get(name)?;
            let has = allocatable.get(name).copied().unwrap_or_default();
            let [requested, room] = [asked, has].map(|q| if name == "cpu" { q.milli_value() } else { q.value() });
            (asked > has).then(|| format!("{name}, requested: {requested}, allocatable: {room}"))
        };
        let excesses: Vec<String> = ["cpu", "memory"].into_iter().filter_map(excess).collect();
        if excesses.is_empty() {
            return Ok(());
        }
        let error =
            a.forbidden(Some(pod), format!("node didn't have enough allocatable resources: {}", excesses.join("; ")));
        // Autoscalers read the cause, and evict the pod instead.
        let mut details = error.details().cloned().unwrap_or_default();
        details.causes.push(StatusCause {
            reason: "NodeCapacity".into(),
            message: String::new(),
            field: String::new(),
        });
        Err(error.with_details(details))
    }
}

impl Plugin for NodeDeclaredFeatureValidator {
    fn name(&self) -> &'static str {
        "NodeDeclaredFeatureValidator"
    }

    fn validate(&self, a: &Attributes<'_>, pod: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let Some((pod, old)) = pod.zip(old) else { return Ok(()) };
        let Some(node) = node_of(&*self.0, a, pod, old)? else { return Ok(()) };
        let mut inits = pod.array_at("spec/initContainers").iter().zip(old.array_at("spec/initContainers"));
        let resizes_init = inits
            .any(|(new, old)| old.str_at("restartPolicy") != "Always" && new.get("resources") != old.get("resources"));
        let needs = [
            (POD_LEVEL_RESIZE, pod.at("spec/resources") != old.at("spec/resources")),
            (INIT_CONTAINER_RESIZE, resizes_init),
        ];
        let declared = node.array_at("status/declaredFeatures");
        let is_missing = |(feature, is_needed): &(&str, bool)| *is_needed && declared.iter().all(|has| has != feature);
        let missing: Vec<&str> = needs.into_iter().filter(is_missing).map(|(feature, _)| feature).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let missing = missing.join(", ");
        let node = node.name();
        Err(a.forbidden(
            Some(pod),
            format!("pod update requires features {missing} which are not available on node {node:?}"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Operation;
    use crate::testing::{World, ask, fails, passes};

    fn world(features: &[&str]) -> Arc<World> {
        let status = json!({"allocatable": {"cpu": "2", "memory": "1Gi"}, "declaredFeatures": features});
        World::new([json!({"kind": "Node", "metadata": {"name": "n"}, "status": status})])
    }

    fn pod(cpu: &str) -> Value {
        json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n", "resources": {"requests": {"cpu": cpu}}}})
    }

    #[test]
    fn a_resize_must_fit_the_node_and_its_features() {
        let resize = ask(Operation::Update, "", "pods").of("resize");
        let old = pod("1");
        passes(&PodResizeValidator(world(&[])), &resize, &pod("2"), Some(&old));
        let error = fails(&PodResizeValidator(world(&[])), &resize, &pod("3"), Some(&old));
        assert!(error.message().ends_with("cpu, requested: 3000, allocatable: 2000"), "{error}");
        passes(&NodeDeclaredFeatureValidator(world(&[POD_LEVEL_RESIZE])), &resize, &pod("2"), Some(&old));
        let error = fails(&NodeDeclaredFeatureValidator(world(&[])), &resize, &pod("2"), Some(&old));
        assert!(error.message().contains(POD_LEVEL_RESIZE), "{error}");
    }
}
