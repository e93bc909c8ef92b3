//! Builds the pods of a StatefulSet.

use client::Cached as _;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Volume};

use super::claims;
use crate::history::HASH_LABEL;
use crate::template;

pub(super) const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
pub(super) const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// The pod with this ordinal and revision.
pub(super) fn pod(set: &StatefulSet, pod_template: &PodTemplateSpec, ordinal: i32, revision: &str) -> Pod {
    let name = format!("{}-{ordinal}", set.name());
    let mut pod = template::pod(pod_template, set.namespace(), template::controller_ref(set));
    pod.metadata.name = Some(name.clone());
    pod.metadata.generate_name = Some(format!("{}-", set.name()));
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(POD_NAME.into(), name.clone());
    labels.insert(POD_INDEX.into(), ordinal.to_string());
    labels.insert(HASH_LABEL.into(), revision.into());
    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(name);
    spec.subdomain.clone_from(&set.spec.service_name);
    let templates = set.spec.volume_claim_templates.as_deref().unwrap_or_default();
    let volumes = spec.volumes.get_or_insert_default();
    volumes.retain(|volume| !templates.iter().any(|template| template.name() == volume.name));
    for (template, claim) in templates.iter().zip(claims::names(set, ordinal)) {
        let source = PersistentVolumeClaimVolumeSource { claim_name: claim, read_only: None };
        volumes.push(Volume {
            name: template.name().into(),
            persistent_volume_claim: Some(source),
            ..Volume::default()
        });
    }
    // The claims come first, as in Kubernetes.
    volumes.rotate_right(templates.len());
    if volumes.is_empty() {
        spec.volumes = None;
    }
    pod
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_has_its_name_its_index_and_its_claims() {
        let set: StatefulSet = serde_json::from_value(json!({
            "metadata": { "name": "db", "namespace": "ns", "uid": "u" },
            "spec": { "serviceName": "db-svc", "selector": { "matchLabels": { "app": "db" } },
                "template": { "metadata": { "labels": { "app": "db" } }, "spec": { "containers": [], "volumes": [{ "name": "data", "emptyDir": {} }] } },
                "volumeClaimTemplates": [{ "metadata": { "name": "data" }, "spec": {} }] }
        }))
        .unwrap();
        let pod = pod(&set, &set.spec.template, 2, "db-rev");
        let value = serde_json::to_value(&pod).unwrap();
        assert_eq!(value["metadata"]["name"], "db-2");
        assert_eq!(
            value["metadata"]["labels"],
            json!({ "app": "db", POD_NAME: "db-2", POD_INDEX: "2", HASH_LABEL: "db-rev" })
        );
        assert_eq!(
            (value["spec"]["hostname"].as_str(), value["spec"]["subdomain"].as_str()),
            (Some("db-2"), Some("db-svc"))
        );
        assert_eq!(
            value["spec"]["volumes"],
            json!([{ "name": "data", "persistentVolumeClaim": { "claimName": "data-db-2" } }])
        );
    }
}
