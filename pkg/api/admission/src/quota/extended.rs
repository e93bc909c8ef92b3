//! The devices of ResourceClaims also count as the extended resources that their DeviceClasses stand for.

use std::borrow::Borrow;
use std::collections::HashMap;

use apimachinery::extended_resources::{CLAIM_ANNOTATION, IMPLICIT_PREFIX};
use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use serde_json::Value;

use super::usage::{DEVICES_MARK, RESOURCE_CLAIMS, usage};
use crate::resources::Amounts;

/// Returns the usage of claims. A pod already pays for its extended resources, so the claim that the scheduler made for them
/// does not count again. Each pod earns this discount once, so a user gains nothing by copying the marks of such a claim.
pub(super) fn extended_usage<'a, T: Borrow<Value>>(
    claims: impl IntoIterator<Item = &'a Value>,
    classes: &[T],
    pods: &[T],
    now: i64,
) -> Amounts {
    let mut paid: HashMap<&str, Amounts> = HashMap::new();
    let mut used = Amounts::new();
    for claim in claims {
        let mut of_pod =
            pod_of(claim, pods).map(|pod| paid.entry(pod.uid()).or_insert_with(|| usage("", "pods", pod, now)));
        for (counted, count) in usage(RESOURCE_CLAIMS.0, RESOURCE_CLAIMS.1, claim, now) {
            let Some(class) = counted.strip_suffix(DEVICES_MARK) else { continue };
            for name in quota_names(class, classes) {
                let mut due = count;
                if let Some(left) = of_pod.as_mut().and_then(|paid| paid.get_mut(&name)) {
                    let covered: Quantity = count.min(*left);
                    (*left, due) = (*left - covered, count - covered);
                }
                *used.entry(name).or_default() += due;
            }
        }
    }
    used
}

fn pod_of<'p>(claim: &Value, pods: &'p [impl Borrow<Value>]) -> Option<&'p Value> {
    claim.annotations()?.get(CLAIM_ANNOTATION).filter(|value| *value == "true")?;
    let owner = claim.array_at("metadata/ownerReferences").iter().find(|owner| owner["controller"] == true)?;
    pods.iter().map(Borrow::borrow).find(|pod| pod.uid() == owner.str_at("uid"))
}

/// The names under which a quota limits the devices of a class as an extended resource.
fn quota_names(class: &str, classes: &[impl Borrow<Value>]) -> Vec<String> {
    let object = classes.iter().map(Borrow::borrow).find(|object| object.name() == class);
    let named = object.and_then(|object| object.at("spec/extendedResourceName")?.as_str());
    let implicit = format!("requests.{IMPLICIT_PREFIX}{class}");
    named.map(|name| format!("requests.{name}")).into_iter().chain([implicit]).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::shown;

    #[test]
    fn a_pod_pays_for_one_generated_claim() {
        let classes = [json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "a.io/gpu"}})];
        let container = json!({"resources": {"requests": {"a.io/gpu": "2"}}});
        let pods = [json!({"metadata": {"uid": "p"}, "spec": {"containers": [container]}})];
        let spec = json!({"devices": {"requests": [{"exactly": {"deviceClassName": "gpu", "count": 2}}]}});
        let metadata =
            json!({"annotations": {CLAIM_ANNOTATION: "true"}, "ownerReferences": [{"controller": true, "uid": "p"}]});
        let plain = json!({"spec": spec});
        let generated = json!({"metadata": metadata, "spec": spec});
        let used = |claims: &[&Value]| shown(&extended_usage(claims.iter().copied(), &classes, &pods, 0));
        assert_eq!(used(&[&plain]), "requests.a.io/gpu=2,requests.deviceclass.resource.kubernetes.io/gpu=2");
        assert_eq!(used(&[&generated]), "requests.a.io/gpu=0,requests.deviceclass.resource.kubernetes.io/gpu=2");
        assert!(used(&[&generated, &generated]).starts_with("requests.a.io/gpu=2,"));
    }
}
