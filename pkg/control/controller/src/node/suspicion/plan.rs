//! Decides whether a node is suspected, without I/O.

use std::time::Duration;

use failover::suspicion::{NodeVerdict, TAINT, is_suspected};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use tokio::time::Instant;

use crate::node::plan::ready;
use crate::node::silence::NODE_GRACE_MIN;

/// How long new pods avoid a node after its return: the first time, and at most if it keeps failing.
const HOLD_MIN: Duration = Duration::from_secs(30);
const HOLD_MAX: Duration = Duration::from_mins(10);

/// What the taint says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SuspicionTaint {
    Clear,
    Suspected,
    /// The node only repels pods that fit elsewhere, so those that need it do not wait.
    Returned,
}

fn taints_of(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}

impl SuspicionTaint {
    pub fn of(node: &Node) -> Self {
        if is_suspected(node) {
            Self::Suspected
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
            Self::Returned => Some(taint("PreferNoSchedule", Some("returned"))),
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
}

impl SuspicionHistory {
    /// Notes a heartbeat. Returns whether it matters.
    pub fn heartbeat(&mut self, now: Instant) -> bool {
        self.heard = self.is_doubted.then_some(now);
        self.is_doubted
    }

    /// The standing that the node should have, and when that changes by itself.
    pub fn next(&mut self, node: &Node, verdict: NodeVerdict, now: Instant) -> (SuspicionTaint, Option<Duration>) {
        let current = SuspicionTaint::of(node);
        self.is_doubted = match verdict {
            NodeVerdict::Silent => true,
            // Reports also go when servers are replaced. A node that is NotReady by now must speak for itself.
            NodeVerdict::NotSilent => current == SuspicionTaint::Suspected && ready(node) == Some("Unknown"),
            NodeVerdict::Unchecked => current == SuspicionTaint::Suspected,
        };
        self.heard = self.heard.filter(|heard| self.is_doubted && now < *heard + NODE_GRACE_MIN);
        if self.is_doubted && self.heard.is_none() {
            self.is_held = false;
            return (SuspicionTaint::Suspected, None);
        }
        let heartbeat_due = self.heard.map(|heard| heard + NODE_GRACE_MIN - now);
        let held =
            (current != SuspicionTaint::Clear).then(|| self.hold(now).until - now).filter(|left| !left.is_zero());
        let standing = if held.is_some() { SuspicionTaint::Returned } else { SuspicionTaint::Clear };
        (standing, held.into_iter().chain(heartbeat_due).min())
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

    use super::SuspicionTaint::{Clear, Returned, Suspected};
    use super::*;

    /// A node whose taints follow the plan.
    struct Observed {
        node: Node,
        history: SuspicionHistory,
        start: Instant,
    }

    impl Observed {
        fn new(ready: &str) -> Self {
            let node = json!({
                "spec": { "taints": [{ "key": "other", "effect": "NoSchedule" }] },
                "status": { "conditions": [{ "type": "Ready", "status": ready }] },
            });
            Self { node: from_value(node).unwrap(), history: SuspicionHistory::default(), start: Instant::now() }
        }

        fn heartbeat(&mut self, second: u64) -> bool {
            self.history.heartbeat(self.start + Duration::from_secs(second))
        }

        fn at(&mut self, second: u64, verdict: NodeVerdict) -> (SuspicionTaint, Option<u64>) {
            let (standing, again) = self.history.next(&self.node, verdict, self.start + Duration::from_secs(second));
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
    fn heartbeats_outweigh_the_reports_while_they_go_on() {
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
}
