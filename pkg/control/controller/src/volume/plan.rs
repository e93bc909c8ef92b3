//! Decides what to do with a claim, without I/O. The texts are upstream's.

use std::sync::Arc;

use k8s_openapi::api::storage::v1::StorageClass;
use volume_binding::{Claim, ClaimPhase, Volume, VolumeIndex, default_class, satisfies, waits_for_consumer};

use super::{EventNote, migration};

#[derive(Clone, Debug, Default)]
pub enum ClaimStep {
    #[default]
    Nothing,
    Bind(Arc<Volume>),
    /// The claim leaves the choice of its class to the cluster, which now has a default.
    SetClass(String),
    /// Asks this provisioner to create a volume.
    Provision(String),
    /// Sets the phase of a claim without a volume.
    Phase(ClaimPhase),
}

#[derive(Clone, Debug, Default)]
pub struct ClaimPlan {
    pub step: ClaimStep,
    pub note: Option<EventNote>,
}

impl ClaimPlan {
    fn pending(note: Option<EventNote>) -> Self {
        Self { step: ClaimStep::Phase(ClaimPhase::Pending), note }
    }

    fn lost(claim: &Claim, reason: &'static str, text: &str) -> Self {
        let is_news = claim.phase != ClaimPhase::Lost;
        Self { step: ClaimStep::Phase(ClaimPhase::Lost), note: is_news.then(|| EventNote::warning(reason, text)) }
    }
}

/// `waiting` names the unscheduled pods that use the claim.
pub fn claim(
    claim: &Claim,
    volumes: &VolumeIndex,
    classes: &[Arc<StorageClass>],
    waiting: impl FnOnce() -> Vec<String>,
) -> ClaimPlan {
    match (claim.is_bind_completed, claim.volume.is_empty()) {
        (true, true) => {
            let text = "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!";
            ClaimPlan::lost(claim, "ClaimLost", text)
        }
        (true, false) => bound(claim, volumes.get(&claim.volume)),
        (false, true) => unbound(claim, volumes, classes, waiting),
        (false, false) => requested(claim, volumes.get(&claim.volume)),
    }
}

/// A claim that was bound before.
fn bound(claim: &Claim, volume: Option<&Arc<Volume>>) -> ClaimPlan {
    let Some(volume) = volume else {
        return ClaimPlan::lost(
            claim,
            "ClaimLost",
            "Bound claim has lost its PersistentVolume. Data on the volume is lost!",
        );
    };
    // Either the volume became unbound, or its part of the binding was not visible yet. In both cases it is bound
    // again.
    if volume.claim.as_ref().is_none_or(|owner| owner.uid == claim.uid) {
        return ClaimPlan { step: ClaimStep::Bind(volume.clone()), note: None };
    }
    let text = "Two claims are bound to the same volume, this one is bound incorrectly";
    ClaimPlan::lost(claim, "ClaimMisbound", text)
}

/// A claim that requests a specific volume.
fn requested(claim: &Claim, volume: Option<&Arc<Volume>>) -> ClaimPlan {
    let Some(volume) = volume else { return ClaimPlan::pending(None) };
    let fault = match &volume.claim {
        None => satisfies(volume, claim).err().map(|fault| {
            let text = format!("Cannot bind to requested volume {:?}: {fault}", volume.name);
            EventNote::warning("VolumeMismatch", text)
        }),
        Some(_) if volume.is_bound_to(claim) => None,
        Some(_) => {
            let text = format!("volume {:?} already bound to a different claim.", volume.name);
            Some(EventNote::warning("FailedBinding", text))
        }
    };
    match fault {
        None => ClaimPlan { step: ClaimStep::Bind(volume.clone()), note: None },
        fault => ClaimPlan::pending(fault),
    }
}

/// A claim that accepts any suitable volume.
fn unbound(
    claim: &Claim,
    volumes: &VolumeIndex,
    classes: &[Arc<StorageClass>],
    waiting: impl FnOnce() -> Vec<String>,
) -> ClaimPlan {
    let named = |class: &&Arc<StorageClass>| class.metadata.name.as_deref() == Some(claim.class_name());
    let class = classes.iter().find(named);
    let is_delayed = class.is_some_and(|class| waits_for_consumer(class));
    if let Some(volume) = volumes.best_for(claim, is_delayed) {
        return ClaimPlan { step: ClaimStep::Bind(volume.clone()), note: None };
    }
    if claim.class.is_none()
        && let Some(name) = default_class(classes).and_then(|class| class.metadata.name.clone())
    {
        return ClaimPlan { step: ClaimStep::SetClass(name), note: None };
    }
    if is_delayed && claim.selected_node.is_none() {
        return ClaimPlan::pending(Some(awaits(&waiting())));
    }
    if claim.class_name().is_empty() {
        let text = "no persistent volumes available for this claim and no storage class is set";
        return ClaimPlan::pending(Some(EventNote::normal("FailedBinding", text)));
    }
    match provisioner(claim.class_name(), class) {
        Err(text) => ClaimPlan::pending(Some(EventNote::warning("ProvisioningFailed", text))),
        Ok(name) => {
            let text = format!(
                "Waiting for a volume to be created either by the external provisioner '{name}' or manually by the system \
                 administrator. If volume creation is delayed, please verify that the provisioner is running and correctly \
                 registered."
            );
            ClaimPlan { step: ClaimStep::Provision(name), note: Some(EventNote::normal("ExternalProvisioning", text)) }
        }
    }
}

/// Names the pods that a claim waits for, before the scheduler has chosen a node.
fn awaits(pods: &[String]) -> EventNote {
    let text = match pods {
        [] => {
            let text = "waiting for first consumer to be created before binding";
            return EventNote::normal("WaitForFirstConsumer", text);
        }
        [pod] => format!("waiting for pod {pod} to be scheduled"),
        pods => format!("waiting for pods {} to be scheduled", pods.join(",")),
    };
    EventNote::normal("WaitForPodScheduled", text)
}

/// The provisioner of the class, or why there is none.
fn provisioner(name: &str, class: Option<&Arc<StorageClass>>) -> Result<String, String> {
    let class = class.ok_or_else(|| format!("storageclass.storage.k8s.io {name:?} not found"))?;
    let provisioner = class.provisioner.as_str();
    match migration::driver_of(provisioner) {
        Some(driver) => Ok(driver.to_owned()),
        None if migration::is_built_in(provisioner) => Err(format!("no volume plugin matched name: {provisioner}")),
        None => Ok(provisioner.to_owned()),
    }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
