//! Names of local volumes, and their PersistentVolumes.

use std::collections::BTreeMap;

use apimachinery::tree::typed;
use failover::storage::STANDBY;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ObjectMeta;
use serde_json::json;
pub use volume_api::location::split;
use volume_api::standby::{StandbySettings, StandbySettingsError};
use volume_api::volume::{NODE, affinity_to};
use volume_binding::PROVISIONED_BY;

use super::PROVISIONER;

/// Keeps the volume until its directory is removed, even if somebody deletes the object first.
pub const FINALIZER: &str = "external-provisioner.volume.kubernetes.io/finalizer";

/// With this parameter of a class, a new claim gets the backup of an earlier claim of its name.
pub const RESTORE_ON_CREATE: &str = "restoreOnCreate";

/// Why a claim and its class describe no volume.
#[derive(Debug, thiserror::Error)]
pub enum LocalVolumeError {
    #[error("failed to create path from pattern {pattern}: {cause}")]
    Pattern { pattern: String, cause: Box<Self> },
    #[error("pathPattern must start with {{{{ .PVC.Namespace }}}}/{{{{ .PVC.Name }}}}/: {0}")]
    ForeignPath(String),
    #[error("folder path contains invalid references: {0}")]
    InvalidPath(String),
    #[error("unclosed action")]
    UnclosedAction,
    #[error("the PVC has no {0}")]
    MissingKey(String),
    #[error("{{{{ {0} }}}} is not supported")]
    UnknownField(String),
    #[error("{0:?} is not a recognised volume type")]
    UnknownType(String),
    #[error("{RESTORE_ON_CREATE} is {0:?}, but must be \"true\" or \"false\"")]
    RestoreOnCreate(String),
    #[error(transparent)]
    Standby(#[from] StandbySettingsError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// The volume's directory below the node's: the pattern of its class, or a unique name.
pub fn directory(volume: &str, claim: &ObjectMeta, pattern: Option<&str>) -> Result<String, LocalVolumeError> {
    let namespace = claim.namespace.as_deref().unwrap_or("");
    let name = claim.name.as_deref().unwrap_or("");
    let Some(pattern) = pattern else { return Ok(format!("{volume}_{namespace}_{name}")) };
    let failed = |cause| LocalVolumeError::Pattern { pattern: pattern.to_owned(), cause: Box::new(cause) };
    let path = expand(pattern, volume, claim).map_err(failed)?;
    let below = path.strip_prefix(&format!("{namespace}/{name}"));
    if below.is_none_or(|below| !below.is_empty() && !below.starts_with('/')) {
        return Err(failed(LocalVolumeError::ForeignPath(path)));
    }
    let path = path.trim_end_matches('/');
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if path.split('/').any(|part| part.is_empty() || part.starts_with('.') || !part.chars().all(is_plain)) {
        return Err(LocalVolumeError::InvalidPath(path.to_owned()));
    }
    Ok(path.to_owned())
}

/// Expands the fields in a pattern like Go's templates.
fn expand(pattern: &str, volume: &str, claim: &ObjectMeta) -> Result<String, LocalVolumeError> {
    let mut path = String::new();
    let mut rest = pattern;
    while let Some((text, after)) = rest.split_once("{{") {
        let (field, after) = after.split_once("}}").ok_or(LocalVolumeError::UnclosedAction)?;
        path.push_str(text);
        path.push_str(value(field.trim_matches(['-', ' ']), volume, claim)?);
        rest = after;
    }
    path.push_str(rest);
    Ok(path)
}

fn value<'a>(field: &str, volume: &'a str, claim: &'a ObjectMeta) -> Result<&'a str, LocalVolumeError> {
    let of = |map: &'a Option<BTreeMap<String, String>>, key: &str| {
        let value = map.as_ref().and_then(|map| map.get(key)).map(String::as_str);
        value.ok_or_else(|| LocalVolumeError::MissingKey(key.to_owned()))
    };
    let indexed = field.strip_prefix("index ").and_then(|rest| rest.trim().split_once(' '));
    let indexed = indexed.map(|(map, key)| (map, key.trim().trim_matches('"')));
    match (field, indexed.or_else(|| field.rsplit_once('.'))) {
        (".PVName", _) => Ok(volume),
        (".PVC.Namespace", _) => Ok(claim.namespace.as_deref().unwrap_or("")),
        (".PVC.Name", _) => Ok(claim.name.as_deref().unwrap_or("")),
        (_, Some((".PVC.Labels", key))) => of(&claim.labels, key),
        (_, Some((".PVC.Annotations", key))) => of(&claim.annotations, key),
        _ => Err(LocalVolumeError::UnknownField(field.to_owned())),
    }
}

pub fn restores_on_create(class: &StorageClass) -> Result<bool, LocalVolumeError> {
    let Some(text) = class.parameters.as_ref().and_then(|all| all.get(RESTORE_ON_CREATE)) else { return Ok(false) };
    text.parse().map_err(|_| LocalVolumeError::RestoreOnCreate(text.clone()))
}

/// The PersistentVolume of a directory, for the claim it was created for.
pub fn object(
    name: &str,
    path: &str,
    node: &Node,
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
) -> Result<PersistentVolume, LocalVolumeError> {
    let annotation = |metadata: &ObjectMeta, key: &str| metadata.annotations.as_ref()?.get(key).cloned();
    let kind = annotation(&claim.metadata, "volumeType").or(annotation(&class.metadata, "defaultVolumeType"));
    let standby = class.parameters.as_ref().map(StandbySettings::annotation_for).transpose()?.flatten();
    let kind = kind.unwrap_or_else(|| "local".to_owned());
    let (field, source) = match kind.to_lowercase().as_str() {
        "local" => ("local", json!({ "path": path })),
        "hostpath" => ("hostPath", json!({ "path": path, "type": "DirectoryOrCreate" })),
        _ => return Err(LocalVolumeError::UnknownType(kind)),
    };
    let node_name = node.metadata.name.as_deref().unwrap_or("");
    let spec = claim.spec.as_ref();
    let policy = class.reclaim_policy.as_deref().unwrap_or("Delete");
    let finalizers: &[&str] = if policy == "Delete" { &[FINALIZER] } else { &[] };
    let mut volume = json!({
        "metadata": { "name": name, "annotations": { NODE: node_name, PROVISIONED_BY: PROVISIONER }, "finalizers": finalizers },
        "spec": {
            "accessModes": spec.and_then(|spec| spec.access_modes.as_ref()),
            "capacity": { "storage": spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get("storage")) },
            "claimRef": client::recorder::reference(claim),
            "persistentVolumeReclaimPolicy": policy,
            "storageClassName": class.metadata.name,
            "volumeMode": "Filesystem",
            "nodeAffinity": affinity_to(node),
            field: source,
        },
    });
    if let Some(settings) = standby {
        volume["metadata"]["annotations"][STANDBY] = settings.into();
    }
    Ok(typed(&volume)?)
}

