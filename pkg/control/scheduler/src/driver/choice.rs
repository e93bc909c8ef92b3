//! The choice of a node, together with the extenders that take part.

use std::sync::Arc;

use crate::cluster::{ClusterState, NodeIndex};
use crate::cycle::{FitError, Scheduler};
use crate::events::{ClusterEventKinds, RequeueTriggers};
use crate::extenders::Extenders;
use crate::types::Pod;

pub(super) enum SchedulingFailure {
    NoFit(FitError),
    /// An extender failed; the pod is tried again later.
    Error(String),
}

impl From<FitError> for SchedulingFailure {
    fn from(error: FitError) -> Self {
        Self::NoFit(error)
    }
}

pub(super) async fn choose_node(
    scheduler: &mut Scheduler,
    extenders: &Extenders,
    pod: &Arc<Pod>,
    cluster: &mut ClusterState,
) -> Result<NodeIndex, SchedulingFailure> {
    if !extenders.choose_for(pod) {
        return Ok(scheduler.schedule(pod, cluster)?);
    }
    let mut found = scheduler.search(pod, cluster, true)?;
    let mut filtered = extenders
        .filter(pod, &found.feasible, cluster)
        .await
        .map_err(|error| SchedulingFailure::Error(error.to_string()))?;
    if filtered.feasible.is_empty() && found.is_nominated {
        found = scheduler.search(pod, cluster, false)?;
        filtered = extenders
            .filter(pod, &found.feasible, cluster)
            .await
            .map_err(|error| SchedulingFailure::Error(error.to_string()))?;
    }
    if filtered.feasible.is_empty() {
        let mut error = found.others;
        error.reasons.extend(filtered.refused);
        // What an extender waits for is unknown.
        error.requeue_triggers = RequeueTriggers::any(ClusterEventKinds::ALL);
        return Err(error.into());
    }
    let scores = match filtered.feasible.as_slice() {
        [_] => Vec::new(),
        several => extenders.prioritize(pod, several, cluster).await,
    };
    Ok(scheduler.best(pod, &filtered.feasible, &scores, cluster))
}
