//! Keeps the object of a drained pod until its volumes have moved to their standby copies. `kubectl drain` waits for that
//! object, so nobody switches the machine off while it has the only copy of the last writes.

use std::time::Duration;

use k8s_openapi::api::core::v1::{NodeSpec, Pod};
use kubelet_base::objects::{ObjectError, PodObjects};
use kubelet_base::pod::PodExt as _;
use tokio::time::{Instant, timeout_at};
use volume_api::volume::LocalVolume;

use super::PodWorker;

/// How long the controller may take to begin the move.
const BEGIN_WITHIN: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Departure {
    Expected,
    UnderWay,
    /// The volume has left, or it stays.
    Over,
}

impl Departure {
    fn after(self, volume: Option<&LocalVolume>, node: &str) -> Self {
        match volume.filter(|volume| volume.node == node && volume.standby_settings().is_some()) {
            Some(volume) if volume.operation().is_some() => Self::UnderWay,
            Some(_) if self == Self::Expected => Self::Expected,
            _ => Self::Over,
        }
    }
}

fn is_evicted(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|it| it.type_ == "DisruptionTarget" && it.reason.as_deref() == Some("EvictionByEvictionAPI"))
}

pub(super) async fn local_volume(
    objects: &PodObjects,
    pod: &Pod,
    claim: &str,
) -> Result<Option<LocalVolume>, ObjectError> {
    let claim = objects.claim(pod.namespace(), claim).await?;
    let Some(name) = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()) else { return Ok(None) };
    Ok(LocalVolume::of((*objects.persistent_volume(name).await?).clone()).ok())
}

impl PodWorker {
    /// The pod's volumes must be unmounted, because the move waits for that. The move's own limits end the wait.
    pub(super) async fn wait_for_leaving_volumes(&self, pod: &Pod) {
        let sources = pod.pod_spec().volumes.iter().flatten().filter_map(|it| it.persistent_volume_claim.as_ref());
        let mut claims: Vec<_> = sources.map(|source| (&source.claim_name, Departure::Expected)).collect();
        let is_schedulable = |spec: &NodeSpec| spec.unschedulable != Some(true);
        if !is_evicted(pod) || self.kubelet.own_node().is_some_and(|node| node.spec.iter().all(is_schedulable)) {
            return;
        }

        let objects = PodObjects::new(self.kubelet.informers.clone(), None, self.changed.clone());
        let deadline = Instant::now() + BEGIN_WITHIN;
        while !self.desired.lock().gone {
            for (claim, departure) in &mut claims {
                match local_volume(&objects, pod, claim).await {
                    Err(ObjectError::Unavailable { .. }) => {}
                    read => *departure = departure.after(read.ok().flatten().as_ref(), &self.kubelet.config.node_name),
                }
            }

            let has = |wanted| claims.iter().any(|(_, departure)| *departure == wanted);
            if has(Departure::UnderWay) {
                self.changed.notified().await;
            } else if !has(Departure::Expected) || timeout_at(deadline, self.changed.notified()).await.is_err() {
                return;
            }
        }
    }
}
