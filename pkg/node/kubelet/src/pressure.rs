//! Decides from measurements whether the node is under pressure, and whether a pod has to go. No I/O.

use std::collections::BTreeMap;
use std::time::Instant;

use kubelet_base::settings::EvictionSettings;
use kubelet_base::thresholds::{EvictionSignal, ResourceShortage, SignalObservation, shortages};

/// A shortage that costs a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvictionTrigger {
    pub shortage: ResourceShortage,
    pub is_soft: bool,
}

/// The result of one measurement.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PressureVerdict {
    /// The conditions of the node that are true.
    pub conditions: Vec<&'static str>,
    pub due: Option<EvictionTrigger>,
}

/// The history of the shortages.
#[derive(Default)]
pub struct PressureHistory {
    /// Since when a signal is below its threshold, by signal and whether that is the soft one.
    since: BTreeMap<(EvictionSignal, bool), Instant>,
    last_seen: BTreeMap<&'static str, Instant>,
}

impl PressureHistory {
    /// The conditions of the node that were true at the last measurement.
    pub fn conditions(&self) -> Vec<&'static str> {
        self.last_seen.keys().copied().collect()
    }

    pub fn judge(
        &mut self,
        policy: &EvictionSettings,
        now: Instant,
        observe: impl Fn(EvictionSignal) -> Option<SignalObservation>,
    ) -> PressureVerdict {
        let before = std::mem::take(&mut self.since);
        let mut due = Vec::new();
        for (thresholds, is_soft) in [(&policy.hard, false), (&policy.soft, true)] {
            let margin = |signal| {
                policy.minimum_reclaim.0.get(&signal).copied().filter(|_| before.contains_key(&(signal, is_soft)))
            };
            for shortage in shortages(thresholds, margin, &observe) {
                let key = (shortage.signal, is_soft);
                let since = before.get(&key).copied().unwrap_or(now);
                self.since.insert(key, since);
                self.last_seen.insert(shortage.signal.condition(), now);
                let grace = policy.soft_grace.0.get(&shortage.signal).filter(|_| is_soft);
                if grace.is_none_or(|grace| now.duration_since(since) >= *grace) {
                    due.push(EvictionTrigger { shortage, is_soft });
                }
            }
        }
        self.last_seen.retain(|_, seen| now.duration_since(*seen) <= policy.transition);
        let due = due.into_iter().min_by_key(|due| (due.shortage.signal, due.is_soft));
        PressureVerdict { conditions: self.conditions(), due }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kubelet_base::thresholds::{EvictionThresholds, PerSignal};

    use super::*;

    /// For each (second, available memory): whether the node is under pressure, and whether a soft or hard eviction is due.
    fn play(policy: &EvictionSettings, steps: &[(u64, u64)]) -> Vec<(bool, Option<bool>)> {
        let mut pressure = PressureHistory::default();
        let start = Instant::now();
        let step = |&(second, available): &(u64, u64)| {
            let observe = |_| Some(SignalObservation { available, capacity: 1000 });
            let verdict = pressure.judge(policy, start + Duration::from_secs(second), observe);
            (verdict.conditions == ["MemoryPressure"], verdict.due.map(|due| due.is_soft))
        };
        steps.iter().map(step).collect()
    }

    fn policy() -> EvictionSettings {
        EvictionSettings {
            hard: "memory.available<100".parse().expect("thresholds"),
            soft: "memory.available<300".parse().expect("thresholds"),
            soft_grace: PerSignal([(EvictionSignal::MemoryAvailable, Duration::from_secs(30))].into()),
            ..EvictionSettings::default()
        }
    }

    #[test]
    fn a_soft_threshold_waits_for_an_unbroken_grace_period() {
        let found = play(&policy(), &[(0, 200), (20, 400), (30, 200), (59, 200), (60, 200), (61, 50)]);
        let waits = (true, None);
        let calm = (false, None);
        assert_eq!(found, [waits, calm, waits, waits, (true, Some(true)), (true, Some(false))]);
    }

    #[test]
    fn a_shortage_ends_above_the_margin_and_its_condition_later() {
        let policy = EvictionSettings {
            soft: EvictionThresholds::none(),
            minimum_reclaim: PerSignal::parse("memory.available=10%", str::parse).expect("amounts"),
            transition: Duration::from_secs(60),
            ..policy()
        };
        let found = play(&policy, &[(0, 150), (10, 50), (20, 150), (30, 250), (81, 150)]);
        let hard = (true, Some(false));
        assert_eq!(found, [(false, None), hard, hard, (true, None), (false, None)]);
    }
}
