//! Decides whether a node is suspected, without I/O.

use std::time::Duration;

use failover::node_faults::{self, POD_NETWORK_UNREACHABLE};
use failover::suspicion::{
    CUT_OFF, NODE_GRACE_MIN, NodeVerdict, PLANNED, RETURNED, TAINT, is_shutting_down, is_silent, taint_value,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use tokio::time::Instant;

use super::pod_network::PodNetworkVerdict;
use crate::node::plan::ready;

/// How long new pods avoid a node after its return: the first time, and at most if it keeps failing.
const HOLD_MIN: Duration = Duration::from_secs(30);
const HOLD_MAX: Duration = Duration::from_mins(10);
/// After a boot or a repair, the first heartbeat may come this much earlier than the first answer to a ping.
const SETTLE: Duration = Duration::from_secs(10);

/// What the taint says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SuspicionTaint {
    Clear,
    Suspected,
    /// The node went silent after a cordon or a shutdown. Pods that are still there move as from a suspected one.
    Away,
    /// The node sends heartbeats, but its pods are out of reach.
    CutOff,
    /// The node only repels pods that fit elsewhere, so those that need it do not wait.
    Returned,
}

fn taints_of(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}

impl SuspicionTaint {
    pub fn of(node: &Node) -> Self {
        if is_silent(node) {
            match taint_value(node) {
                Some(PLANNED) => Self::Away,
                Some(CUT_OFF) => Self::CutOff,
                _ => Self::Suspected,
            }
        } else if taints_of(node).any(|taint| taint.key == TAINT) {
            Self::Returned
        } else {
            Self::Clear
        }
    }

    /// All taints of the node with this standing.
    pub fn taints(self, node: &Node, now: Timestamp) -> Vec<Taint> {
        let taint = |effect: &str, value: Option<&str>| Taint {
            key: TAINT.into(),
            effect: effect.into(),
            value: value.map(Into::into),
            time_added: Some(Time(now)),
        };
        let own = match self {
            Self::Clear => None,
            Self::Suspected => Some(taint("NoSchedule", None)),
            Self::Away => Some(taint("NoSchedule", Some(PLANNED))),
            Self::CutOff => Some(taint("NoSchedule", Some(CUT_OFF))),
            Self::Returned => Some(taint("PreferNoSchedule", Some(RETURNED))),
        };
        taints_of(node).filter(|taint| taint.key != TAINT).cloned().chain(own).collect()
    }
}

#[derive(Clone, Copy)]
struct SuspicionHold {
    until: Instant,
    length: Duration,
}

/// What this process has seen of one node. Another process starts with the taint alone.
#[derive(Default)]
pub(super) struct SuspicionHistory {
    is_doubted: bool,
    /// The last heartbeat since the doubt began.
    heard: Option<Instant>,
    /// The hold after the latest return.
    hold: Option<SuspicionHold>,
    is_held: bool,
    /// The present absence was planned, so no hold follows it.
    is_planned: bool,
    /// The verdict on the pod network while heartbeats arrive, and since when it stands.
    pod_network: Option<(PodNetworkVerdict, Instant)>,
}

pub(super) struct SuspicionPlan {
    pub taint: SuspicionTaint,
    /// Whether the node has the condition `PodNetworkUnreachable`.
    pub has_condition: bool,
    /// When the plan changes by itself.
    pub again: Option<Duration>,
}

impl SuspicionPlan {
    /// Asks for another plan at `time`. Returns false if that has passed.
    fn wake_at(&mut self, time: Instant, now: Instant) -> bool {
        if time > now {
            self.again = Some(self.again.unwrap_or(Duration::MAX).min(time - now));
        }
        time > now
    }
}

fn is_leaving(node: &Node) -> bool {
    is_shutting_down(node) || node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true))
}

impl SuspicionHistory {
    /// An earlier process may have heard the node a moment ago, so its next heartbeat gets the usual time.
    pub fn resume(node: &Node, now: Instant) -> Self {
        let was_heard =
            SuspicionTaint::of(node) == SuspicionTaint::CutOff || node_faults::has(node, POD_NETWORK_UNREACHABLE);
        Self { heard: was_heard.then_some(now), ..Self::default() }
    }

    /// Notes a heartbeat. Returns whether it matters.
    pub fn heartbeat(&mut self, now: Instant) -> bool {
        self.heard = self.is_doubted.then_some(now);
        self.is_doubted
    }

