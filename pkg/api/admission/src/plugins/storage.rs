//! StorageObjectInUseProtection: volumes and claims are not removed while in use, and the drain or deletion of a Node warns
//! about its local volumes. PersistentVolumeClaimResize: a claim may only grow if its class allows it.

use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use apimachinery::{ApiResult, GroupResource};
use serde_json::Value;

use crate::{Attributes, ObjectReader, Operation, Plugin};

/// The number of volumes that a warning names.
const NAMED_MAX: usize = 20;
/// Annotations of a local volume: its node, and the settings of its standby copy.
const VOLUME_NODE: &str = "local.path.provisioner/selected-node";
const STANDBY: &str = "coracle.io/standby";

pub struct StorageObjectInUseProtection(pub Arc<dyn ObjectReader>);

impl StorageObjectInUseProtection {
    /// The volumes of the provisioner `rancher.io/local-path` on a node, by their claims if they have any.
    fn volumes_on(&self, node: &str) -> Vec<String> {
        let is_there =
            |volume: &&Arc<Value>| volume.annotations().and_then(|all| all.get(VOLUME_NODE)?.as_str()) == Some(node);
        let name = |volume: &Arc<Value>| match volume.str_at("spec/claimRef/name") {
            "" => volume.name().to_owned(),
            claim => format!("{}/{claim}", volume.str_at("spec/claimRef/namespace")),
        };
        let volumes = self.0.list_containing(&GroupResource::new("", "persistentvolumes"), &format!("\"{node}\""));
        volumes.iter().filter(is_there).map(name).collect()
    }

    /// The warning for a pod that is evicted from a cordoned node, and whose local volumes stay there.
    fn drain_warning(&self, namespace: &str, name: &str) -> Option<String> {
        let get =
            |resource, namespace: &str, name: &str| self.0.get(&GroupResource::new("", resource), namespace, name);
        let pod = get("pods", namespace, name)?;
        let node = pod.str_at("spec/nodeName");
        let stays = |claim: &&str| {
            let volume = get("persistentvolumeclaims", namespace, claim)
                .and_then(|claim| get("persistentvolumes", "", claim.str_at("spec/volumeName")));
            let annotations = volume.as_ref().and_then(|volume| volume.annotations());
            annotations.is_some_and(|all| all.contains_key(VOLUME_NODE) && !all.contains_key(STANDBY))
        };

        let volumes = pod.array_at("spec/volumes").iter();
        let claims: Vec<&str> =
            volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str()).filter(stays).collect();
        if claims.is_empty() || get("nodes", "", node)?["spec"]["unschedulable"] != true {
            return None;
        }
        Some(format!(
            "the data of pod {namespace}/{name} stays on node {node}; its successor waits until you uncordon the node, \
             or run `coracle volume move -n {namespace} {} --to NODE`",
            claims.join(" ")
        ))
    }
}

impl Plugin for StorageObjectInUseProtection {
    fn name(&self) -> &'static str {
        "StorageObjectInUseProtection"
    }

    fn mutate(&self, a: &Attributes<'_>, object: &mut Value, _: Option<&Value>) -> ApiResult<()> {
        if a.operation != Operation::Create || !a.subresource.is_empty() {
            return Ok(());
        }
        let finalizer = match (a.group, a.resource) {
            ("", "persistentvolumes") => "kubernetes.io/pv-protection",
            ("", "persistentvolumeclaims") => "kubernetes.io/pvc-protection",
            ("storage.k8s.io", "volumeattributesclasses") => "kubernetes.io/vac-protection",
            _ => return Ok(()),
        };
        if !object.finalizers().contains(&finalizer) {
            object.metadata_mut();
            super::list_mut(&mut object["metadata"], "finalizers").push(finalizer.into());
        }
        Ok(())
    }

    fn validate(&self, a: &Attributes<'_>, _: Option<&Value>, _: Option<&Value>) -> ApiResult<()> {
        if a.is_sub("", "pods", "eviction")
            && let Some(warning) = self.drain_warning(a.namespace, a.name)
        {
            (a.warn)(warning);
        }
        if a.operation != Operation::Delete || !a.is("", "nodes") {
            return Ok(());
        }
        let mut volumes = self.volumes_on(a.name);
        if volumes.len() > NAMED_MAX {
            let more = volumes.split_off(NAMED_MAX).len();
            volumes.push(format!("and {more} more"));
        }
        if !volumes.is_empty() {
            (a.warn)(format!(
                "node {} still holds the local volumes of {}; their pods wait until it joins again, or until \
                 `coracle recover` brings the data to another node",
                a.name,
                volumes.join(", ")
            ));
        }
        Ok(())
    }
}

pub struct PersistentVolumeClaimResize {
    reader: Arc<dyn ObjectReader>,
    classes: GroupResource,
}

impl PersistentVolumeClaimResize {
    pub fn new(reader: Arc<dyn ObjectReader>) -> Self {
        Self { reader, classes: GroupResource::new("storage.k8s.io", "storageclasses") }
    }
}

