//! The devices of ResourceClaims also count as the extended resources that their DeviceClasses stand for.

use std::borrow::Borrow;
use std::collections::HashMap;

use apimachinery::extended_resources::{CLAIM_ANNOTATION, IMPLICIT_PREFIX};
use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use serde_json::Value;

use super::recount::ObjectUsage;
use super::usage::DEVICES_MARK;
use crate::Amounts;

/// The pod for whose extended resources the scheduler has made a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GeneratingPod {
    name: String,
    uid: String,
}

impl GeneratingPod {
    pub(super) fn of(claim: &Value) -> Option<Self> {
        claim.annotations()?.get(CLAIM_ANNOTATION).filter(|value| *value == "true")?;
        let owner = claim.array_at("metadata/ownerReferences").iter().find(|owner| owner["controller"] == true)?;
        Some(Self { name: owner.str_at("name").to_owned(), uid: owner.str_at("uid").to_owned() })
    }
}

/// Returns the usage of claims. A pod already pays for its extended resources, so the claim that the scheduler made for them
/// does not count again. Each pod earns this discount once, so a user gains nothing by copying the marks of such a claim.
///
/// `find_pod` takes a name and a UID.
pub fn extended_usage<'a>(
    claims: impl IntoIterator<Item = &'a ObjectUsage>,
    classes: &[impl Borrow<Value>],
    find_pod: impl Fn(&str, &str) -> Option<ObjectUsage>,
    now: i64,
) -> Amounts {
    let mut paid: HashMap<(&str, &str), Amounts> = HashMap::new();
    let mut used = Amounts::new();
    for claim in claims {
        let mut of_pod = claim.generated_for.as_ref().map(|GeneratingPod { name, uid }| {
            let pod = || find_pod(name, uid).filter(|pod| !pod.has_ended(now));
            paid.entry((name, uid)).or_insert_with(|| pod().map(|pod| pod.amounts).unwrap_or_default())
        });
        for (counted, &count) in &claim.amounts {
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
    use crate::amounts::shown;
    use crate::quota::{PODS, RESOURCE_CLAIMS};

    #[test]
    fn a_pod_pays_for_one_generated_claim() {
        let classes = [json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "a.io/gpu"}})];
        let container = json!({"resources": {"requests": {"a.io/gpu": "2"}}});
        let pod = ObjectUsage::of(PODS, &json!({"spec": {"containers": [container]}}));
        let spec = json!({"devices": {"requests": [{"exactly": {"deviceClassName": "gpu", "count": 2}}]}});
        let metadata =
            json!({"annotations": {CLAIM_ANNOTATION: "true"}, "ownerReferences": [{"controller": true, "uid": "p"}]});
        let plain = ObjectUsage::of(RESOURCE_CLAIMS, &json!({"spec": spec}));
        let generated = ObjectUsage::of(RESOURCE_CLAIMS, &json!({"metadata": metadata, "spec": spec}));
        let find_pod = |_: &str, uid: &str| (uid == "p").then(|| pod.clone());
        let used = |claims: &[&ObjectUsage]| shown(&extended_usage(claims.iter().copied(), &classes, find_pod, 0));
        assert_eq!(used(&[&plain]), "requests.a.io/gpu=2,requests.deviceclass.resource.kubernetes.io/gpu=2");
        assert_eq!(used(&[&generated]), "requests.a.io/gpu=0,requests.deviceclass.resource.kubernetes.io/gpu=2");
        assert!(used(&[&generated, &generated]).starts_with("requests.a.io/gpu=2,"));
    }
}
