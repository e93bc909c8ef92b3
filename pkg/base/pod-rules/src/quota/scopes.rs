//! Which objects a quota counts.

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};

use super::usage::counts;
use super::{Kind, PODS, VOLUME_CLAIMS};
use crate::amounts::amounts;
use crate::{PodResources, QosClass};

/// Where a claim names VolumeAttributesClasses.
const ATTRIBUTES_CLASSES: [&str; 3] = [
    "spec/volumeAttributesClassName",
    "status/currentVolumeAttributesClassName",
    "status/modifyVolumeStatus/targetVolumeAttributesClassName",
];

/// Returns true if `quota` counts the object, by its observed limits and its scopes.
pub fn matches(quota: &Value, group: &str, resource: &str, object: &Value) -> bool {
    let hard = amounts(quota.at("status/hard"));
    hard.keys().any(|name| counts(name, group, resource))
        && selectors(quota).iter().all(|selector| ScopeFacts::of((group, resource), object).satisfy(selector))
}

/// `scopes` and `scopeSelector` as one list.
pub(super) fn selectors(quota: &Value) -> Vec<Value> {
    let plain = quota.array_at("spec/scopes").iter();
    let plain = plain.map(|scope| json!({ "scopeName": scope, "operator": "Exists" }));
    plain.chain(quota.array_at("spec/scopeSelector/matchExpressions").iter().cloned()).collect()
}

/// What the scopes of a quota ask about an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ScopeFacts {
    Pod {
        is_terminating: bool,
        is_best_effort: bool,
        crosses_namespaces: bool,
        priority_class: String,
    },
    VolumeClaim {
        attributes_classes: [String; 3],
    },
    /// Only quotas without scopes count it.
    Other,
}

impl ScopeFacts {
    pub(super) fn of(kind: Kind<'_>, object: &Value) -> Self {
        match kind {
            PODS => Self::Pod {
                is_terminating: is_terminating(object),
                is_best_effort: PodResources::from_json(object).qos_class() == QosClass::BestEffort,
                crosses_namespaces: has_cross_namespace_affinity(object),
                priority_class: object.str_at("spec/priorityClassName").to_owned(),
            },
            VOLUME_CLAIMS => {
                Self::VolumeClaim { attributes_classes: ATTRIBUTES_CLASSES.map(|path| object.str_at(path).to_owned()) }
            }
            _ => Self::Other,
        }
    }

    pub(super) fn satisfy(&self, selector: &Value) -> bool {
        let scope = selector.str_at("scopeName");
        match self {
            Self::Pod { is_terminating, is_best_effort, crosses_namespaces, priority_class } => match scope {
                "Terminating" => *is_terminating,
                "NotTerminating" => !is_terminating,
                "BestEffort" => *is_best_effort,
                "NotBestEffort" => !is_best_effort,
                "PriorityClass" => selects(selector, priority_class),
                "CrossNamespacePodAffinity" => *crosses_namespaces,
                _ => false,
            },
            Self::VolumeClaim { attributes_classes: names } if scope == "VolumeAttributesClass" => {
                // While a volume is being modified, it counts for both classes.
                let is_absent = names.iter().all(String::is_empty);
                names.iter().any(|name| (is_absent || !name.is_empty()) && selects(selector, name))
            }
            _ => false,
        }
    }
}

/// Matches one text like a label selector; empty means "absent".
fn selects(selector: &Value, value: &str) -> bool {
    let listed = selector.array_at("values").iter().any(|v| v.as_str() == Some(value));
    match selector.str_at("operator") {
        "Exists" => !value.is_empty(),
        "DoesNotExist" => value.is_empty(),
        "In" => listed,
        "NotIn" => !listed,
        _ => false,
    }
}

pub fn is_terminating(pod: &Value) -> bool {
    pod.i64_at("spec/activeDeadlineSeconds").is_some_and(|seconds| seconds >= 0)
}

fn has_cross_namespace_affinity(pod: &Value) -> bool {
    let crosses = |term: &Value| {
        !term.array_at("namespaces").is_empty() || term.get("namespaceSelector").is_some_and(|v| !v.is_null())
    };
    ["podAffinity", "podAntiAffinity"].iter().any(|kind| {
        let list = |name: &str| pod.array_at(&format!("spec/affinity/{kind}/{name}"));
        list("requiredDuringSchedulingIgnoredDuringExecution").iter().any(crosses)
            || list("preferredDuringSchedulingIgnoredDuringExecution")
                .iter()
                .any(|weighted| weighted.get("podAffinityTerm").is_some_and(crosses))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_split_pods() {
        let quota = |spec: Value| json!({"spec": spec, "status": {"hard": {"pods": "1"}}});
        let scope = |name: &str| quota(json!({"scopes": [name]}));
        let class = |operator: &str, values: &[&str]| {
            quota(
                json!({"scopeSelector": {"matchExpressions": [{"scopeName": "PriorityClass", "operator": operator, "values": values}]}}),
            )
        };
        let plain = json!({"spec": {"containers": [{}]}});
        let deadline =
            json!({"spec": {"activeDeadlineSeconds": 5, "containers": [{"resources": {"limits": {"cpu": "1"}}}]}});
        let high = json!({"spec": {"priorityClassName": "high", "containers": [{}],
            "affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"namespaces": ["x"]}]}}}});
        for (quota, pods) in [
            (quota(json!({})), [true, true, true]),
            (scope("Terminating"), [false, true, false]),
            (scope("NotTerminating"), [true, false, true]),
            (scope("BestEffort"), [true, false, true]),
            (scope("NotBestEffort"), [false, true, false]),
            (scope("CrossNamespacePodAffinity"), [false, false, true]),
            (scope("PriorityClass"), [false, false, true]),
            (class("In", &["high"]), [false, false, true]),
            (class("NotIn", &["high"]), [true, true, false]),
            (class("DoesNotExist", &[]), [true, true, false]),
        ] {
            let got = [&plain, &deadline, &high].map(|pod| matches(&quota, "", "pods", pod));
            assert_eq!(got, pods, "{quota}");
        }
        assert!(!matches(&quota(json!({})), "", "secrets", &plain), "counts no secrets");
    }

    #[test]
    fn a_claim_counts_for_its_old_and_its_new_attributes_class() {
        let claim = json!({"spec": {"volumeAttributesClassName": "new"}, "status": {"currentVolumeAttributesClassName": "old"}});
        for (class, counts) in [("old", true), ("new", true), ("other", false)] {
            let selector = json!({"scopeName": "VolumeAttributesClass", "operator": "In", "values": [class]});
            assert_eq!(ScopeFacts::of(VOLUME_CLAIMS, &claim).satisfy(&selector), counts, "{class}");
        }
    }
}