/// Like [`split`], for a volume that was created for another claim than its last one. Its directory is either named after
/// the volume, or follows a pattern below `configured`, the node's directory for volumes.
pub fn split_taken_over<'a>(path: &'a str, volume: &str, configured: Option<&str>) -> Option<(&'a str, &'a str)> {
    let named = path.rsplit_once('/').filter(|(_, name)| name.starts_with(&format!("{volume}_")));
    named.or_else(|| {
        let parent = configured?;
        let directory = path.strip_prefix(parent)?.strip_prefix('/')?;
        Some((&path[..parent.len()], directory))
    })
}

#[cfg(test)]
mod tests {
    use volume_api::volume::HOSTNAME;

    use super::*;

    fn claim() -> PersistentVolumeClaim {
        let metadata = json!({ "namespace": "ns", "name": "data", "uid": "1", "labels": { "app": "db" }, "annotations": { "a.b/dir": "x" } });
        let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "2Gi" } } });
        serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap()
    }

    #[test]
    fn directories_are_called_by_a_pattern() {
        for (pattern, expected) in [
            (None, Ok("pvc-1_ns_data")),
            (Some("{{ .PVC.Namespace }}/{{ .PVC.Name }}"), Ok("ns/data")),
            (Some("{{.PVC.Namespace}}/{{.PVC.Name}}/{{ .PVC.Labels.app }}-{{ .PVName }}"), Ok("ns/data/db-pvc-1")),
            (Some(r#"{{ .PVC.Namespace }}/{{ .PVC.Name }}/{{ index .PVC.Annotations "a.b/dir" }}"#), Ok("ns/data/x")),
            (Some("{{ .PVName }}"), Err("pathPattern must start with {{ .PVC.Namespace }}/{{ .PVC.Name }}/: pvc-1")),
            (
                Some("ns/database"),
                Err("pathPattern must start with {{ .PVC.Namespace }}/{{ .PVC.Name }}/: ns/database"),
            ),
            (Some("ns/data/../../x"), Err("folder path contains invalid references: ns/data/../../x")),
            (Some("ns/data/{{ .PVC.Labels.no }}"), Err("the PVC has no no")),
            (Some("ns/data/{{ .PVC.UID }}"), Err("{{ .PVC.UID }} is not supported")),
            (Some("ns/data/{{ .PVName"), Err("unclosed action")),
        ] {
            let directory = directory("pvc-1", &claim().metadata, pattern).map_err(|error| error.to_string());
            match expected {
                Ok(expected) => {
                    let directory = directory.unwrap();
                    assert_eq!(directory, expected);
                    let path = format!("/opt/ns/data/x/{directory}");
                    assert_eq!(split(&path, "ns", "data"), Some(("/opt/ns/data/x", directory.as_str())));
                }
                Err(text) => assert!(directory.as_ref().is_err_and(|why| why.ends_with(text)), "{directory:?}"),
            }
        }
        assert_eq!(split("/opt/other", "ns", "data"), None);
        assert_eq!(split("/ns/data", "ns", "data"), None);
    }

    #[test]
    fn a_volume_is_what_claim_class_and_node_say() {
        let node: Node =
            serde_json::from_value(json!({ "metadata": { "name": "n", "labels": { HOSTNAME: "host" } } })).unwrap();
        let class = |annotations: serde_json::Value, policy: &str| -> StorageClass {
            let metadata = json!({ "name": "local-path", "annotations": annotations });
            serde_json::from_value(json!({ "metadata": metadata, "provisioner": PROVISIONER, "reclaimPolicy": policy }))
                .unwrap()
        };
        let object = |claim: &PersistentVolumeClaim, class: &StorageClass| {
            object("pvc-1", "/s/x", &node, claim, class).map(|volume| serde_json::to_value(volume).unwrap())
        };
        let made = object(&claim(), &class(json!({ "defaultVolumeType": "hostPath" }), "Delete")).unwrap();
        assert_eq!(made["spec"]["hostPath"], json!({ "path": "/s/x", "type": "DirectoryOrCreate" }));
        assert_eq!(made["spec"]["capacity"]["storage"], "2Gi");
        assert_eq!(made["spec"]["claimRef"]["uid"], "1");
        let affinity = &made["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0];
        assert_eq!(affinity["values"], json!(["host"]));
        assert_eq!(made["metadata"]["annotations"], json!({ NODE: "n", PROVISIONED_BY: PROVISIONER }));
        assert_eq!(made["metadata"]["finalizers"], json!([FINALIZER]));
        let kept = object(&claim(), &class(json!({}), "Retain")).unwrap();
        assert_eq!((&kept["spec"]["local"], &kept["metadata"]["finalizers"]), (&json!({ "path": "/s/x" }), &json!([])));
        let mut odd = claim();
        odd.metadata.annotations.get_or_insert_default().insert("volumeType".into(), "nfs".into());
        assert_eq!(
            object(&odd, &class(json!({}), "Delete")).unwrap_err().to_string(),
            r#""nfs" is not a recognised volume type"#
        );
    }

    #[test]
    fn the_directory_is_found_after_another_claim_took_the_volume() {
        assert_eq!(split_taken_over("/s/pvc-1_ns_first", "pvc-1", None), Some(("/s", "pvc-1_ns_first")));
        assert_eq!(split_taken_over("/s/ns/first/x", "pvc-1", Some("/s")), Some(("/s", "ns/first/x")));
        for foreign in ["/srv/ns/first", "/home/pvc-12_ns_first", "/s"] {
            assert_eq!(split_taken_over(foreign, "pvc-1", Some("/s")), None, "{foreign}");
        }
    }
}
