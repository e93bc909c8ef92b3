//! Delays the replacement of pods that keep failing, longer after each attempt. The failed pod keeps its place until its
//! workload deletes it. So it shows the reason, a person can end the delay by deleting it, and failed pods do not pile up.
//!
//! Kubernetes does this only for DaemonSets. Here it also holds for the pods of other workloads that a node has refused.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use client::{EventType, ObjectReference, Recorder};
use compact_str::CompactString;
use component_base::backoff::exponential_delay;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::pod::SlimPod;

const FIRST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(15 * 60);

/// The part of a workload that has one delay. Changing the workload resets the delay.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct PodPlace {
    uid: Option<String>,
    generation: Option<i64>,
    name: CompactString,
}

impl PodPlace {
    /// `name` is a DaemonSet's node or a StatefulSet's pod. The pods of a ReplicaSet are alike, and share one place.
    pub fn new(workload: &ObjectMeta, name: &str) -> Self {
        Self { uid: workload.uid.clone(), generation: workload.generation, name: name.into() }
    }
}

struct FailedPodDelay {
    since: Instant,
    length: Duration,
    /// The UIDs of the pods from before the delay. Their failures belong to the attempt that has begun it.
    earlier: HashSet<CompactString>,
}

/// Places with recent failures. Each is forgotten after long enough without a failure.
#[derive(Default)]
pub struct FailedPodBackoffs(Mutex<HashMap<PodPlace, FailedPodDelay>>);

impl FailedPodBackoffs {
    /// The remaining delay. When it is zero, the failed pod may be replaced, and its successor waits longer. `peers` are
    /// the pods that share the place, if there are several.
    pub fn left(&self, place: PodPlace, failed: &SlimPod, peers: &[Arc<SlimPod>], now: Instant) -> Duration {
        let mut waits = self.0.lock();
        let known = waits.get(&place).filter(|wait| now.duration_since(wait.since) < 2 * LONGEST);
        if known.is_some_and(|wait| wait.earlier.contains(&failed.uid)) {
            return Duration::ZERO;
        }

        let left = known.map_or(Duration::ZERO, |wait| wait.length.saturating_sub(now.duration_since(wait.since)));
        if left.is_zero() {
            let length = known.map_or(FIRST, |wait| exponential_delay(wait.length, LONGEST, 1));
            let earlier = peers.iter().filter(|pod| !has_started(pod)).map(|pod| pod.uid.clone()).collect();
            waits.retain(|_, wait| now.duration_since(wait.since) < 2 * LONGEST);
            waits.insert(place, FailedPodDelay { since: now, length, earlier });
        }
        left
    }

    /// Forgets the delays of a workload once nodes have started all the pods that it wants.
    pub fn forget_if_started(&self, workload: &ObjectMeta, wanted: i32, pods: &[Arc<SlimPod>]) {
        let started = pods.iter().filter(|pod| pod.is_active() && has_started(pod)).count();
        if crate::status::count(started) >= wanted {
            self.0.lock().retain(|place, _| place.uid != workload.uid);
        }
    }
}

fn has_started(pod: &SlimPod) -> bool {
    pod.phase == "Running"
}

/// Tells a workload why it waits.
pub fn report_refusal(recorder: &Recorder, workload: &ObjectReference, pod: &SlimPod) {
    let text = format!(
        "Back-off replacing pod {}, which node {} has refused. Delete the pod to try again now",
        pod.name, pod.node_name
    );
    recorder.event(workload, EventType::Warning, "BackOff", &text);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(generation: i64, name: &str) -> PodPlace {
        PodPlace::new(&ObjectMeta { generation: Some(generation), ..ObjectMeta::default() }, name)
    }

    fn pod(uid: &str, phase: &str) -> Arc<SlimPod> {
        Arc::new(SlimPod { uid: uid.into(), phase: phase.into(), ..SlimPod::default() })
    }

    #[test]
    fn each_failure_waits_twice_as_long() {
        let backoffs = FailedPodBackoffs::default();
        let start = Instant::now();
        let left = |node: &str, seconds: u64| {
            backoffs.left(place(1, node), &pod("p", "Failed"), &[], start + Duration::from_secs(seconds)).as_secs()
        };
        // Deleted at once, after one second, after two more, after four more.
        assert_eq!([left("a", 0), left("a", 1), left("a", 2), left("a", 3), left("a", 3)], [0, 0, 1, 0, 4]);
        assert_eq!(left("b", 3), 0, "another node");
        let mut at = 7;
        for _ in 0..16 {
            at += left("a", at);
        }
        assert_eq!(left("a", at), 0);
        assert_eq!(left("a", at), 900, "no longer than this");
        assert_eq!(left("a", at + 1800), 0);
        assert_eq!(left("a", at + 1800), 1, "forgotten by now");
    }

    #[test]
    fn only_the_successors_of_refused_pods_wait() {
        let backoffs = FailedPodBackoffs::default();
        let now = Instant::now();
        let peers = [pod("a", "Failed"), pod("b", "Pending")];
        let left = |generation, uid| backoffs.left(place(generation, ""), &pod(uid, "Failed"), &peers, now).as_secs();
        assert_eq!([left(1, "a"), left(1, "successor"), left(1, "b")], [0, 1, 0]);
        assert_eq!(left(2, "successor"), 0, "the workload has changed");

        backoffs.forget_if_started(&ObjectMeta::default(), 2, &[pod("c", "Running"), pod("d", "Pending")]);
        assert_eq!(left(2, "next"), 1);
        backoffs.forget_if_started(&ObjectMeta::default(), 2, &[pod("c", "Running"), pod("d", "Running")]);
        assert_eq!(left(2, "next"), 0);
    }
}
