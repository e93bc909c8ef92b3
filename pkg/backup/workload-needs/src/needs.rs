//! What a pod needs besides its own object.

use std::collections::BTreeSet;

use apimachinery::image::stored_name;
use apimachinery::meta::ObjectExt as _;
use pod_rules::references::{PodReference, ReferenceField, ReferenceKind, pod_references};
use serde_json::Value;

use crate::nodes::{NodeNeed, node_needs};
use crate::pod_volume::PodVolume;
use crate::storage::Storage;
use crate::template::containers;

pub const CLAIMS: &str = "persistentvolumeclaims";

/// A resource, such as `secrets`, and the name of an object.
type NamedObject = (&'static str, String);

#[derive(Default)]
pub struct PodNeeds {
    /// The objects of its namespace without which the pod does not start.
    pub objects: BTreeSet<NamedObject>,
    /// The host paths that it writes or needs for its start, except those that every machine has.
    pub host_paths: BTreeSet<String>,
    /// The descriptions of its volumes on other systems.
    pub remote_volumes: BTreeSet<String>,
    pub images: BTreeSet<String>,
    /// The images with the pull policy `Never`.
    pub never_pulled: BTreeSet<String>,
    pub nodes: BTreeSet<NodeNeed>,
}

impl PodNeeds {
    pub fn of(pod: &Value) -> Self {
        let mut needs = Self::default();
        needs.add(pod);
        needs.nodes.extend(node_needs(&pod["spec"]));
        needs
    }

    /// Adds the needs of a pod, which can exceed its template: the PVCs of a StatefulSet, or the container of a webhook.
    pub fn add(&mut self, pod: &Value) {
        self.objects.extend(required_objects(pod));
        for volume in PodVolume::all(pod) {
            match volume.storage() {
                Some(Storage::HostPath(_)) if volume.has_host_data() => {
                    self.host_paths.extend(volume.host_path().map(str::to_owned));
                }
                // A CSI volume within a pod ends with that pod.
                Some(remote @ Storage::Remote(_)) if !volume.spec["csi"].is_object() => {
                    self.remote_volumes.insert(remote.to_string());
                }
                _ => {}
            }
        }
        for container in containers(pod) {
            let image = stored_name(container.str_at("image"));
            if container["imagePullPolicy"] == "Never" {
                self.never_pulled.extend(image.clone());
            }
            self.images.extend(image);
        }
    }

    pub fn claims(&self) -> impl Iterator<Item = &str> {
        self.objects.iter().filter(|(resource, _)| *resource == CLAIMS).map(|(_, name)| name.as_str())
    }

    /// All objects that a pod names, also the optional ones. The classes among them are cluster-wide.
    pub fn named_objects(pod: &Value) -> Vec<NamedObject> {
        let spec = &pod["spec"];
        let account = Some(spec.str_at("serviceAccountName")).filter(|name| !name.is_empty()).unwrap_or("default");
        let mut named = vec![
            ("serviceaccounts", account),
            ("priorityclasses", spec.str_at("priorityClassName")),
            ("runtimeclasses", spec.str_at("runtimeClassName")),
        ];
        for device in spec.array_at("resourceClaims") {
            named.push(("resourceclaims", device.str_at("resourceClaimName")));
            named.push(("resourceclaimtemplates", device.str_at("resourceClaimTemplateName")));
        }

        named.retain(|(_, name)| !name.is_empty());
        let named = named.into_iter().map(|(resource, name)| (resource, name.to_owned()));
        named.chain(pod_references(pod).into_iter().map(referenced_object)).collect()
    }
}

fn referenced_object(reference: PodReference<'_>) -> NamedObject {
    let resource = match reference.kind {
        ReferenceKind::Secret => "secrets",
        ReferenceKind::ConfigMap => "configmaps",
        ReferenceKind::Claim => CLAIMS,
    };
    (resource, reference.name.into_owned())
}

fn required_objects(pod: &Value) -> Vec<NamedObject> {
    let mut required = Value::Null;
    required["spec"] = pod["spec"].clone();
    drop_optional(&mut required);

    let mut references = pod_references(&required);
    references.retain(|reference| reference.field != ReferenceField::ImagePullSecrets);
    let mut objects = Vec::from_iter(references.into_iter().map(referenced_object));

    let account = pod.str_at("spec/serviceAccountName");
    if !matches!(account, "" | "default") {
        objects.push(("serviceaccounts", account.to_owned()));
    }
    objects
}

/// Drops the optional references, and the ephemeral volumes, whose PVCs come with each pod.
fn drop_optional(value: &mut Value) {
    if value["optional"] == true || value["ephemeral"].is_object() {
        *value = Value::Null;
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(drop_optional),
        Value::Object(fields) => fields.values_mut().for_each(drop_optional),
        _ => {}
    }
}
