//! Conditions of this controller, beside those of others.

use component_helpers::meta::Condition;

use super::references::ConditionFault;

/// Types of conditions that the API gives to controllers. Others stay as they are.
const OWN: [&str; 7] = [
    "Accepted",
    "Programmed",
    "ResolvedRefs",
    "Conflicted",
    "PartiallyInvalid",
    "OverlappingTLSConfig",
    "SupportedVersion",
];

#[derive(Clone, Debug)]
pub struct DesiredCondition {
    pub kind: &'static str,
    pub is_true: bool,
    pub reason: &'static str,
    pub message: String,
}

impl DesiredCondition {
    pub fn is(kind: &'static str, reason: &'static str) -> Self {
        Self { kind, is_true: true, reason, message: String::new() }
    }

    pub fn is_not(kind: &'static str, fault: &ConditionFault) -> Self {
        Self { kind, is_true: false, reason: fault.reason, message: fault.message.clone() }
    }

    /// True with its own type as the reason, as most are, unless there is a fault.
    pub fn unless(kind: &'static str, fault: Option<&ConditionFault>) -> Self {
        fault.map_or_else(|| Self::is(kind, kind), |fault| Self::is_not(kind, fault))
    }

    fn status(&self) -> &'static str {
        if self.is_true { "True" } else { "False" }
    }

    fn update(&self, old: Option<&Condition>, generation: i64, now: &str) -> Condition {
        let unchanged = old.filter(|old| old.status == self.status());
        Condition {
            kind: self.kind.to_owned(),
            status: self.status().to_owned(),
            observed_generation: Some(generation),
            last_transition_time: unchanged.map_or(now, |old| &old.last_transition_time).to_owned(),
            reason: self.reason.to_owned(),
            message: self.message.clone(),
        }
    }
}

/// Returns `old` with the own conditions as wanted. The time of a transition only changes with the status.
pub fn merge(old: &[Condition], wanted: &[DesiredCondition], generation: i64, now: &str) -> Vec<Condition> {
    let find = |kind: &str| wanted.iter().find(|wanted| wanted.kind == kind);
    let kept = old.iter().filter_map(|condition| match find(&condition.kind) {
        Some(wanted) => Some(wanted.update(Some(condition), generation, now)),
        None => Some(condition.clone()).filter(|condition| !OWN.contains(&condition.kind.as_str())),
    });
    let is_new = |wanted: &&DesiredCondition| !old.iter().any(|condition| condition.kind == wanted.kind);
    kept.chain(wanted.iter().filter(is_new).map(|wanted| wanted.update(None, generation, now))).collect()
}
