//! Turns the results of single rounds into a verdict that a restart or a lost packet does not change.

use std::time::Duration;

use node_conditions::CheckResult;
use tokio::time::Instant;

/// A fault must show in so many rounds in a row, and for so long. The node repairs its own settings sooner.
const FAILURES_MIN: u32 = 5;
const DURATION_MIN: Duration = Duration::from_secs(20);
const PASSES_TO_HEAL: u32 = 2;

#[derive(Default)]
pub struct CheckHistory {
    failures: u32,
    first_failure: Option<Instant>,
    missing_passes: u32,
}

impl CheckHistory {
    /// Returns the verdict, or `None` if the earlier one stands.
    pub fn note(&mut self, result: CheckResult, now: Instant) -> Option<CheckResult> {
        if matches!(result, CheckResult::Passed | CheckResult::Off(_)) {
            *self = Self { missing_passes: self.missing_passes.saturating_sub(1), ..Self::default() };
            return (self.missing_passes == 0).then_some(result);
        }

        self.failures = self.failures.saturating_add(1);
        let since = *self.first_failure.get_or_insert(now);
        let is_certain = self.failures >= FAILURES_MIN && now - since >= DURATION_MIN;
        if is_certain || self.missing_passes > 0 {
            self.missing_passes = PASSES_TO_HEAL;
        }
        is_certain.then_some(result)
    }

    pub fn is_calm(&self) -> bool {
        self.failures == 0 && self.missing_passes == 0
    }

    pub fn is_faulty(&self) -> bool {
        self.failures > 0 && self.missing_passes > 0
    }

    /// The probes themselves may be damaged, so new ones must confirm a fault: before its verdict, and now and then after.
    pub fn needs_new_probes(&self) -> bool {
        self.failures % 30 == 3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In rounds and verdicts, `x` is a failure and `o` a pass.
    fn verdicts(rounds: &str, seconds_apart: u64) -> String {
        let mut history = CheckHistory::default();
        let mut now = Instant::now();
        let play = |round| {
            now += Duration::from_secs(seconds_apart);
            let result = if round == 'o' { CheckResult::Passed } else { CheckResult::Failed("lost".into()) };
            history.note(result, now).map_or('-', |verdict| if verdict == CheckResult::Passed { 'o' } else { 'x' })
        };
        rounds.chars().map(play).collect()
    }

    #[test]
    fn a_fault_needs_both_rounds_and_time() {
        assert_eq!(verdicts("oxxxxx", 5), "o----x");
        assert_eq!(verdicts("xxxxxxxxo", 2), "--------o");
        assert_eq!(verdicts("xxxxoxxxx", 600), "----o----");
    }

    #[test]
    fn one_lucky_round_heals_nothing() {
        assert_eq!(verdicts("xxxxxoxoo", 5), "----x---o");
    }
}
