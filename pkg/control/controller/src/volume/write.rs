//! Writes both sides of a binding, the volume's first. If the work is interrupted in between, the next sync can tell
//! from the volume which claim was intended, and no other claim gets it.

use apimachinery::json;
use client::{Api, Cached};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimStatus};
use kube::api::PostParams;
use serde::Serialize;
use serde::de::DeserializeOwned;
use volume_binding::{
    BIND_COMPLETED, BOUND_BY_CONTROLLER, Claim, ClaimPhase, PROVISIONER, PROVISIONER_BETA, Volume, VolumePhase,
};

use super::binder::VolumeBinder;
use crate::skeleton::{Error, live};

/// The claim's capacity while its file system is still smaller than its volume.
const CAPACITY_BEFORE_RESIZE: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";

fn slim<S: DeserializeOwned>(object: &impl Serialize) -> Result<S, Error> {
    Ok(json::from_value(&json::to_value(object)?)?)
}

impl VolumeBinder {
    pub fn volumes_api(&self) -> Api<PersistentVolume> {
        Api::all(self.context.client.clone())
    }

    pub fn claims_api(&self, namespace: &str) -> Api<PersistentVolumeClaim> {
        Api::namespaced(self.context.client.clone(), namespace)
    }

    pub async fn live_volume(&self, volume: &Volume) -> Result<PersistentVolume, Error> {
        live(&self.volumes_api(), &volume.name, &volume.resource_version).await
    }

    async fn live_claim(&self, claim: &Claim) -> Result<PersistentVolumeClaim, Error> {
        live(&self.claims_api(&claim.namespace), &claim.name, &claim.resource_version).await
    }

    pub async fn put_volume(&self, volume: &PersistentVolume) -> Result<PersistentVolume, Error> {
        let written = self.volumes_api().replace(volume.name(), &PostParams::default(), volume).await?;
        self.view.lock().wrote_volume(slim(&written)?);
        Ok(written)
    }

    async fn put_claim(&self, claim: &PersistentVolumeClaim) -> Result<PersistentVolumeClaim, Error> {
        let api = self.claims_api(claim.namespace());
        let written = api.replace(claim.name(), &PostParams::default(), claim).await?;
        self.view.lock().wrote_claim(&self.claims, slim(&written)?);
        Ok(written)
    }

    /// Sets a volume's phase; `message` gives the reason if it is not obvious.
    pub async fn put_phase(
        &self,
        mut volume: PersistentVolume,
        phase: VolumePhase,
        message: &str,
    ) -> Result<PersistentVolume, Error> {
        let status = volume.status.get_or_insert_default();
        if status.phase.as_deref() == Some(phase.as_str()) {
            return Ok(volume);
        }
        status.phase = Some(phase.as_str().to_owned());
        status.message = (!message.is_empty()).then(|| message.to_owned());
        // The API server sets the time.
        status.last_phase_transition_time = None;
        let written = self.volumes_api().replace_status(volume.name(), &PostParams::default(), &volume).await?;
        self.view.lock().wrote_volume(slim(&written)?);
        Ok(written)
    }

    async fn put_claim_status(
        &self,
        mut claim: PersistentVolumeClaim,
        phase: ClaimPhase,
        volume: Option<&PersistentVolume>,
    ) -> Result<(), Error> {
        let status = status(claim.status.as_ref(), phase, volume);
        if claim.status.as_ref() == Some(&status) {
            return Ok(());
        }
        claim.status = Some(status);
        let api = self.claims_api(claim.namespace());
        let written = api.replace_status(claim.name(), &PostParams::default(), &claim).await?;
        self.view.lock().wrote_claim(&self.claims, slim(&written)?);
        Ok(())
    }

    /// Binds both to each other, as far as they are not yet.
    pub async fn bind(&self, volume: &Volume, claim: &Claim) -> Result<(), Error> {
        let is_claimed =
            volume.claim.as_ref().is_some_and(|owner| owner.key() == claim.key() && owner.uid == claim.uid);
        let has_volume = claim.volume == volume.name && claim.is_bind_completed;
        let is_told = claim.phase == ClaimPhase::Bound && claim.status_modes == volume.modes;
        if is_claimed && volume.phase == VolumePhase::Bound && has_volume && is_told {
            return Ok(());
        }
        let mut live_volume = self.live_volume(volume).await?;
        if !is_claimed {
            if !volume.is_bound_to(claim) {
                annotate(&mut live_volume.metadata.annotations, BOUND_BY_CONTROLLER, "yes");
            }
            live_volume.spec.get_or_insert_default().claim_ref = Some(claim.reference());
            live_volume = self.put_volume(&live_volume).await?;
        }
        let live_volume = self.put_phase(live_volume, VolumePhase::Bound, "").await?;
        let mut live_claim = self.live_claim(claim).await?;
        if !has_volume {
            let spec = live_claim.spec.get_or_insert_default();
            if claim.volume != volume.name {
                spec.volume_name = Some(volume.name.to_string());
                annotate(&mut live_claim.metadata.annotations, BOUND_BY_CONTROLLER, "yes");
            }
            annotate(&mut live_claim.metadata.annotations, BIND_COMPLETED, "yes");
            live_claim = self.put_claim(&live_claim).await?;
        }
        self.put_claim_status(live_claim, ClaimPhase::Bound, Some(&live_volume)).await
    }

