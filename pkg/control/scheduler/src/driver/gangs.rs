//! Pods that start together or not at all: the pods of a PodGroup with the policy `gang`.
//!
//! All of them get nodes in one decision, while no other pod does. If too few fit, none keeps anything, so that two
//! groups never wait for each other.

use std::sync::Arc;

use client::{ObjectChange, ObjectKey};
use tokio::time::Instant;

use super::choice::{SchedulingFailure, choose_node};
use super::{AssumedPod, SchedulingLoop, WriteOutcome};
use crate::cluster::NodeIndex;
use crate::cycle::FitError;
use crate::events::{ClusterEventKinds, RequeueTriggers};
use crate::groups::PodGroup;
use crate::metrics;
use crate::preemption::Nomination;
use crate::types::Pod;
use crate::writer::NominationChange;

const TOO_FEW: &str = "waiting for minCount pods from a gang to appear in scheduling queue";
const PREEMPTING: &str = "pod group is waiting for preemption to complete";

/// An attempt to give nodes to all pods of a group.
#[derive(Default)]
struct GangAttempt {
    assumed: Vec<AssumedPod>,
    /// Pods that fit nowhere.
    left: Vec<(ObjectKey, Arc<Pod>, FitError)>,
    /// Pods that must leave first, for which pod of the group. They are only thought away.
    nominations: Vec<(Arc<Pod>, Nomination)>,
    /// Set if something else than the nodes is the reason.
    error: Option<String>,
    /// Earlier victims are still there.
    waits: bool,
}

impl SchedulingLoop {
    pub(super) fn pod_group_changed(&mut self, change: &ObjectChange<PodGroup>) {
        if change.new.is_none() {
            self.group_writes.remove(&change.key);
        }

        let needed = |group: &Option<Arc<PodGroup>>| group.as_ref().map(|group| group.min_count());
        if needed(&change.old) != needed(&change.new) {
            self.group_changed(&change.key);
        }
    }

    /// A group or its number of pods changed: it may now be scheduled.
    pub(super) fn group_changed(&mut self, key: &ObjectKey) {
        let count = self.queue.count(key);
        if count == 0 {
            return;
        }
        let needed = match self.groups.store().get_key(key) {
            Some(group) => group.min_count(),
            // Without this kind, the field has no effect.
            None if !self.groups.is_synced() => 0,
            None => return,
        };
        if count + self.cluster.members.of(key) >= needed {
            self.queue.open(key);
            self.note(ClusterEventKinds::GROUP);
        } else if let Some(group) = self.groups.store().get_key(key) {
            self.tell_group(&group, "False", "Unschedulable", TOO_FEW);
        }
    }

    /// Whether a pod of a group is scheduled like any other one. Otherwise, this schedules the group.
    pub(super) async fn is_alone(&mut self, key: &ObjectKey, group_key: &ObjectKey) -> bool {
        let Some(group) = self.groups.store().get_key(group_key) else {
            let is_alone = !self.groups.is_synced();
            if !is_alone {
                self.queue.failed(key, RequeueTriggers::any(ClusterEventKinds::GROUP), Instant::now());
            }
            return is_alone;
        };
        if self.cluster.members.of(group_key) >= group.min_count() {
            return true;
        }
        self.schedule_group(group_key, &group).await;
        false
    }

    async fn schedule_group(&mut self, key: &ObjectKey, group: &Arc<PodGroup>) {
        let pods = self.queue.take(key);
        let attempt = self.attempt(&pods, key, group).await;
        let count = self.cluster.members.of(key);
        let fits = count >= group.min_count() && attempt.error.is_none();
        match (fits, attempt.nominations.is_empty()) {
            (true, true) => {
                attempt.assumed.into_iter().for_each(|assumed| self.commit(assumed, None));
                for (key, pod, error) in attempt.left {
                    self.no_node(key, pod, &error).await;
                }
                self.tell_group(group, "True", "Scheduled", "");
            }
            (true, false) => self.preempt_for_group(attempt, group),
            (false, _) => self.refuse_group(pods, attempt, count, group),
        }
    }

    /// Gives nodes to the pods in turn. Later ones see those of earlier ones.
    async fn attempt(&mut self, pods: &[(ObjectKey, Arc<Pod>)], key: &ObjectKey, group: &PodGroup) -> GangAttempt {
        let mut attempt = GangAttempt::default();
        for (index, (pod_key, pod)) in pods.iter().enumerate() {
            let rest = pods.len() - index;
            if self.cluster.members.of(key) + rest < group.min_count() {
                break;
            }
            match self.node_in_group(pod, &mut attempt).await {
                Ok(index) => match self.assume(pod_key.clone(), pod.clone(), index) {
                    Some(assumed) => attempt.assumed.push(assumed),
                    None => attempt.error = Some("devices are no longer available".to_owned()),
                },
                Err(SchedulingFailure::NoFit(error)) => attempt.left.push((pod_key.clone(), pod.clone(), error)),
                Err(SchedulingFailure::Error(error)) => attempt.error = Some(error),
            }
            if attempt.error.is_some() {
                break;
            }
        }
        attempt
    }