    /// `judge_pod_network` is called for a silent node that sends heartbeats.
    pub fn next(
        &mut self,
        node: &Node,
        verdict: NodeVerdict,
        judge_pod_network: impl FnOnce() -> Option<PodNetworkVerdict>,
        now: Instant,
    ) -> SuspicionPlan {
        let current = SuspicionTaint::of(node);
        self.is_planned = match current {
            SuspicionTaint::Clear | SuspicionTaint::Returned => is_leaving(node),
            SuspicionTaint::Suspected => false,
            SuspicionTaint::Away => true,
            SuspicionTaint::CutOff => self.is_planned,
        };
        self.is_doubted = match verdict {
            NodeVerdict::Silent => true,
            // Reports also go when servers are replaced. A node that is NotReady by now must speak for itself.
            NodeVerdict::NotSilent => is_silent(node) && ready(node) == Some("Unknown"),
            NodeVerdict::Unchecked => is_silent(node),
        };
        self.heard = self.heard.filter(|heard| self.is_doubted && now < *heard + NODE_GRACE_MIN);
        let earlier = self.pod_network.take();
        if self.is_doubted && self.heard.is_none() {
            self.is_held = false;
            let taint = if self.is_planned { SuspicionTaint::Away } else { SuspicionTaint::Suspected };
            return SuspicionPlan { taint, has_condition: false, again: None };
        }

        let heartbeat_due = self.heard.map(|heard| heard + NODE_GRACE_MIN - now);
        let mut plan = SuspicionPlan { taint: SuspicionTaint::Clear, has_condition: false, again: heartbeat_due };
        if verdict == NodeVerdict::Silent
            && let Some(fault) = judge_pod_network()
        {
            let (_, since) =
                *self.pod_network.insert(earlier.filter(|(known, _)| *known == fault).unwrap_or((fault, now)));
            let is_settled = !plan.wake_at(since + SETTLE, now);
            plan.has_condition = is_settled || node_faults::has(node, POD_NETWORK_UNREACHABLE);
            if fault == PodNetworkVerdict::NodeFails && (is_settled || is_silent(node)) {
                self.is_held = false;
                plan.taint = SuspicionTaint::CutOff;
            }
            return plan;
        }

        let has_failed = current == SuspicionTaint::Returned || is_silent(node) && !self.is_planned;
        if has_failed && plan.wake_at(self.hold(now).until, now) {
            plan.taint = SuspicionTaint::Returned;
        }
        plan
    }

