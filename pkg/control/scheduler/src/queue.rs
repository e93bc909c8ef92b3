//! The queue of pods without a node: ready ones ordered by priority; failed ones wait for an event that may help, and
//! then for their backoff.
//!
//! A pure state machine: the time is a parameter, and [`SchedulingQueue::next_deadline`] returns when to call again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use client::ObjectKey;
use component_base::backoff::exponential_delay;
use tokio::time::Instant;

use crate::configuration::PodBackoff;
use crate::events::{ClusterEventKinds, RequeueTriggers};
use crate::metrics::AttemptTimestamps;
use crate::types::Pod;

/// A pod is retried after this time even without an event, in case one was misjudged.
const UNSCHEDULABLE_MAX: Duration = Duration::from_secs(5 * 60);

/// Ready pods are taken by priority, then by arrival.
type ReadyKey = (Reverse<i32>, u64);

#[derive(Debug)]
struct QueuedPod {
    pod: Arc<Pod>,
    attempts: u32,
    begun: Option<AttemptTimestamps>,
    /// The position among pods of equal priority: assigned on arrival and kept across attempts.
    order: u64,
    state: QueuedPodState,
}

#[derive(Debug)]
enum QueuedPodState {
    Ready,
    /// Taken by [`SchedulingQueue::pop`]; collects the events that happen meanwhile.
    InFlight(ClusterEventKinds),
    Backoff(Instant),
    Unschedulable {
        requeue_triggers: RequeueTriggers,
        /// The time of the retry, even if nothing happens.
        until: Instant,
    },
    /// Blocked by `spec.schedulingGates`, or until the pod's group is opened.
    Gated,
}

#[derive(Debug, Default)]
pub struct SchedulingQueue {
    pods: HashMap<ObjectKey, QueuedPod>,
    ready: BTreeMap<ReadyKey, ObjectKey>,
    backoff: BTreeMap<(Instant, u64), ObjectKey>,
    unschedulable: BTreeMap<(Instant, u64), ObjectKey>,
    in_flight: HashSet<ObjectKey>,
    /// The pods that use each claim.
    users: HashMap<ObjectKey, Vec<ObjectKey>>,
    /// The pods of each PodGroup, in the order of their arrival.
    groups: HashMap<ObjectKey, BTreeMap<u64, ObjectKey>>,
    arrivals: u64,
    backoff_times: PodBackoff,
}

impl SchedulingQueue {
    pub fn new(backoff_times: PodBackoff) -> Self {
        Self { backoff_times, ..Self::default() }
    }

    /// Adds or updates a pod without a node. Pods of a group wait until it is opened.
    pub fn set(&mut self, key: ObjectKey, pod: Arc<Pod>) {
        let group = pod.group();
        let gated = !pod.spec.scheduling_gates.is_empty() || group.is_some();
        match self.pods.get_mut(&key) {
            Some(waiting) if waiting.pod.metadata.uid == pod.metadata.uid => {
                let changed = may_matter(&waiting.pod, &pod);
                leave(&mut self.users, &key, &waiting.pod);
                join(&mut self.users, &key, &pod);
                waiting.pod = pod;
                match &mut waiting.state {
                    QueuedPodState::InFlight(events) if changed => *events = events.and(ClusterEventKinds::POD_CHANGED),
                    QueuedPodState::Gated if !gated => self.make_ready(&key),
                    QueuedPodState::Unschedulable { requeue_triggers, .. }
                        if changed && requeue_triggers.on.intersects(ClusterEventKinds::POD_CHANGED) =>
                    {
                        self.make_ready(&key);
                    }
                    _ => {}
                }
            }
            _ => {
                self.remove(&key);
                join(&mut self.users, &key, &pod);
                self.arrivals += 1;
                if let Some(group) = group {
                    self.groups.entry(group).or_default().insert(self.arrivals, key.clone());
                }
                let waiting =
                    QueuedPod { pod, attempts: 0, begun: None, order: self.arrivals, state: QueuedPodState::Gated };
                self.pods.insert(key.clone(), waiting);
                if !gated {
                    self.make_ready(&key);
                }
            }
        }
    }

    pub fn remove(&mut self, key: &ObjectKey) {
        self.leave_state(key);
        let Some(waiting) = self.pods.remove(key) else { return };
        leave(&mut self.users, key, &waiting.pod);
        if let Some(group) = waiting.pod.group()
            && let Some(members) = self.groups.get_mut(&group)
        {
            members.remove(&waiting.order);
            if members.is_empty() {
                self.groups.remove(&group);
            }
        }
    }

    /// The pods of a group that wait for nothing else, in the order of their arrival.
    fn members(&self, group: &ObjectKey) -> impl Iterator<Item = &ObjectKey> {
        let is_free =
            |key: &&ObjectKey| self.pods.get(*key).is_some_and(|one| one.pod.spec.scheduling_gates.is_empty());
        self.groups.get(group).into_iter().flat_map(BTreeMap::values).filter(is_free)
    }

