//! Limits on how fast and how often the number of replicas changes.

use std::time::{Duration, Instant};

use k8s_openapi::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscalerBehavior};

/// How long the highest recommendation counts before the number falls.
const DOWN_WINDOW: Duration = Duration::from_secs(300);
/// Without rules, the number doubles at most, but to four in any case.
const UP_FACTOR: i32 = 2;
const UP_LEAST: i32 = 4;
/// Recommendations and changes that are kept for each autoscaler. Windows are at most an hour long.
const KEPT_MAX: usize = 300;

/// What an autoscaler did recently.
#[derive(Debug, Default)]
pub struct ScalingHistory {
    recommendations: Vec<(Instant, i32)>,
    /// Positive when the number grew.
    changes: Vec<(Instant, i32)>,
}

/// Reason and message of a condition.
pub type Why = (&'static str, &'static str);

/// A permitted number of replicas.
#[derive(Debug, PartialEq)]
pub struct NormalizedReplicas {
    pub replicas: i32,
    /// For the condition `AbleToScale`.
    pub stabilized: Why,
    /// For the condition `ScalingLimited`, and whether it is true.
    pub limited: (bool, Why),
}

/// The range of an autoscaler.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaRange {
    pub min: i32,
    pub max: i32,
}

const UP_STABILIZED: Why = (
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
);
const DOWN_STABILIZED: Why = (
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent recommendation",
);
const READY: Why = ("ReadyForNewScale", "recommended size matches current size");
const WITHIN: Why = ("DesiredWithinRange", "the desired count is within the acceptable range");
const TOO_MANY: Why = ("TooManyReplicas", "the desired replica count is more than the maximum replica count");
const TOO_FEW: Why = ("TooFewReplicas", "the desired replica count is less than the minimum replica count");
const UP_LIMIT: Why = ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate");
const DOWN_LIMIT: Why =
    ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate");

impl ScalingHistory {
    /// Begins with the present number, so that a restart of the controller does not shrink anything at once.
    pub fn begin(current: i32, now: Instant) -> Self {
        Self { recommendations: vec![(now, current)], changes: Vec::new() }
    }

    pub fn changed(&mut self, from: i32, to: i32, now: Instant) {
        keep(&mut self.changes, (now, to - from));
    }

    /// Applies the rules to a recommended number.
    pub fn settle(
        &mut self,
        behavior: Option<&HorizontalPodAutoscalerBehavior>,
        current: i32,
        desired: i32,
        range: ReplicaRange,
        now: Instant,
    ) -> NormalizedReplicas {
        let up = behavior.and_then(|behavior| behavior.scale_up.as_ref());
        let down = behavior.and_then(|behavior| behavior.scale_down.as_ref());
        let stable = self.stabilize(up, down, current, desired, now);
        let stabilized = match () {
            () if stable == desired => READY,
            () if desired >= current => UP_STABILIZED,
            () => DOWN_STABILIZED,
        };
        let most = match up {
            Some(rules) => self.most(rules, current, now).max(current),
            None => current.saturating_mul(UP_FACTOR).max(UP_LEAST),
        };
        let least = down.map_or(0, |rules| self.least(rules, current, now).min(current));
        let (most, above) = if range.max > most { (most, UP_LIMIT) } else { (range.max, TOO_MANY) };
        let (least, below) = if range.min < least { (least, DOWN_LIMIT) } else { (range.min, TOO_FEW) };
        let (replicas, limited) = match () {
            () if stable < least => (least, (true, below)),
            () if stable > most => (most, (true, above)),
            () => (stable, (false, WITHIN)),
        };
        NormalizedReplicas { replicas, stabilized, limited }
    }

    /// Returns the most careful recommendation of the recent past, and remembers this one.
    fn stabilize(
        &mut self,
        up: Option<&HPAScalingRules>,
        down: Option<&HPAScalingRules>,
        current: i32,
        desired: i32,
        now: Instant,
    ) -> i32 {
        let seconds = |rules: Option<&HPAScalingRules>| {
            let seconds = rules?.stabilization_window_seconds?;
            Some(Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
        };
        let grows = desired >= current;
        let window = if grows { seconds(up).unwrap_or(Duration::ZERO) } else { seconds(down).unwrap_or(DOWN_WINDOW) };
        let recent = self.recommendations.iter().filter(|(at, _)| now.duration_since(*at) < window).map(|(_, n)| *n);
        // The past only slows a change down, and never reverses it.
        let stable = if grows {
            recent.min().map_or(desired, |n| n.min(desired)).max(current)
        } else {
            recent.max().map_or(desired, |n| n.max(desired)).min(current)
        };
        keep(&mut self.recommendations, (now, desired));
        stable
    }

    /// The net change within a period.
    fn change_within(&self, seconds: i32, now: Instant) -> i32 {
        let period = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        self.changes.iter().filter(|(at, _)| now.duration_since(*at) < period).map(|(_, change)| change).sum()
    }

    /// The largest number that the rules allow now.
    fn most(&self, rules: &HPAScalingRules, current: i32, now: Instant) -> i32 {
        let limits = rules.policies.iter().flatten().map(|policy| {
            let before = current - self.change_within(policy.period_seconds, now);
            match policy.type_.as_str() {
                "Pods" => before.saturating_add(policy.value),
                _ => (f64::from(before) * (1.0 + f64::from(policy.value) / 100.0)).ceil() as i32,
            }
        });
        match rules.select_policy.as_deref() {
            Some("Disabled") => current,
            Some("Min") => limits.min().unwrap_or(i32::MAX),
            _ => limits.max().unwrap_or(i32::MAX),
        }
    }

    /// The smallest number that the rules allow now.
    fn least(&self, rules: &HPAScalingRules, current: i32, now: Instant) -> i32 {
        let limits = rules.policies.iter().flatten().map(|policy| {
            let before = current - self.change_within(policy.period_seconds, now);
            match policy.type_.as_str() {
                "Pods" => before - policy.value,
                _ => (f64::from(before) * (1.0 - f64::from(policy.value) / 100.0)) as i32,
            }
        });
        match rules.select_policy.as_deref() {
            Some("Disabled") => current,
            // The smallest change is the highest limit.
            Some("Min") => limits.max().unwrap_or(0),
            _ => limits.min().unwrap_or(0),
        }
    }
}

fn keep(list: &mut Vec<(Instant, i32)>, one: (Instant, i32)) {
    if list.len() >= KEPT_MAX {
        list.remove(0);
    }
    list.push(one);
}
