//! The form in which an object of the old cluster arrives in the new one.

use apimachinery::meta::ObjectExt as _;
use client::ObjectKey;
use serde_json::{Value, json};
use volume_api::volume::HOSTNAME;
use volume_binding::{PROVISIONER, PROVISIONER_BETA, SELECTED_NODE};

use crate::inventory::{Inventory, ResourceType};
use crate::selection::{annotation, label};
use crate::volumes::{self, NodeMap, STATE, VolumeCopy, WAITING};
use crate::{failure_policy, switch};

/// k3s' own load balancer removes it.
const LOAD_BALANCER_FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";

/// An object to create.
pub struct ImportedObject {
    pub resource: ResourceType,
    /// With its owners, managers and status, which come in a second step.
    pub original: Value,
    pub body: Value,
}

impl ImportedObject {
    pub fn path(&self) -> String {
        self.resource.path(&self.body)
    }
}

pub struct ObjectPreparation<'a> {
    pub old: &'a Inventory,
    pub nodes: &'a NodeMap<'a>,
    pub copies: &'a [VolumeCopy],
}

fn remove(parent: &mut Value, names: &[&str]) {
    if let Some(fields) = parent.as_object_mut() {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

impl ObjectPreparation<'_> {
    pub fn prepare(&self, resource: &ResourceType, original: &Value) -> ImportedObject {
        let mut body = original.clone();
        export::remove_assigned(&mut body);
        if failure_policy::is_dropped(original) {
            remove(&mut body["spec"], &["failurePolicy"]);
        }
        match original.kind() {
            // Without the subresource, the status is a field like all others.
            _ if resource.is_custom && !resource.has_status && !original["status"].is_null() => {
                body["status"] = original["status"].clone();
            }
            "HelmChart" if self.is_installed(original) => {
                body["metadata"]["annotations"][addons::helm::INSTALLED] = "true".into();
            }
            _ if resource.is_custom => {}
            "PersistentVolumeClaim" => self.prepare_claim(&mut body),
            "PersistentVolume" => self.prepare_volume(&mut body, original),
            "Ingress" if self.is_served_by_traefik(original) => body["spec"]["ingressClassName"] = "traefik".into(),
            "Service" => {
                let finalizers = original.finalizers().into_iter().filter(|one| *one != LOAD_BALANCER_FINALIZER);
                body["metadata"]["finalizers"] = finalizers.collect();
            }
            _ => {}
        }
        if let Some(patch) = switch::stop_patch(&body) {
            // It fails only for a patch that is no object.
            let _ = apimachinery::patch::merge_patch(&mut body, &patch);
        }
        ImportedObject { resource: resource.clone(), original: original.clone(), body }
    }

    /// Traefik serves Ingresses without a class. The new cluster would give them its own, where paths mean something else.
    fn is_served_by_traefik(&self, ingress: &Value) -> bool {
        let has_class = !ingress.str_at("spec/ingressClassName").is_empty()
            || !annotation(ingress, "kubernetes.io/ingress.class").is_empty();
        !has_class && self.old.get("ingressclasses.networking.k8s.io", "", "traefik").is_some()
    }

    /// A Job would upgrade such a release unasked.
    fn is_installed(&self, chart: &Value) -> bool {
        let target =
            Some(chart.str_at("spec/targetNamespace")).filter(|name| !name.is_empty()).unwrap_or(chart.namespace());
        let mut records = self.old.of("secrets").iter().chain(self.old.of("configmaps"));
        records.any(|record| {
            record.namespace() == target && label(record, "owner") == "helm" && label(record, "name") == chart.name()
        })
    }

    fn prepare_claim(&self, claim: &mut Value) {
        let key = ObjectKey::new(claim.namespace(), claim.name());
        let volume = self.old.get("persistentvolumes", "", claim.str_at("spec/volumeName"));
        let copy = self.copies.iter().find(|copy| copy.claim == key);
        if let Some(annotations) = claim.pointer_mut("/metadata/annotations") {
            remove(annotations, &[SELECTED_NODE, PROVISIONER, PROVISIONER_BETA, STATE]);
        }
        if copy.is_some() {
            claim["metadata"]["annotations"][STATE] = WAITING.into();
        }
        if volume.is_some_and(volumes::is_provisioned) {
            remove(&mut claim["spec"], &["volumeName", "dataSource", "dataSourceRef"]);
            // With this, the provisioner does not wait for a pod.
            copy.into_iter()
                .for_each(|copy| claim["metadata"]["annotations"][SELECTED_NODE] = copy.new_node.clone().into());
        }
    }

    /// Both clusters know this volume now, so deleting a claim of the new one must not delete its data.
    fn prepare_volume(&self, volume: &mut Value, original: &Value) {
        // The backups of a hand-written volume are those of the old cluster.
        if let Some(annotations) = volume.pointer_mut("/metadata/annotations") {
            remove(annotations, &[volume_binding::COPIES, volume_binding::DATA_NODE]);
        }
        // Without the UID, a released volume would bind to a later claim of the same name.
        if let Some(uid) = original.at("spec/claimRef/uid").filter(|_| volumes::claim_of(original).is_none()) {
            volume["spec"]["claimRef"]["uid"] = uid.clone();
        }
        let old_node = volumes::directory(volume).and_then(|_| volumes::node_of(volume, self.old.of("nodes")));
        if let Some(node) = old_node.and_then(|name| self.nodes.get(name)) {
            let on_node = json!({"key": HOSTNAME, "operator": "In", "values": [volumes::host_name(node)]});
            volume["spec"]["nodeAffinity"] =
                json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}});
        }
        volume["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
        remove(&mut volume["metadata"], &["finalizers"]);
    }
}
