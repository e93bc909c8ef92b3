//! Pods for which no node fits: preemption, and the report to the user.

use std::sync::Arc;

use client::ObjectKey;
use tokio::time::Instant;

use super::{SchedulingLoop, WriteOutcome};
use crate::cycle::FitError;
use crate::events::RequeueTriggers;
use crate::metrics;
use crate::preemption::{NoRoom, Nomination, candidates, nominate};
use crate::types::Pod;
use crate::writer::NominationChange;

impl SchedulingLoop {
    /// Chooses pods that make room for `pod`.
    pub(super) async fn make_room(&mut self, pod: &Arc<Pod>, error: &FitError) -> Result<Nomination, NoRoom> {
        let scheduler = self.schedulers.get(&pod.spec.scheduler_name).filter(|_| error.nodes > 0);
        let Some(scheduler) = scheduler else { return Err(NoRoom::default()) };
        let found = candidates(scheduler, pod, error, &mut self.cluster, &self.budgets.list())?;
        let asking = self.extenders.preempt(pod, found, &self.cluster);
        let accepted = self
            .shutdown
            .race(asking)
            .await
            .unwrap_or_else(|| Ok(Vec::new()))
            .map_err(|error| NoRoom::untried(error.to_string()))?;
        nominate(&accepted, &self.cluster).ok_or_else(|| NoRoom::untried("no candidate node for preemption"))
    }

    /// Makes room for the pod if possible, and reports the reasons. Neither holds up the next decision.
    pub(super) async fn no_node(&mut self, key: ObjectKey, pod: Arc<Pod>, error: &FitError) {
        metrics::attempt("unschedulable", self.queue.begun(&key));
        self.free_devices(&pod, error);
        let mut message = error.message();
        let (nomination, nominated) = match self.make_room(&pod, error).await {
            Ok(found) => {
                self.cluster.nominated.insert(key.clone(), &found.node, pod.clone());
                let node = found.node.clone();
                (Some(found), NominationChange::Node(node))
            }
            Err(none) => {
                if !none.text.is_empty() {
                    message = format!("{message} preemption: {}", none.text);
                }
                self.queue.failed(&key, error.requeue_triggers, Instant::now());
                let ends = none.ends_nomination && self.end_nomination(&key, &pod);
                (None, if ends { NominationChange::Nowhere } else { NominationChange::Unchanged })
            }
        };
        if nominated == NominationChange::Unchanged && self.said.get(&key) == Some(&message) {
            return;
        }
        let write = self.write_condition(key.clone(), pod.clone(), "Unschedulable", message, nominated);
        let writer = self.writer.clone();
        let reports = self.reports.clone();
        let requeue_triggers = error.requeue_triggers;
        self.shutdown.spawn(async move {
            if !write.await {
                let _ = reports.send(WriteOutcome::Unsaid { key: key.clone(), uid: pod.metadata.uid.clone() }).await;
            }
            let Some(nomination) = nomination else { return };
            let gone = writer.evict(&pod, &nomination).await;
            // The receiver lives until shutdown, after which there is nothing left to do.
            let _ = reports.send(WriteOutcome::Evicted { key, pod, requeue_triggers, gone }).await;
        });
    }

    /// The pod waits for its victims to end. If one stays, it must look for a node again.
    pub(super) fn evicted(&mut self, key: &ObjectKey, pod: &Pod, requeue_triggers: RequeueTriggers, gone: bool) {
        self.queue.failed(key, requeue_triggers, Instant::now());
        if !gone && self.queue.retry(key, &pod.metadata.uid, Instant::now()) {
            self.cluster.nominated.remove(key);
        }
    }

    /// Reports that a decision failed for another reason than the nodes.
    pub(super) fn report_error(&mut self, key: ObjectKey, pod: Arc<Pod>, message: String) {
        metrics::attempt("error", self.queue.begun(&key));
        let write = self.write_condition(key, pod, "SchedulerError", message, NominationChange::Unchanged);
        self.shutdown.spawn(write);
    }

    /// Prepares the write of `PodScheduled=False`, which yields false if it has to be repeated.
    pub(super) fn write_condition(
        &mut self,
        key: ObjectKey,
        pod: Arc<Pod>,
        reason: &'static str,
        message: String,
        nominated: NominationChange,
    ) -> impl Future<Output = bool> + use<> {
        self.said.insert(key.clone(), message.clone());
        let writer = self.writer.clone();
        self.condition_writes.queue(key, async move { writer.unschedulable(&pod, reason, &message, nominated).await })
    }
}
