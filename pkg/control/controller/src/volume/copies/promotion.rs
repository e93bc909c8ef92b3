//! Promotes the standby copies of a lost node's volumes, if their class allows that and their pods have surely stopped.

use std::time::Duration;

use client::EventType::Warning;
use failover::permit::PermitRecord;
use k8s_openapi::api::core::v1::Node;
use volume_api::operation::{Operation, OperationKind};
use volume_api::record::NodeLoss;
use volume_api::standby::{PromotionObstacle, common_instant};
use volume_api::volume::LocalVolume;

use super::VolumeCopyController;
use super::group::is_at_rest;
use crate::skeleton::SyncResult;

/// After a promotion has failed or was cancelled.
const RETRY: Duration = Duration::from_secs(60);

impl VolumeCopyController {
    /// The loss of the volume's node, as the record should have it.
    ///
    /// A pod without a grace period leaves the API while it may still run. So the permits are noted while the node still
    /// lists them; they stay there for at least 30 s after the loss.
    pub(super) fn observed_loss(&self, volume: &LocalVolume) -> Option<NodeLoss> {
        if volume.standby_settings().is_none() || self.reachable(&volume.node).is_ok() {
            return None;
        }
        volume.record.loss.clone().or_else(|| {
            let record = self.nodes.get("", &volume.node).and_then(|node| PermitRecord::of_this_boot(&node));
            let pods = self.pods_of(volume);
            let is_listed = |uid: &str| record.as_ref().is_some_and(|record| record.pods.contains_key(uid));
            let are_covered = pods.iter().all(|pod| pod.asks_for_permit() && is_listed(&pod.uid));
            let permits = pods.iter().filter(|_| are_covered).map(|pod| pod.uid.to_string()).collect();
            Some(NodeLoss { since: self.context.now(), permits })
        })
    }

    fn is_fenced(&self, volume: &LocalVolume, node: &Node, loss: &NodeLoss) -> bool {
        let record = PermitRecord::of(&node.metadata);
        record.is_none_or(|record| !loss.permits.iter().any(|uid| record.pods.contains_key(uid)))
            && self.pods_of(volume).is_empty()
    }

    /// The volume with the first name decides for all that were copied together.
    pub(super) async fn promote_if_allowed(&self, volume: &LocalVolume) -> SyncResult {
        let (Some(copy), Some(_)) = (&volume.record.standby.last, &volume.record.loss) else { return Ok(None) };
        let others =
            copy.with.iter().filter_map(|name| self.cached(name)).filter(|other| other.shares_standby_with(volume));
        let group: Vec<LocalVolume> = std::iter::once(volume.clone()).chain(others).collect();
        // A person who has deleted the Node can also promote.
        let Some(node) = self.nodes.get("", &volume.node) else { return Ok(None) };
        if group.iter().any(|other| other.name < volume.name || !is_at_rest(other))
            || self.reachable(&copy.node).is_err()
        {
            return Ok(None);
        }
        let time = common_instant(group.iter().filter_map(|it| it.record.standby.last.as_ref())).unwrap_or(copy.time);
        let now = self.context.now();
        for member in &group {
            let (Some(Ok(settings)), Some(loss)) = (member.standby_settings(), &member.record.loss) else {
                return Ok(None);
            };
            let last_try = member.record.outcome.as_ref().map(|outcome| outcome.time).filter(|time| *time > loss.since);
            match settings.may_promote(time, loss, self.is_fenced(member, &node, loss), now) {
                Ok(()) if last_try.is_some_and(|time| now.duration_since(time).unsigned_abs() < RETRY) => {
                    return Ok(Some(RETRY));
                }
                Ok(()) => {}
                Err(PromotionObstacle::Delay(left)) => return Ok(Some(left)),
                Err(PromotionObstacle::Running) => return Ok(None),
                Err(obstacle) => {
                    let claim = &member.claim;
                    let text = format!(
                        "Node {} is lost, and the copy on {} is not promoted, because {obstacle}. To start from it, run \
                         `coracle volume promote -n {} {}`",
                        member.node, copy.node, claim.namespace, claim.name
                    );
                    self.tell(member, Warning, "StandbyNotPromoted", &text);
                    return Ok(None);
                }
            }
        }
        let names: Vec<String> = group.iter().map(|member| member.name.clone()).collect();
        let operation = Operation::new(Operation::new_id(now), OperationKind::Promote, &copy.node, time);
        for then in &group {
            let request = |member: &mut LocalVolume| {
                if super::jobs::is_same_intent(then, member) && member.record.outcome == then.record.outcome {
                    member.record.operation = Some(operation.clone().among(&names, &then.name));
                }
            };
            self.update(&then.name, request).await?;
        }
        Ok(None)
    }
}
