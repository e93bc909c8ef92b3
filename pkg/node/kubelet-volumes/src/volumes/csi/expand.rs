//! Expands volumes on the node after their size has grown, and updates their claims like upstream's kubelet.

use std::path::Path;

use client::Api;
use csi::v1;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Patch, PatchParams};
use kubelet_base::resources;
use serde_json::{Value, json};
use tonic::Code;

use super::CsiPlugin;
use super::job::CsiMounter;
use super::source::CsiSource;
use crate::drivers::RegisteredDriver;
use crate::volumes::{FailedStep, VolumeFailure, VolumeSpec, growth};

/// The meaning of a driver's error for the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpansionErrorKind {
    /// The driver may still be working on it, or succeed next time.
    Unknown,
    Failed,
    /// The volume can never reach this size.
    Infeasible,
    /// Not possible while the volume is in use. The pod can use it nevertheless.
    NotNow,
}

impl ExpansionErrorKind {
    fn of(error: &csi::Error) -> Self {
        match error.code {
            _ if !error.is_final() => Self::Unknown,
            Code::InvalidArgument | Code::OutOfRange | Code::NotFound => Self::Infeasible,
            Code::FailedPrecondition => Self::NotNow,
            _ => Self::Failed,
        }
    }
}

impl CsiPlugin {
    pub async fn expand(&self, job: &CsiMounter<'_>, staging: Option<&Path>, path: &Path) -> Result<(), VolumeFailure> {
        let spec = job.request.spec;
        let due = growth::size(spec).zip(spec.persistent.as_ref());
        let Some((size, persistent)) = due.filter(|_| must_expand(&job.source, spec, &job.driver)) else {
            return Ok(());
        };
        let claim = &*persistent.claim;
        if progress(claim) == Some("NodeResizePending") {
            self.tell(claim, json!({"allocatedResourceStatuses": {"storage": "NodeResizeInProgress"}})).await?;
        }
        let request = v1::NodeExpandVolumeRequest {
            volume_id: job.source.handle.clone(),
            volume_path: job.driver.path(path),
            capacity_range: Some(v1::CapacityRange { required_bytes: resources::whole(&size), limit_bytes: 0 }),
            staging_target_path: staging.map(|path| job.driver.path(path)).unwrap_or_default(),
            volume_capability: Some(job.source.capability(job.driver.capabilities, job.group)),
            secrets: self.secret("NodeExpandSecretRef", job.source.expand_secret.as_ref()).await?,
        };
        let Err(error) = job.driver.node.expand(request).await else {
            return growth::tell(job.request, &size).await;
        };
        let verdict = ExpansionErrorKind::of(&error);
        if verdict != ExpansionErrorKind::Unknown {
            self.tell(claim, failure(claim, verdict, &error)).await?;
        }
        if verdict == ExpansionErrorKind::NotNow {
            Ok(())
        } else {
            Err(VolumeFailure::at(FailedStep::NodeExpand)(error))
        }
    }

    /// Patches the claim's status.
    async fn tell(&self, claim: &PersistentVolumeClaim, status: Value) -> Result<(), VolumeFailure> {
        let Some(client) = &self.client else { return Ok(()) };
        let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        let patch = json!({"status": status});
        let told = claims.patch_status(name, &PatchParams::default(), &Patch::Merge(&patch)).await;
        told.map(drop).map_err(VolumeFailure::at(FailedStep::NodeExpand))
    }
}

/// The progress of the expansion, as recorded in the claim.
fn progress(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.status.as_ref()?.allocated_resource_statuses.as_ref()?.get("storage").map(String::as_str)
}

/// Whether the volume is larger than its claim says and the node has to expand it.
pub fn must_expand(source: &CsiSource, spec: &VolumeSpec<'_>, driver: &RegisteredDriver) -> bool {
    let is_due = || spec.persistent.as_ref().is_some_and(|persistent| is_our_turn(&persistent.claim));
    !source.read_only && driver.capabilities.expands && growth::size(spec).is_some() && is_due()
}

/// Older resizers do not record their progress.
fn is_our_turn(claim: &PersistentVolumeClaim) -> bool {
    matches!(progress(claim), None | Some("NodeResizePending" | "NodeResizeInProgress"))
}