    /// Releases a volume from a claim that has another one. If a person wrote the claim into the volume, the volume
    /// keeps waiting for it.
    pub async fn unbind(&self, volume: &Volume) -> Result<(), Error> {
        let mut live = self.live_volume(volume).await?;
        let spec = live.spec.get_or_insert_default();
        if volume.is_bound_by_controller {
            spec.claim_ref = None;
            if let Some(annotations) = &mut live.metadata.annotations {
                annotations.remove(BOUND_BY_CONTROLLER);
            }
        } else if let Some(owner) = &mut spec.claim_ref {
            owner.uid = None;
        }
        let live = self.put_volume(&live).await?;
        self.put_phase(live, VolumePhase::Available, "").await?;
        Ok(())
    }

    /// Sets the phase of a claim without a volume.
    pub async fn put_claim_phase(&self, claim: &Claim, phase: ClaimPhase) -> Result<(), Error> {
        let is_bare = claim.status_modes == Default::default()
            && claim.status_bytes.is_none()
            && claim.status_attributes_class.is_empty();
        if claim.phase == phase && is_bare {
            return Ok(());
        }
        self.put_claim_status(self.live_claim(claim).await?, phase, None).await
    }

    pub async fn set_class(&self, claim: &Claim, class: &str) -> Result<(), Error> {
        let mut live = self.live_claim(claim).await?;
        live.spec.get_or_insert_default().storage_class_name = Some(class.to_owned());
        self.put_claim(&live).await?;
        Ok(())
    }

    /// Asks the provisioner to create a volume.
    pub async fn ask(&self, claim: &Claim, provisioner: &str) -> Result<(), Error> {
        if claim.provisioner == provisioner {
            return Ok(());
        }
        let mut live = self.live_claim(claim).await?;
        for key in [PROVISIONER, PROVISIONER_BETA] {
            annotate(&mut live.metadata.annotations, key, provisioner);
        }
        self.put_claim(&live).await?;
        Ok(())
    }
}

fn annotate(annotations: &mut Option<std::collections::BTreeMap<String, String>>, key: &str, value: &str) {
    annotations.get_or_insert_default().entry(key.to_owned()).insert_entry(value.to_owned());
}

/// A claim's status in this phase. Size and attributes are copied from the volume when the claim becomes bound; later,
/// the controllers that resize and modify volumes update them.
fn status(
    old: Option<&PersistentVolumeClaimStatus>,
    phase: ClaimPhase,
    volume: Option<&PersistentVolume>,
) -> PersistentVolumeClaimStatus {
    let mut status = old.cloned().unwrap_or_default();
    let is_news = status.phase.as_deref() != Some(phase.as_str());
    status.phase = Some(phase.as_str().to_owned());
    let Some((volume, spec)) = volume.and_then(|volume| Some((volume, volume.spec.as_ref()?))) else {
        status.access_modes = None;
        status.capacity = None;
        status.current_volume_attributes_class_name = None;
        return status;
    };
    status.access_modes.clone_from(&spec.access_modes);
    if is_news {
        let before = volume.metadata.annotations.as_ref().and_then(|all| all.get(CAPACITY_BEFORE_RESIZE));
        match before {
            Some(size) => {
                let size = k8s_openapi::apimachinery::pkg::api::resource::Quantity(size.clone());
                status.capacity.get_or_insert_default().insert("storage".into(), size);
            }
            None => status.capacity.clone_from(&spec.capacity),
        }
        status.current_volume_attributes_class_name.clone_from(&spec.volume_attributes_class_name);
    }
    status
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_status_tells_of_the_volume_when_it_is_bound() {
        let volume = |annotations: Value| -> PersistentVolume {
            let spec = json!({ "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "5Gi" }, "volumeAttributesClassName": "gold" });
            serde_json::from_value(json!({ "metadata": { "annotations": annotations }, "spec": spec })).unwrap()
        };
        let plain = volume(json!({}));
        let resized = volume(json!({ CAPACITY_BEFORE_RESIZE: "2Gi" }));
        let grown = json!({ "phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "3Gi" } });
        let whole = |size: &str| {
            json!({ "phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": { "storage": size },
                "currentVolumeAttributesClassName": "gold" })
        };
        for (old, phase, volume, expected) in [
            (json!({}), ClaimPhase::Pending, None, json!({ "phase": "Pending" })),
            (json!({ "phase": "Pending" }), ClaimPhase::Bound, Some(&plain), whole("5Gi")),
            (json!({}), ClaimPhase::Bound, Some(&resized), whole("2Gi")),
            (grown.clone(), ClaimPhase::Bound, Some(&plain), grown.clone()),
            (grown, ClaimPhase::Lost, None, json!({ "phase": "Lost" })),
        ] {
            let old: PersistentVolumeClaimStatus = serde_json::from_value(old).unwrap();
            assert_eq!(serde_json::to_value(status(Some(&old), phase, volume)).unwrap(), expected);
        }
    }
}
