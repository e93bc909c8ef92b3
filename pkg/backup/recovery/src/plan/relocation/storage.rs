//! Finds the storage through which a copied workload could change the data of others.

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;
use volume_binding::PROVISIONED_BY;
use workload_needs::{PodVolume, pod_template, uses_claim};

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
        let ephemeral =
            PodVolume::all(pod_template(workload)).filter_map(|it| it.spec.at("ephemeral/volumeClaimTemplate"));
        let templates = workload.array_at("spec/volumeClaimTemplates").iter().chain(ephemeral);
        for claim in claims.map(|(_, claim)| claim).chain(templates) {
            let hazard = self.free_volume_for(claim).or_else(|| self.fixed_directory_for(claim));
            hazards.extend(hazard.filter(|hazard| !hazards.contains(hazard)));
        }
        hazards
    }

    /// A new PVC without a backup binds to any free PersistentVolume of its class, which may have the original's path.
    fn free_volume_for(&self, claim: &Value) -> Option<String> {
        let mut volumes = self.live.within("").filter(|(name, _)| name.kind == VOLUME).map(|(_, volume)| volume);
        let free = volumes.find(|volume| self.can_bind(claim, volume))?;
        Some(format!("its PVC could get the PersistentVolume {}, which may have the original's files", free.name()))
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