impl Plugin for PersistentVolumeClaimResize {
    fn name(&self) -> &'static str {
        "PersistentVolumeClaimResize"
    }

    fn validate(&self, a: &Attributes<'_>, claim: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let (Some(claim), Some(old)) = (claim, old) else { return Ok(()) };
        if !a.is("", "persistentvolumeclaims") || a.operation != Operation::Update {
            return Ok(());
        }
        let size = |claim: &Value| {
            claim.at("spec/resources/requests/storage").and_then(|q| Quantity::from_value(q).ok()).unwrap_or_default()
        };
        if size(claim) <= size(old) {
            return Ok(());
        }
        if old.str_at("status/phase") != "Bound" {
            return Err(a.forbidden(Some(claim), "Only bound persistent volume claims can be expanded"));
        }
        let class = claim.str_at("spec/storageClassName");
        let class = Some(class).filter(|c| !c.is_empty()).and_then(|c| self.reader.get(&self.classes, "", c));
        let allowed = class.is_some_and(|c| c.get("allowVolumeExpansion").and_then(Value::as_bool) == Some(true));
        if allowed {
            return Ok(());
        }
        let why = "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support \
                   resize";
        Err(a.forbidden(Some(claim), why))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{World, ask, fails, passes};

    #[test]
    fn volumes_and_claims_are_protected() {
        for (group, resource, finalizer) in [
            ("", "persistentvolumes", json!(["kubernetes.io/pv-protection"])),
            ("", "persistentvolumeclaims", json!(["kubernetes.io/pvc-protection"])),
            ("", "pods", Value::Null),
        ] {
            let create = ask(Operation::Create, group, resource);
            let plugin = StorageObjectInUseProtection(World::new([]));
            let out = passes(&plugin, &create, &json!({"metadata": {"name": "x"}}), None);
            assert_eq!(out["metadata"]["finalizers"], finalizer, "{resource}");
            assert_eq!(passes(&plugin, &create, &out, None), out);
        }
    }

    #[test]
    fn the_deletion_of_a_node_names_its_volumes() {
        let volume = |name: &str, node: &str| {
            json!({"kind": "PersistentVolume", "spec": {"claimRef": {"namespace": "shop", "name": name}},
                   "metadata": {"name": name, "annotations": {"local.path.provisioner/selected-node": node}}})
        };
        let plugin = StorageObjectInUseProtection(World::new([volume("db", "a"), volume("logs", "b")]));
        let warnings = |node: &str| {
            let said = parking_lot::Mutex::new(Vec::new());
            let delete = ask(Operation::Delete, "", "nodes").named(node);
            let warn = |text| said.lock().push(text);
            plugin.validate(&Attributes { warn: &warn, ..delete.attributes() }, None, None).expect("it is allowed");
            said.into_inner()
        };
        assert!(warnings("a")[0].starts_with("node a still holds the local volumes of shop/db;"));
        assert!(warnings("c").is_empty());
    }

    #[test]
    fn a_drain_warns_about_a_local_volume_without_a_standby_copy() {
        for (annotations, is_cordoned, warns) in [
            (json!({VOLUME_NODE: "a"}), true, true),
            (json!({VOLUME_NODE: "a"}), false, false),
            (json!({VOLUME_NODE: "a", STANDBY: "{}"}), true, false),
            (json!({}), true, false),
        ] {
            let metadata = json!({"namespace": "shop", "name": "db"});
            let volumes = json!([{"persistentVolumeClaim": {"claimName": "db"}}]);
            let plugin = StorageObjectInUseProtection(World::new([
                json!({"kind": "Node", "metadata": {"name": "a"}, "spec": {"unschedulable": is_cordoned}}),
                json!({"kind": "Pod", "metadata": metadata, "spec": {"nodeName": "a", "volumes": volumes}}),
                json!({"kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {"volumeName": "v"}}),
                json!({"kind": "PersistentVolume", "metadata": {"name": "v", "annotations": annotations}}),
            ]));
            assert_eq!(plugin.drain_warning("shop", "db").is_some(), warns, "{annotations} {is_cordoned}");
        }
    }

    #[test]
    fn claims_grow_where_the_class_allows() {
        let class = |name: &str, grows: bool| json!({"kind": "StorageClass", "metadata": {"name": name}, "allowVolumeExpansion": grows});
        let plugin = PersistentVolumeClaimResize::new(World::new([class("yes", true), class("no", false)]));
        let claim = |class: &str, size: &str, phase: &str| {
            json!({"metadata": {"name": "c"}, "spec": {"storageClassName": class, "resources": {"requests": {"storage": size}}},
                   "status": {"phase": phase}})
        };
        let update = ask(Operation::Update, "", "persistentvolumeclaims").named("c");
        passes(&plugin, &update, &claim("yes", "2Gi", "Bound"), Some(&claim("yes", "1Gi", "Bound")));
        passes(&plugin, &update, &claim("no", "1024Mi", "Bound"), Some(&claim("no", "1Gi", "Bound")));
        let error = fails(&plugin, &update, &claim("no", "2Gi", "Bound"), Some(&claim("no", "1Gi", "Bound")));
        assert!(error.message().contains("must support resize"), "{error}");
        let error = fails(&plugin, &update, &claim("yes", "2Gi", "Pending"), Some(&claim("yes", "1Gi", "Pending")));
        assert!(error.message().contains("Only bound persistent volume claims can be expanded"));
    }
}
