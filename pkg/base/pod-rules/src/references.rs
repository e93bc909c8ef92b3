//! The Secrets, ConfigMaps and claims that a pod names. They are all in its namespace.
//!
//! A node may read exactly these. So a missing reference keeps a pod from starting, and a superfluous one leaks data.

use std::borrow::Cow;

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use ReferenceKind::{Claim, ConfigMap, Secret};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReferenceKind {
    Secret,
    ConfigMap,
    /// A PersistentVolumeClaim.
    Claim,
}

/// The field of the pod that holds a reference. `role` is "container", "init container" or "ephemeral container".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReferenceField<'a> {
    Volume,
    /// The credentials of a volume's driver, which the containers never see.
    VolumeDriver,
    Env {
        role: &'static str,
        container: &'a str,
        variable: &'a str,
    },
    EnvFrom {
        role: &'static str,
        container: &'a str,
    },
    ImagePullSecrets,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodReference<'a> {
    pub kind: ReferenceKind,
    pub name: Cow<'a, str>,
    pub field: ReferenceField<'a>,
}

/// The places of names below one field.
type Paths = &'static [(ReferenceKind, &'static str)];

const VOLUME: Paths =
    &[(Secret, "secret/secretName"), (ConfigMap, "configMap/name"), (Claim, "persistentVolumeClaim/claimName")];
const PROJECTION: Paths = &[(Secret, "secret/name"), (ConfigMap, "configMap/name")];
const VOLUME_DRIVER: Paths = &[
    (Secret, "azureFile/secretName"),
    (Secret, "cephfs/secretRef/name"),
    (Secret, "cinder/secretRef/name"),
    (Secret, "csi/nodePublishSecretRef/name"),
    (Secret, "flexVolume/secretRef/name"),
    (Secret, "iscsi/secretRef/name"),
    (Secret, "rbd/secretRef/name"),
    (Secret, "scaleIO/secretRef/name"),
    (Secret, "storageos/secretRef/name"),
];
const ENV: Paths = &[(Secret, "valueFrom/secretKeyRef/name"), (ConfigMap, "valueFrom/configMapKeyRef/name")];
const ENV_FROM: Paths = &[(Secret, "secretRef/name"), (ConfigMap, "configMapRef/name")];

const CONTAINER_LISTS: [(&str, &str); 3] = [
    ("spec/initContainers", "init container"),
    ("spec/containers", "container"),
    ("spec/ephemeralContainers", "ephemeral container"),
];

/// The name of the claim for a generic ephemeral volume.
pub fn ephemeral_claim(pod: &str, volume: &str) -> String {
    format!("{pod}-{volume}")
}

/// All references of a pod. An object appears once for each field that names it.
pub fn pod_references(pod: &Value) -> Vec<PodReference<'_>> {
    let mut all = Vec::new();
    for volume in pod.array_at("spec/volumes") {
        collect(&mut all, volume, VOLUME, ReferenceField::Volume);
        collect(&mut all, volume, VOLUME_DRIVER, ReferenceField::VolumeDriver);
        for source in volume.array_at("projected/sources") {
            collect(&mut all, source, PROJECTION, ReferenceField::Volume);
        }
        if volume.get("ephemeral").is_some_and(Value::is_object) {
            let name = ephemeral_claim(pod.name(), volume.str_at("name")).into();
            all.push(PodReference { kind: Claim, name, field: ReferenceField::Volume });
        }
    }

    for (list, role) in CONTAINER_LISTS {
        for spec in pod.array_at(list) {
            let container = spec.str_at("name");
            for env in spec.array_at("env") {
                collect(&mut all, env, ENV, ReferenceField::Env { role, container, variable: env.str_at("name") });
            }
            for source in spec.array_at("envFrom") {
                collect(&mut all, source, ENV_FROM, ReferenceField::EnvFrom { role, container });
            }
        }
    }

    for secret in pod.array_at("spec/imagePullSecrets") {
        collect(&mut all, secret, &[(Secret, "name")], ReferenceField::ImagePullSecrets);
    }
    all
}

fn collect<'a>(all: &mut Vec<PodReference<'a>>, value: &'a Value, paths: Paths, field: ReferenceField<'a>) {
    for (kind, path) in paths {
        let name = value.str_at(path);
        if !name.is_empty() {
            all.push(PodReference { kind: *kind, name: name.into(), field });
        }
    }
}
