//! The requirements that a pod's claims place on a node. Compiled once per pod, checked for each node.

use std::sync::Arc;

use client::ObjectKey;
use compact_str::CompactString;
use k8s_openapi::api::storage::v1::StorageClass;
use volume_binding::{Claim, NO_PROVISIONER, Volume, VolumeCandidates, allows, waits_for_consumer};

use super::{CsiStorageCapacity, VolumeBindingCache};
use crate::framework::UnschedulableReason;
use crate::types::{Node, Pod};

const UNREACHABLE: &str = "node(s) didn't match PersistentVolume's node affinity";
const NO_VOLUME: &str = "node(s) didn't find available persistent volumes to bind";
const NO_ROOM: &str = "node(s) did not have enough free storage";
const GONE: &str = "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)";

#[derive(Default)]
pub struct VolumeNeeds {
    /// The volumes that the pod's claims are bound to.
    bound: Vec<Arc<Volume>>,
    /// A claim is bound to a volume that does not exist.
    lacks_volume: bool,
    /// Claims that get a volume once the pod has a node, smallest first.
    open: Vec<UnboundClaim>,
}

struct UnboundClaim {
    claim: Arc<Claim>,
    class: Arc<StorageClass>,
    volumes: VolumeCandidates,
    /// The nodes where the driver has enough capacity, if it publishes that.
    storage_capacities: Option<Vec<Arc<CsiStorageCapacity>>>,
}

/// The volumes to bind and to create if the pod runs on a node.
#[derive(Debug, Default)]
pub struct VolumeChoice {
    pub bindings: Vec<(Arc<Claim>, Arc<Volume>)>,
    pub provisions: Vec<Arc<Claim>>,
}

/// The claim, if the pod may use it.
fn usable(known: &VolumeBindingCache, pod: &Pod, key: &ObjectKey, is_ephemeral: bool) -> Result<Arc<Claim>, String> {
    let name = &key.name;
    let Some(claim) = known.claims.get(key) else {
        return Err(match is_ephemeral {
            true => format!("waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}"),
            false => format!("persistentvolumeclaim {name:?} not found"),
        });
    };
    if claim.phase == volume_binding::ClaimPhase::Lost {
        let volume = &claim.volume;
        return Err(format!("persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume:?}"));
    }
    if claim.is_deleting {
        return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
    }
    if is_ephemeral && claim.controller() != Some(&pod.metadata.uid) {
        let namespace = &pod.metadata.namespace;
        let pod = &pod.metadata.name;
        return Err(format!("PVC {key} was not created for pod {namespace}/{pod} (pod is not owner)"));
    }
    Ok(claim.clone())
}

impl VolumeNeeds {
    /// `None` for a pod without claims. An error is the reason why no node fits.
    pub(super) fn of(known: &VolumeBindingCache, pod: &Pod) -> Result<Option<Self>, String> {
        let claims = pod.claims().map(|(key, is_ephemeral)| usable(known, pod, &key, is_ephemeral));
        let mut claims = claims.collect::<Result<Vec<_>, _>>()?;
        if claims.is_empty() {
            return Ok(None);
        }
        claims.sort_by(|a, b| (a.request, &a.name).cmp(&(b.request, &b.name)));
        claims.dedup_by(|a, b| a.name == b.name);
        let mut needs = Self::default();
        for claim in claims {
            if claim.is_fully_bound() {
                match known.volumes.get(&claim.volume) {
                    Some(volume) => needs.bound.push(volume.clone()),
                    None => needs.lacks_volume = true,
                }
                continue;
            }
            let class = known.classes.get(claim.class_name()).filter(|class| waits_for_consumer(class));
            let Some(class) = class.filter(|_| claim.volume.is_empty()) else {
                return Err("pod has unbound immediate PersistentVolumeClaims".to_owned());
            };
            let volumes = match claim.selected_node {
                Some(_) => VolumeCandidates::default(),
                None => VolumeCandidates::new(&claim, known.volumes.for_claim(&claim)),
            };
            let storage_capacities = storage_capacities(known, class, &claim);
            needs.open.push(UnboundClaim { class: class.clone(), volumes, storage_capacities, claim });
        }
        Ok(Some(needs))
    }

    /// Chooses volumes for running the pod on this node, or returns the reason why it cannot run there.
    pub fn choose(&self, node: &Node) -> Result<VolumeChoice, UnschedulableReason> {
        let name = node.metadata.name.as_str();
        let label = |key: &str| node.label(key);
        if self.lacks_volume {
            return Err(UnschedulableReason::unresolvable(GONE));
        }
        if !self.bound.iter().all(|volume| volume.is_reachable(name, &label)) {
            return Err(UnschedulableReason::unresolvable(UNREACHABLE));
        }
        let mut choice = VolumeChoice::default();
        for open in &self.open {
            let is_elsewhere = open.claim.selected_node.as_ref().is_some_and(|chosen| chosen != name);
            let is_taken = |volume: &Volume| choice.bindings.iter().any(|(_, taken)| taken.name == volume.name);
            match open.volumes.on_node(name, &label, is_taken) {
                _ if is_elsewhere => return Err(UnschedulableReason::unresolvable(NO_VOLUME)),
                Some(volume) => choice.bindings.push((open.claim.clone(), volume.clone())),
                None => {
                    open.can_be_made(&label).map_err(UnschedulableReason::unresolvable)?;
                    choice.provisions.push(open.claim.clone());
                }
            }
        }
        Ok(choice)
    }
}

impl UnboundClaim {
    /// Whether a new volume can be created for a node with these labels.
    fn can_be_made<'a>(&self, label: &impl Fn(&str) -> Option<&'a str>) -> Result<(), &'static str> {
        let provisioner = self.class.provisioner.as_str();
        if provisioner.is_empty() || provisioner == NO_PROVISIONER || !allows(&self.class, label) {
            return Err(NO_VOLUME);
        }
        let Some(storage_capacities) = &self.storage_capacities else { return Ok(()) };
        if storage_capacities.iter().any(|room| room.nodes.matches(label)) { Ok(()) } else { Err(NO_ROOM) }
    }
}

/// Where the driver has enough capacity for the claim; `None` if it does not publish that.
fn storage_capacities(
    known: &VolumeBindingCache,
    class: &StorageClass,
    claim: &Claim,
) -> Option<Vec<Arc<CsiStorageCapacity>>> {
    known.drivers.get(class.provisioner.as_str()).filter(|driver| driver.spec.storage_capacity)?;
    let name = class.metadata.name.as_deref().unwrap_or_default();
    let fits =
        |room: &&Arc<CsiStorageCapacity>| room.class == name && room.bytes.is_some_and(|bytes| bytes >= claim.request);
    Some(known.storage_capacities.values().filter(fits).cloned().collect())
}

/// The driver and handle of a CSI volume. One that does not exist yet is identified by its claim.
pub type Attached = (CompactString, CompactString);

/// The pod's CSI volumes.
pub(super) fn attached(known: &VolumeBindingCache, pod: &Pod) -> Vec<Attached> {
    let of = |(key, _): (ObjectKey, bool)| {
        let claim = known.claims.get(&key)?;
        if let Some(volume) = known.volumes.get(&claim.volume) {
            return volume.csi.as_ref().map(|csi| (csi.driver.clone(), csi.volume_handle.clone()));
        }
        let class = known.classes.get(claim.class_name())?;
        Some((class.provisioner.as_str().into(), key.to_string().into()))
    };
    pod.claims().filter_map(of).collect()
}