    /// Finds a node, if need be without less important pods.
    async fn node_in_group(
        &mut self,
        pod: &Arc<Pod>,
        attempt: &mut GangAttempt,
    ) -> Result<NodeIndex, SchedulingFailure> {
        let unknown =
            || SchedulingFailure::Error(format!("profile not found for scheduler name {:?}", pod.spec.scheduler_name));
        let scheduler = self.schedulers.get_mut(&pod.spec.scheduler_name).ok_or_else(unknown)?;
        let error = match choose_node(scheduler, &self.extenders, pod, &mut self.cluster).await {
            Err(SchedulingFailure::NoFit(error)) => error,
            other => return other,
        };
        match self.make_room(pod, &error).await {
            Ok(nomination) => {
                for victim in &nomination.victims {
                    self.cluster.remove(&victim.metadata.uid);
                }
                let node = self.cluster.node_named(&nomination.node).map(|(index, _)| index);
                attempt.nominations.push((pod.clone(), nomination));
                node.ok_or(SchedulingFailure::NoFit(error))
            }
            Err(none) => {
                attempt.waits |= !none.ends_nomination;
                Err(SchedulingFailure::NoFit(error))
            }
        }
    }

    /// Restores the state before the attempt.
    fn undo(&mut self, assumed: Vec<AssumedPod>, nominations: &[(Arc<Pod>, Nomination)]) {
        assumed.into_iter().rev().for_each(|assumed| self.withdraw(assumed));
        for (_, nomination) in nominations {
            for victim in &nomination.victims {
                self.cluster.place(victim.clone(), &nomination.node);
            }
        }
    }

    /// The group fits once others have left. All of its pods keep their nodes in mind until then.
    fn preempt_for_group(&mut self, attempt: GangAttempt, group: &Arc<PodGroup>) {
        let GangAttempt { assumed, left, nominations, .. } = attempt;
        let nodes: Vec<_> = assumed.iter().map(|one| (one.key.clone(), one.pod.clone(), one.node.clone())).collect();
        self.undo(assumed, &nominations);
        let mut waiting = Vec::new();
        for (key, pod, node) in nodes {
            self.cluster.nominated.insert(key.clone(), &node, pod.clone());
            self.tell_pod(key.clone(), pod.clone(), PREEMPTING.to_owned(), NominationChange::Node(node));
            waiting.push((key, pod, ClusterEventKinds::POD_GONE));
        }
        for (key, pod, error) in left {
            self.tell_pod(key.clone(), pod.clone(), error.message(), NominationChange::Unchanged);
            waiting.push((key, pod, error.requeue_triggers.on.and(ClusterEventKinds::POD_GONE)));
        }
        let writer = self.writer.clone();
        let reports = self.reports.clone();
        self.shutdown.spawn(async move {
            let mut gone = true;
            for (pod, nomination) in &nominations {
                gone &= writer.evict(pod, nomination).await;
            }
            for (key, pod, requeue_triggers) in waiting {
                // The receiver lives until shutdown, after which there is nothing left to do.
                let _ = reports
                    .send(WriteOutcome::Evicted {
                        key,
                        pod,
                        requeue_triggers: RequeueTriggers::any(requeue_triggers),
                        gone,
                    })
                    .await;
            }
        });
        self.tell_group(group, "False", "Unschedulable", PREEMPTING);
    }

    /// Too few pods fit, so none starts.
    fn refuse_group(
        &mut self,
        pods: Vec<(ObjectKey, Arc<Pod>)>,
        attempt: GangAttempt,
        count: usize,
        group: &Arc<PodGroup>,
    ) {
        let (reason, why, requeue_triggers) = match (&attempt.error, attempt.left.first()) {
            (Some(error), _) => ("SchedulerError", error.clone(), ClusterEventKinds::NONE),
            (None, Some((_, _, error))) => {
                let why = format!("{count} of at least {} pods fit: {}", group.min_count(), error.message());
                ("Unschedulable", why, ClusterEventKinds::GROUP)
            }
            (None, None) => ("Unschedulable", TOO_FEW.to_owned(), ClusterEventKinds::GROUP),
        };
        let requeue_triggers =
            attempt.left.iter().fold(requeue_triggers, |all, (_, _, error)| all.and(error.requeue_triggers.on));
        self.undo(attempt.assumed, &attempt.nominations);
        let message = format!("pod group is unschedulable: {why}");
        for (key, pod) in pods {
            let ends = !attempt.waits && self.cluster.nominated.remove(&key).is_some();
            let nominated = if ends { NominationChange::Nowhere } else { NominationChange::Unchanged };
            self.queue.failed(&key, RequeueTriggers::any(requeue_triggers), Instant::now());
            self.tell_pod(key, pod, message.clone(), nominated);
        }
        self.tell_group(group, "False", reason, &message);
    }

    /// Reports why a pod waits, unless it was said before.
    fn tell_pod(&mut self, key: ObjectKey, pod: Arc<Pod>, message: String, nominated: NominationChange) {
        metrics::attempt("unschedulable", self.queue.begun(&key));
        if nominated == NominationChange::Unchanged && self.said.get(&key) == Some(&message) {
            return;
        }
        let write = self.write_condition(key, pod, "Unschedulable", message, nominated);
        self.shutdown.spawn(write);
    }

    /// Reports the state of a group, unless it was scheduled before.
    fn tell_group(&mut self, group: &Arc<PodGroup>, status: &'static str, reason: &'static str, message: &str) {
        if group.was_scheduled() || group.says(status, message) {
            return;
        }
        let writer = self.writer.clone();
        let group = group.clone();
        let message = message.to_owned();
        let key = ObjectKey::of(&*group);
        let write = async move { writer.group_scheduled(&group, status, reason, &message).await };
        self.shutdown.spawn(self.group_writes.queue(key, write));
    }
}