/// Whether the user now asks for less than the size of the running expansion.
fn is_lowered(claim: &PersistentVolumeClaim) -> bool {
    let wanted = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get("storage"));
    let allocated = claim.status.as_ref().and_then(|status| status.allocated_resources.as_ref()?.get("storage"));
    wanted.zip(allocated).is_some_and(|(wanted, allocated)| resources::whole(wanted) < resources::whole(allocated))
}

/// The claim's status after a failed expansion.
fn failure(claim: &PersistentVolumeClaim, verdict: ExpansionErrorKind, error: &csi::Error) -> Value {
    let known = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut conditions: Vec<_> = known.filter(|condition| condition.type_ != "NodeResizeError").cloned().collect();
    conditions.push(PersistentVolumeClaimCondition {
        type_: "NodeResizeError".to_owned(),
        status: "True".to_owned(),
        last_transition_time: Some(Time(jiff::Timestamp::now())),
        message: Some(format!("failed to expand pvc with {error}")),
        ..PersistentVolumeClaimCondition::default()
    });
    let mut status = json!({"conditions": conditions});
    // The resizer turns to a changed request only after the node has given up the old one.
    if verdict == ExpansionErrorKind::Infeasible || (verdict == ExpansionErrorKind::Failed && is_lowered(claim)) {
        status["allocatedResourceStatuses"] = json!({"storage": "NodeResizeInfeasible"});
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(status: Value) -> PersistentVolumeClaim {
        serde_json::from_value(json!({"metadata": {"name": "c"}, "status": status})).expect("a claim")
    }

    #[test]
    fn a_volume_grows_on_the_node_when_it_is_its_turn() {
        for (progress, expected) in [
            (None, true),
            (Some("ControllerResizeInProgress"), false),
            (Some("NodeResizePending"), true),
            (Some("NodeResizeInProgress"), true),
            (Some("NodeResizeInfeasible"), false),
        ] {
            let statuses = progress.map(|progress| json!({"storage": progress}));
            assert_eq!(is_our_turn(&claim(json!({"allocatedResourceStatuses": statuses}))), expected, "{progress:?}");
        }
    }

    #[test]
    fn a_claim_says_why_its_volume_did_not_grow() {
        let conditions = json!([{"type": "NodeResizeError", "status": "True"},
            {"type": "FileSystemResizePending", "status": "True"}]);
        let claim = claim(json!({"conditions": conditions}));
        for (code, text, is_infeasible) in [(Code::Internal, "Internal", false), (Code::OutOfRange, "OutOfRange", true)]
        {
            let error = csi::Error { code, message: "full".into() };
            let status = failure(&claim, ExpansionErrorKind::of(&csi::Error { code, message: String::new() }), &error);
            let last = &status["conditions"][1];
            let expected = format!("failed to expand pvc with rpc error: code = {text} desc = full");
            assert_eq!((&last["type"], &last["message"]), (&json!("NodeResizeError"), &json!(expected)));
            assert_eq!(status["conditions"].as_array().map(Vec::len), Some(2));
            assert_eq!(status["allocatedResourceStatuses"]["storage"] == "NodeResizeInfeasible", is_infeasible);
        }
        assert_eq!(
            ExpansionErrorKind::of(&csi::Error { code: Code::Unavailable, message: String::new() }),
            ExpansionErrorKind::Unknown
        );
        assert_eq!(
            ExpansionErrorKind::of(&csi::Error { code: Code::FailedPrecondition, message: String::new() }),
            ExpansionErrorKind::NotNow
        );
    }

    #[test]
    fn a_failing_expansion_is_given_up_when_the_user_asks_for_less() {
        for (wanted, is_given_up) in [("9Gi", false), ("5Gi", true)] {
            let claim = json!({"spec": {"resources": {"requests": {"storage": wanted}}},
                "status": {"allocatedResources": {"storage": "9Gi"}}});
            let error = csi::Error { code: Code::PermissionDenied, message: String::new() };
            let status =
                failure(&serde_json::from_value(claim).expect("a claim"), ExpansionErrorKind::of(&error), &error);
            assert_eq!(status["allocatedResourceStatuses"]["storage"] == "NodeResizeInfeasible", is_given_up);
        }
    }
}
