//! Refuses pods and pod templates that are far larger than any real one. Controllers, the scheduler and the kubelet each
//! keep a decoded copy of every replica, and a volume of ten bytes takes some KiB there.

use admission::{Attributes, Plugin};
use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

const LIMITS: [(&str, usize); 3] =
    [("containers", 200), ("volumes and their sources", 1000), ("fields and items", 10_000)];

pub struct PodLimits;

impl Plugin for PodLimits {
    fn name(&self) -> &'static str {
        "PodLimits"
    }

    fn validate(&self, request: &Attributes<'_>, object: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let is_pod = request.is("", "pods") || request.is_sub("", "pods", "ephemeralcontainers");
        if !is_pod && !request.subresource.is_empty() {
            return Ok(());
        }

        let measure = |object: Option<&Value>| {
            let pod = if is_pod { object? } else { request.pod_template(object?)? };
            Some(size(pod, object?.array_at("spec/volumeClaimTemplates")))
        };
        match measure(object).and_then(|size| excess(size, || measure(old).unwrap_or_default())) {
            Some(why) => Err(request.forbidden(object, why)),
            None => Ok(()),
        }
    }
}

/// In the order of [`LIMITS`].
fn size(pod: &Value, claim_templates: &[Value]) -> [usize; 3] {
    let containers =
        ["spec/containers", "spec/initContainers", "spec/ephemeralContainers"].map(|it| pod.array_at(it).len());
    let volumes = pod.array_at("spec/volumes").iter().map(|it| it.array_at("projected/sources").len().max(1));
    let parts = ["spec", "metadata/labels", "metadata/annotations"].into_iter().filter_map(|part| pod.at(part));
    [
        containers.iter().sum(),
        volumes.sum::<usize>() + claim_templates.len(),
        parts.chain(claim_templates).map(count_values).sum(),
    ]
}

fn count_values(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(count_values).sum(),
        Value::Object(fields) => fields.values().map(count_values).sum(),
        _ => 0,
    }
}

/// An object that an earlier version has admitted may keep its size, so that it can scale down and lose its finalizers.
fn excess(size: [usize; 3], before: impl Fn() -> [usize; 3]) -> Option<String> {
    let at = (0..LIMITS.len()).find(|&at| size[at] > LIMITS[at].1 && size[at] > before()[at])?;
    let count = size[at];
    let (what, limit) = LIMITS[at];
    Some(format!("the pod has {count} {what}, and the limit is {limit}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_oversized_pod_may_stay_but_not_grow() {
        assert_eq!(excess([300, 1, 1], || [300, 0, 0]), None);
        assert!(excess([301, 0, 0], || [300, 0, 0]).is_some() && excess([300, 1001, 0], || [300, 0, 0]).is_some());
    }

    #[test]
    fn a_thousand_variables_from_secrets_fit() {
        let excess = |size| excess(size, || [0; 3]);
        let variable = json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": "a", "key": "b"}}});
        let pod = |count| json!({"spec": {"containers": [{"env": vec![&variable; count]}]}});
        assert_eq!(excess(size(&pod(1000), &[])), None);
        assert_eq!(
            excess(size(&pod(3000), &[])).unwrap(),
            "the pod has 18004 fields and items, and the limit is 10000"
        );
        assert!(excess(size(&pod(0), &vec![json!({}); 1001])).unwrap().contains("1001 volumes"));
    }
}
