//! Finds the storage through which a copied workload could change the data of others.

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;
use volume_binding::PROVISIONED_BY;
use workload_needs::{PodVolume, Storage, pod_template, uses_claim};

use super::Relocation;
use crate::plan::objects::{CLAIM, ObjectName, VOLUME, annotation};

/// Many manifests mount these without `readOnly`, and no application writes to them.
const CLOCK_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];
/// Servers put their sockets here, and even a read-only mount connects to those.
const SOCKET_DIRECTORIES: [&str; 2] = ["/run", "/var/run"];
/// The parameters of a StorageClass that name the directory of a new volume.
const DIRECTORY_PARAMETERS: [&str; 3] = ["subDir", "subdir", "pathPattern"];

impl Relocation<'_> {
    /// One hazard for each volume of the workload that is not its own.
    pub(super) fn shared_storage(&self, name: &ObjectName, workload: &Value) -> Vec<String> {
        let mut hazards = Vec::new();
        for volume in PodVolume::all(pod_template(workload)) {
            let has_socket = volume.is_socket() || volume.is_in(&SOCKET_DIRECTORIES) && !volume.is_in(&["/run/media"]);
            let can_write = has_socket || volume.is_written() && !volume.is_in(&CLOCK_FILES);
            if let Some(storage) = volume.storage().filter(|_| can_write) {
                hazards
                    .push(format!("it would write to {storage}, as {name} in the namespace {} does", name.namespace));
            }
        }

        let claims = self.saved.within(self.from).filter(|(it, _)| it.kind == CLAIM && uses_claim(workload, &it.name));
        for claim in claims.map(|(_, claim)| claim).chain(workload.array_at("spec/volumeClaimTemplates")) {
            let hazard = self.free_volume_for(claim).or_else(|| self.fixed_directory_for(claim));
            hazards.extend(hazard.filter(|hazard| !hazards.contains(hazard)));
        }
        hazards
    }

    /// A new PVC without a backup binds to any free PersistentVolume of its class, which may have the original's path.
    fn free_volume_for(&self, claim: &Value) -> Option<String> {
        let volumes = self.live.within("").filter(|(name, _)| name.kind == VOLUME).map(|(_, volume)| volume);
        volumes.filter(|volume| self.can_bind(claim, volume)).find_map(|volume| {
            if claim["spec"]["volumeName"] == volume.name() {
                return Some(format!("its PVC could get the PersistentVolume {} of the original", volume.name()));
            }
            let user = self.users.beside_volume(volume)?;
            Some(format!(
                "its PVC could get the PersistentVolume {}, and write to {}, which {} uses",
                volume.name(),
                user.storage,
                user.name
            ))
        })
    }

    fn can_bind(&self, claim: &Value, volume: &Value) -> bool {
        let owner = &volume["spec"]["claimRef"];
        if owner.is_null() {
            return volume.str_at("spec/storageClassName") == claim.str_at("spec/storageClassName");
        }
        owner["namespace"] == self.to && owner["name"] == claim.name() && annotation(volume, PROVISIONED_BY).is_empty()
    }

    /// A class may give the PVCs of one name the same directory in all namespaces.
    fn fixed_directory_for(&self, claim: &Value) -> Option<String> {
        let name = ObjectName::new("", "storageclass", claim.str_at("spec/storageClassName"));
        let class = self.live.get(&name).or_else(|| self.saved.get(&name))?;
        let pattern = DIRECTORY_PARAMETERS.iter().find_map(|key| class["parameters"][key].as_str())?;
        let lower = pattern.to_lowercase();
        let is_unique = ["namespace", "pvname", "pv.metadata.name"].iter().any(|part| lower.contains(part));
        (!is_unique).then(|| format!("{name} would give its PVC the directory of the original's, {pattern}"))
    }
}

/// An operator passes the volumes in its resource on to its pods, with mounts that only it knows.
pub(super) fn in_custom_resource(value: &Value) -> Option<String> {
    match value {
        Value::Array(items) => items.iter().find_map(in_custom_resource),
        Value::Object(fields) => fields.iter().find_map(|(key, field)| {
            let is_volume = ["hostPath", "nfs", "iscsi"].contains(&key.as_str()) && field["readOnly"] != true;
            let storage = is_volume.then(|| Storage::of(&serde_json::json!({key: field}))).flatten();
            storage.map(|storage| format!("its pods would write to {storage}")).or_else(|| in_custom_resource(field))
        }),
        _ => None,
    }
}
