//! Holds the volumes of a plan, and lets pods have them again. See [`crate::plan::hold`].

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use client::Client;
use import::{Awaited, ClusterApi, ResourceType, describe, wait_for};
use serde_json::json;
use volume_api::volume::{self, LocalVolume, VolumeError};

use super::objects::accept;
use crate::context::{Patience, RunningCluster};
use crate::error::RecoveryError;
use crate::facts::objects::LiveObjects;
use crate::plan::goal::UndoGoal;
use crate::plan::objects::operator_of;
use crate::plan::writes::{ObjectAction, WritePlan};

/// The time for an operator to follow its custom resource, and for pods that never started to go.
const SETTLE_LIMIT: Duration = Duration::from_secs(60);

pub async fn set(client: &Client, volumes: &[LocalVolume], is_held: bool) -> Result<(), RecoveryError> {
    for held in volumes {
        match volume::update(client, &held.name, |volume| volume.record.awaits_objects = is_held).await {
            Err(VolumeError::Client(kube::Error::Api(status))) if status.code == 404 => {}
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Ends the hold once only pods of the goal can start.
pub async fn end(
    live: &LiveObjects<'_>,
    running: &RunningCluster,
    goal: &UndoGoal,
    plan: &WritePlan,
) -> Result<(), RecoveryError> {
    if plan.held.is_empty() {
        return Ok(());
    }

    wait_for_controllers(live, &running.api, goal, plan).await?;
    if replace_waiting_pods(&running.api, goal.application.namespace(), plan).await? {
        plan.check_start(goal, &live.in_namespace(goal.application.namespace()).await?)?;
    }
    set(&running.client, &plan.held, false).await
}

async fn wait_for_controllers(
    live: &LiveObjects<'_>,
    cluster: &ClusterApi,
    goal: &UndoGoal,
    plan: &WritePlan,
) -> Result<(), RecoveryError> {
    let has_operator = plan.objects(ObjectAction::Hold).any(|it| operator_of(&it.original).is_some());
    let patience = Patience::of(SETTLE_LIMIT);
    loop {
        let live = live.in_namespace(goal.application.namespace()).await?;
        match plan.check_start(goal, &live) {
            Err(_) if has_operator && patience.lasts().await => continue,
            outcome => outcome?,
        }

        let outdated = plan.outdated_sets(&live, goal.application.namespace());
        let Some(first) = outdated.first() else { return Ok(()) };
        for set in &outdated {
            let path = ResourceType::built_in("apps/v1", "replicasets").path(set);
            accept(404, cluster.send("PATCH", &path, &json!({"spec": {"replicas": 0}})).await)?;
        }
        if !patience.lasts().await {
            return Err(RecoveryError::LaterWorkload(format!("replicaset/{}", first.name())));
        }
    }
}

/// Returns whether there were any.
async fn replace_waiting_pods(cluster: &ClusterApi, namespace: &str, plan: &WritePlan) -> Result<bool, RecoveryError> {
    let pods = ResourceType::built_in("v1", "pods");
    let mut waiting = cluster.list(&pods.collection(namespace)).await?;
    waiting.retain(|pod| plan.replaces(pod));

    for pod in &waiting {
        match cluster.send("DELETE", &pods.path(pod), &json!({"preconditions": {"uid": pod.uid()}})).await {
            Err(error) if !matches!(error.code(), Some(404 | 409)) => return Err(error.into()),
            _ => {}
        }
    }
    for pod in &waiting {
        let look = async || {
            let is_left = cluster.find(&pods.path(pod)).await?.is_some_and(|it| it.uid() == pod.uid());
            Ok(if is_left {
                Awaited::Pending(format!("the {} does not end", describe(pod)))
            } else {
                Awaited::Ready(())
            })
        };
        wait_for(SETTLE_LIMIT, look).await?;
    }
    Ok(!waiting.is_empty())
}