    pub fn count(&self, group: &ObjectKey) -> usize {
        self.members(group).count()
    }

    /// Lets the pods of a group be scheduled.
    pub fn open(&mut self, group: &ObjectKey) {
        let waits =
            |key: &&ObjectKey| self.pods.get(*key).is_some_and(|one| matches!(one.state, QueuedPodState::Gated));
        for key in self.members(group).filter(waits).cloned().collect::<Vec<_>>() {
            self.make_ready(&key);
        }
    }

    /// Takes all pods of a group, like [`Self::pop`], including those that were taken before.
    pub fn take(&mut self, group: &ObjectKey) -> Vec<(ObjectKey, Arc<Pod>)> {
        let keys: Vec<ObjectKey> = self.members(group).cloned().collect();
        for key in &keys {
            if !self.in_flight.contains(key) {
                self.leave_state(key);
                self.start(key);
            }
        }
        keys.into_iter().filter_map(|key| Some((key.clone(), self.pods.get(&key)?.pod.clone()))).collect()
    }

    /// An attempt to schedule the pod starts.
    fn start(&mut self, key: &ObjectKey) -> Option<Arc<Pod>> {
        let waiting = self.pods.get_mut(key)?;
        waiting.state = QueuedPodState::InFlight(ClusterEventKinds::NONE);
        waiting.attempts += 1;
        self.in_flight.insert(key.clone());
        Some(waiting.pod.clone())
    }

    /// Notes the time of an attempt, for the metrics.
    pub fn begin(&mut self, key: &ObjectKey, now: Instant) {
        if let Some(waiting) = self.pods.get_mut(key) {
            waiting.begun =
                Some(AttemptTimestamps { first: waiting.begun.map_or(now, |begun| begun.first), latest: now });
        }
    }

    pub fn begun(&self, key: &ObjectKey) -> Option<AttemptTimestamps> {
        self.pods.get(key)?.begun
    }

    /// Takes the next pod to schedule. It stays known until it is removed or [`Self::failed`].
    pub fn pop(&mut self) -> Option<(ObjectKey, Arc<Pod>)> {
        let (_, key) = self.ready.pop_first()?;
        let pod = self.start(&key)?;
        Some((key, pod))
    }

    /// Scheduling failed: either no node fits (`requeue_triggers` has what may change that), or there was another error (it is
    /// empty, and the pod is retried after its backoff).
    pub fn failed(&mut self, key: &ObjectKey, requeue_triggers: RequeueTriggers, now: Instant) {
        let Some(waiting) = self.pods.get_mut(key) else { return };
        let QueuedPodState::InFlight(missed) = waiting.state else { return };
        if requeue_triggers.on.is_empty() || missed.intersects(requeue_triggers.on) {
            self.start_backoff(key, now);
        } else {
            let until = now + UNSCHEDULABLE_MAX;
            waiting.state = QueuedPodState::Unschedulable { requeue_triggers, until };
            self.unschedulable.insert((until, waiting.order), key.clone());
            self.in_flight.remove(key);
        }
    }

    /// Tries an unschedulable pod again after its backoff; false if it is gone or not waiting.
    pub fn retry(&mut self, key: &ObjectKey, uid: &str, now: Instant) -> bool {
        let waits = self.pods.get(key).is_some_and(|waiting| {
            waiting.pod.metadata.uid == uid && matches!(waiting.state, QueuedPodState::Unschedulable { .. })
        });
        if waits {
            self.start_backoff(key, now);
        }
        waits
    }

    /// Events happened: pods that they may help now wait only for their backoff. `may_help` has the final say about a
    /// pod that waits for events of these kinds.
    pub fn happened(
        &mut self,
        events: ClusterEventKinds,
        now: Instant,
        may_help: impl Fn(&Pod, RequeueTriggers) -> bool,
    ) {
        for key in &self.in_flight {
            if let Some(QueuedPodState::InFlight(missed)) = self.pods.get_mut(key).map(|waiting| &mut waiting.state) {
                *missed = missed.and(events);
            }
        }
        let helps = |key: &&ObjectKey| match self.pods.get(*key) {
            Some(QueuedPod { pod, state: QueuedPodState::Unschedulable { requeue_triggers, .. }, .. }) => {
                requeue_triggers.on.intersects(events)
                    && (requeue_triggers.plugins == 0 || may_help(pod, *requeue_triggers))
            }
            _ => false,
        };
        let woken: Vec<ObjectKey> = self.unschedulable.values().filter(helps).cloned().collect();
        for key in woken {
            self.start_backoff(&key, now);
        }
    }

