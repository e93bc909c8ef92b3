//! ResourceClaims from templates.

use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimTemplate};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::pod::SlimPod;

/// Has the name of the claim within the pod.
pub const POD_CLAIM: &str = "resource.kubernetes.io/pod-claim-name";
/// The length of a prefix that leaves room for five random characters in a label.
const PREFIX_MAX: usize = 57;

/// Returns the claim `name` of a pod, which is deleted with the pod.
pub fn generate(pod: &SlimPod, name: &str, template: ResourceClaimTemplate) -> ResourceClaim {
    let spec = template.spec.unwrap_or_default();
    let metadata = spec.metadata.unwrap_or_default();
    let mut annotations = metadata.annotations.unwrap_or_default();
    annotations.insert(POD_CLAIM.to_owned(), name.to_owned());
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Pod".to_owned(),
        name: pod.name.to_string(),
        uid: pod.uid.to_string(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    };
    ResourceClaim {
        metadata: ObjectMeta {
            generate_name: Some(prefix(&pod.name, name)),
            annotations: Some(annotations),
            labels: metadata.labels,
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        spec: spec.spec,
        status: None,
    }
}

/// Both names, each cut to its share if they are too long together.
fn prefix(pod: &str, claim: &str) -> String {
    let whole = format!("{pod}-{claim}-");
    if whole.len() <= PREFIX_MAX {
        return whole;
    }
    let share = |name: &str| name.len() * PREFIX_MAX / whole.len();
    format!("{}-{}", &pod[..share(pod)], &claim[..share(claim)])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_claim_is_what_the_template_says() {
        let pod = json!({ "metadata": { "name": "p", "namespace": "ns", "uid": "1" } });
        let spec = json!({ "devices": { "requests": [{ "name": "gpu" }] } });
        let metadata = json!({ "labels": { "a": "b" }, "annotations": { "c": "d" } });
        let template = json!({ "metadata": { "name": "t" }, "spec": { "metadata": metadata, "spec": spec } });
        let pod = serde_json::from_value(pod).unwrap();
        let claim = generate(&pod, "gpu", serde_json::from_value(template).unwrap());
        let owner = json!({
            "apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "1", "controller": true, "blockOwnerDeletion": true,
        });
        let expected = json!({
            "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim",
            "metadata": {
                "generateName": "p-gpu-", "labels": { "a": "b" }, "annotations": { "c": "d", POD_CLAIM: "gpu" },
                "ownerReferences": [owner],
            },
            "spec": spec,
        });
        assert_eq!(serde_json::to_value(claim).unwrap(), expected);
    }

    #[test]
    fn long_names_lose_their_ends() {
        let a = "a".repeat(60);
        let b = "b".repeat(20);
        for (pod, claim, expected) in [
            ("p", "c", "p-c-".to_owned()),
            (&a, "c", format!("{}-", "a".repeat(54))),
            (&a, &b, format!("{}-{}", "a".repeat(41), "b".repeat(13))),
        ] {
            assert_eq!(prefix(pod, claim), expected, "{pod} {claim}");
        }
    }
}