    /// The hold since the latest suspicion. It is twice as long as a recent one.
    fn hold(&mut self, now: Instant) -> SuspicionHold {
        if let Some(running) = self.hold.filter(|_| self.is_held) {
            return running;
        }
        let recent = self.hold.filter(|last| now < last.until + HOLD_MAX);
        let length = recent.map_or(HOLD_MIN, |last| HOLD_MAX.min(last.length * 2));
        self.is_held = true;
        *self.hold.insert(SuspicionHold { until: now + length, length })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::SuspicionTaint::{Away, Clear, CutOff, Returned, Suspected};
    use super::*;

    /// A node whose taints follow the plan.
    struct Observed {
        node: Node,
        history: SuspicionHistory,
        start: Instant,
        pod_network: Option<PodNetworkVerdict>,
        has_condition: bool,
    }

    impl Observed {
        fn new(ready: &str) -> Self {
            let node = json!({
                "spec": { "taints": [{ "key": "other", "effect": "NoSchedule" }] },
                "status": { "conditions": [{ "type": "Ready", "status": ready }] },
            });
            Self {
                node: from_value(node).unwrap(),
                history: SuspicionHistory::default(),
                start: Instant::now(),
                pod_network: None,
                has_condition: false,
            }
        }

        fn heartbeat(&mut self, second: u64) -> bool {
            self.history.heartbeat(self.start + Duration::from_secs(second))
        }

        fn at(&mut self, second: u64, verdict: NodeVerdict) -> (SuspicionTaint, Option<u64>) {
            let SuspicionPlan { taint: standing, has_condition, again } =
                self.history.next(&self.node, verdict, || self.pod_network, self.start + Duration::from_secs(second));
            self.has_condition = has_condition;
            let taints = standing.taints(&self.node, Timestamp::UNIX_EPOCH);
            assert_eq!(taints[0].key, "other");
            self.node.spec.as_mut().unwrap().taints = Some(taints);
            assert_eq!(SuspicionTaint::of(&self.node), standing);
            (standing, again.map(|wait| wait.as_secs()))
        }
    }

    #[test]
    fn each_return_doubles_the_hold_until_the_node_stays() {
        let mut node = Observed::new("True");
        assert_eq!(node.at(0, NodeVerdict::NotSilent), (Clear, None));
        for (second, hold) in [(10, 30), (20, 60), (100, 120), (200, 240), (300, 480), (400, 600), (500, 600)] {
            assert_eq!(node.at(second, NodeVerdict::Silent), (Suspected, None));
            assert_eq!(node.at(second + 1, NodeVerdict::NotSilent), (Returned, Some(hold)));
            assert_eq!(node.at(second + 2, NodeVerdict::NotSilent), (Returned, Some(hold - 1)));
        }
        assert_eq!(node.at(1101, NodeVerdict::NotSilent), (Clear, None));
        assert_eq!(node.at(1800, NodeVerdict::Silent), (Suspected, None));
        assert_eq!(node.at(1801, NodeVerdict::NotSilent), (Returned, Some(30)));
    }

    #[test]
    fn heartbeats_outweigh_pings_that_bypass_the_pod_network() {
        let mut node = Observed::new("True");
        assert!(!node.heartbeat(0), "a heartbeat from before the reports says nothing");
        assert_eq!(node.at(1, NodeVerdict::Silent), (Suspected, None));
        for (second, standing) in [(2, Returned), (12, Returned), (32, Clear)] {
            assert!(node.heartbeat(second));
            assert_eq!(node.at(second, NodeVerdict::Silent), (standing, Some(15)));
        }
        assert_eq!(node.at(47, NodeVerdict::Silent), (Suspected, None));
    }

    #[test]
    fn missing_reports_do_not_clear_a_node_without_a_sign_of_life() {
        for (ready, verdict) in [("Unknown", NodeVerdict::NotSilent), ("True", NodeVerdict::Unchecked)] {
            let mut node = Observed::new(ready);
            assert_eq!(node.at(0, verdict), (Clear, None));
            assert_eq!(node.at(1, NodeVerdict::Silent), (Suspected, None));
            assert_eq!(node.at(2, verdict), (Suspected, None));
            assert!(node.heartbeat(3));
            assert_eq!(node.at(3, verdict).0, Returned);
        }
    }

    #[test]
    fn another_process_ends_a_hold() {
        let mut node = Observed::new("True");
        node.at(0, NodeVerdict::Silent);
        node.at(1, NodeVerdict::NotSilent);
        node.history = SuspicionHistory::default();
        assert_eq!(node.at(5, NodeVerdict::NotSilent), (Returned, Some(30)));
        assert_eq!(node.at(35, NodeVerdict::NotSilent), (Clear, None));
    }

    #[test]
    fn heartbeats_do_not_clear_a_broken_pod_network() {
        let mut node = Observed { pod_network: Some(PodNetworkVerdict::NodeFails), ..Observed::new("True") };
        node.at(0, NodeVerdict::Silent);
        for (second, again, has_condition) in [(1, 10, false), (11, 15, true)] {
            node.heartbeat(second);
            assert_eq!(
                (node.at(second, NodeVerdict::Silent), node.has_condition),
                ((CutOff, Some(again)), has_condition)
            );
        }

        node.history = SuspicionHistory::resume(&node.node, node.start + Duration::from_secs(12));
        assert_eq!(node.at(12, NodeVerdict::Silent).0, CutOff, "a new leader revokes no permit");
        assert_eq!((node.at(27, NodeVerdict::Silent).0, node.has_condition), (Suspected, false));
    }

    #[test]
    fn neither_a_mass_failure_nor_its_repair_moves_pods() {
        let mut node = Observed { pod_network: Some(PodNetworkVerdict::MostNodesFail), ..Observed::new("True") };
        node.at(0, NodeVerdict::Silent);
        for second in [1, 11] {
            node.heartbeat(second);
            assert_eq!(node.at(second, NodeVerdict::Silent).0, Clear);
        }
        assert!(node.has_condition);

        node.pod_network = Some(PodNetworkVerdict::NodeFails);
        assert_eq!(node.at(12, NodeVerdict::Silent), (Clear, Some(10)), "the others answer a moment earlier");
        assert_eq!(node.at(22, NodeVerdict::Silent).0, CutOff);
    }

    #[test]
    fn a_planned_absence_leaves_no_taint() {
        let shut_down =
            json!({ "conditions": [{ "type": "Ready", "status": "False", "message": "node is shutting down" }] });
        for (is_cordoned, status) in [(true, json!({})), (false, shut_down)] {
            let mut node = Observed { pod_network: Some(PodNetworkVerdict::NodeFails), ..Observed::new("True") };
            node.node.spec.as_mut().unwrap().unschedulable = Some(is_cordoned);
            node.node.status = from_value(status).unwrap();
            assert_eq!(node.at(0, NodeVerdict::Silent), (Away, None));

            node.node.status = Observed::new("Unknown").node.status;
            node.history = SuspicionHistory::default();
            assert_eq!(node.at(60, NodeVerdict::Silent), (Away, None));
            node.heartbeat(61);
            assert_eq!(node.at(61, NodeVerdict::Silent).0, CutOff);
            assert_eq!(node.at(62, NodeVerdict::NotSilent).0, Clear);
        }
    }
}