    /// Like [`Self::happened`], for a change of a claim, which affects only the pods that use it.
    pub fn claim_changed(&mut self, claim: &ObjectKey, now: Instant) {
        for key in self.users.get(claim).cloned().unwrap_or_default() {
            let Some(waiting) = self.pods.get_mut(&key) else { continue };
            if let QueuedPodState::InFlight(missed) = &mut waiting.state {
                *missed = missed.and(ClusterEventKinds::CLAIM);
            } else if matches!(waiting.state, QueuedPodState::Unschedulable { requeue_triggers, .. } if requeue_triggers.on.intersects(ClusterEventKinds::CLAIM))
            {
                self.start_backoff(&key, now);
            }
        }
    }

    /// Moves pods whose time has come to the ready ones.
    pub fn advance(&mut self, now: Instant) {
        while let Some((&(until, _), _)) = self.backoff.first_key_value()
            && until <= now
            && let Some((_, key)) = self.backoff.pop_first()
        {
            self.make_ready(&key);
        }
        while let Some((&(until, _), key)) = self.unschedulable.first_key_value()
            && until <= now
        {
            self.make_ready(&key.clone());
        }
    }

    /// The next time to call [`Self::advance`], unless an event comes first.
    pub fn next_deadline(&self) -> Option<Instant> {
        let first =
            |waiting: &BTreeMap<(Instant, u64), ObjectKey>| waiting.first_key_value().map(|((until, _), _)| *until);
        first(&self.backoff).into_iter().chain(first(&self.unschedulable)).min()
    }

    /// The numbers of ready pods, of those in backoff, and of unschedulable and gated ones.
    pub fn lengths(&self) -> [usize; 4] {
        let [ready, backoff, unschedulable] = [self.ready.len(), self.backoff.len(), self.unschedulable.len()];
        let gated = self.pods.len().saturating_sub(ready + backoff + unschedulable + self.in_flight.len());
        [ready, backoff, unschedulable, gated]
    }

    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    fn make_ready(&mut self, key: &ObjectKey) {
        self.leave_state(key);
        let Some(waiting) = self.pods.get_mut(key) else { return };
        waiting.state = QueuedPodState::Ready;
        self.ready.insert((Reverse(waiting.pod.spec.priority), waiting.order), key.clone());
    }

    fn start_backoff(&mut self, key: &ObjectKey, now: Instant) {
        self.leave_state(key);
        let Some(waiting) = self.pods.get_mut(key) else { return };
        let until = now + backoff(self.backoff_times, waiting.attempts);
        waiting.state = QueuedPodState::Backoff(until);
        self.backoff.insert((until, waiting.order), key.clone());
    }

    /// Removes a pod from the ordering of its current state.
    fn leave_state(&mut self, key: &ObjectKey) {
        let Some(waiting) = self.pods.get(key) else { return };
        match waiting.state {
            QueuedPodState::Ready => drop(self.ready.remove(&(Reverse(waiting.pod.spec.priority), waiting.order))),
            QueuedPodState::InFlight(_) => drop(self.in_flight.remove(key)),
            QueuedPodState::Backoff(until) => drop(self.backoff.remove(&(until, waiting.order))),
            QueuedPodState::Unschedulable { until, .. } => drop(self.unschedulable.remove(&(until, waiting.order))),
            QueuedPodState::Gated => {}
        }
    }
}

/// The first failure waits for the initial time; each further one doubles it, up to the maximum.
fn backoff(times: PodBackoff, attempts: u32) -> Duration {
    exponential_delay(times.initial, times.max, attempts.saturating_sub(1))
}

/// The names of the pod's claims of both kinds. Equal names only cause an attempt too many.
fn claims(pod: &Pod) -> impl Iterator<Item = ObjectKey> {
    pod.claims().map(|(claim, _)| claim).chain(pod.resource_claims().flatten().map(|(claim, _)| claim))
}

fn join(users: &mut HashMap<ObjectKey, Vec<ObjectKey>>, key: &ObjectKey, pod: &Pod) {
    claims(pod).for_each(|claim| users.entry(claim).or_default().push(key.clone()));
}

fn leave(all: &mut HashMap<ObjectKey, Vec<ObjectKey>>, key: &ObjectKey, pod: &Pod) {
    for claim in claims(pod) {
        let Some(users) = all.get_mut(&claim) else { continue };
        users.retain(|user| user != key);
        if users.is_empty() {
            all.remove(&claim);
        }
    }
}

/// Whether a change of a waiting pod may make it schedulable. Of its status, only the names of new
/// claims do.
fn may_matter(old: &Pod, new: &Pod) -> bool {
    old.metadata.labels != new.metadata.labels
        || old.spec.tolerations != new.spec.tolerations
        || old.spec.node_selector != new.spec.node_selector
        || old.spec.affinity != new.spec.affinity
        || old.spec.scheduling_gates.len() != new.spec.scheduling_gates.len()
        || old.requests() != new.requests()
        || old.status.resource_claim_statuses != new.status.resource_claim_statuses
}

#[cfg(test)]
#[path = "queue_tests.rs"]
mod tests;
