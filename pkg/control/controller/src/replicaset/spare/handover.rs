//! Ends a ready spare whose original is available again, in two steps, so that their Services have no gap.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::ObjectKey;
use compact_str::CompactString;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::pod::SlimPod;

/// Until then the spare keeps the Services. The other nodes avoid a returned machine for up to 15 s. After a boot, the
/// original also looks ready until its node has reported.
const HAND_BACK_AFTER: Duration = Duration::from_secs(20);
/// Until then the spare answers the nodes that have not seen the change yet.
const DELETE_AFTER: Duration = Duration::from_secs(25);

/// Since when each spare has been superfluous without a break, by its set and its UID. A new leader starts the time over.
#[derive(Default)]
pub struct Handovers(Mutex<HashMap<ObjectKey, HashMap<CompactString, Instant>>>);

#[derive(Default)]
pub struct HandoverSteps {
    /// The UIDs of the spares that leave the Services to their originals.
    pub handed_back: Vec<CompactString>,
    pub doomed: Vec<Arc<SlimPod>>,
    /// When the next step is due.
    pub again: Option<Duration>,
}

impl Handovers {
    pub fn due(&self, set: &ObjectKey, superfluous: &[Arc<SlimPod>], now: Instant) -> HandoverSteps {
        let mut all = self.0.lock();
        let before = all.remove(set).unwrap_or_default();
        let mut steps = HandoverSteps::default();
        for spare in superfluous {
            let since = before.get(&spare.uid).copied().unwrap_or(now);
            all.entry(set.clone()).or_default().insert(spare.uid.clone(), since);

            let age = now - since;
            steps.handed_back.extend((age >= HAND_BACK_AFTER).then(|| spare.uid.clone()));
            steps.doomed.extend((age >= DELETE_AFTER).then(|| spare.clone()));
            let next = [HAND_BACK_AFTER, DELETE_AFTER].into_iter().find(|step| *step > age);
            steps.again = steps.again.into_iter().chain(next.map(|step| step.saturating_sub(age))).min();
        }
        steps
    }

    pub fn forget(&self, set: &ObjectKey) {
        self.0.lock().remove(set);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spare_goes_when_its_original_has_been_back_without_a_break() {
        let handovers = Handovers::default();
        let spare = [Arc::new(SlimPod::default())];
        let start = Instant::now();
        // The second and the superfluous spares; then how many hand back and go, and the seconds until the next step.
        for (second, superfluous, wanted) in [
            (0, &spare[..], (0, 0, Some(20))),
            (15, &spare, (0, 0, Some(5))),
            (20, &spare, (1, 0, Some(5))),
            (21, &[], (0, 0, None)),
            (30, &spare, (0, 0, Some(20))),
            (55, &spare, (1, 1, None)),
        ] {
            let steps = handovers.due(&ObjectKey::new("n", "web"), superfluous, start + Duration::from_secs(second));
            let again = steps.again.map(|again| again.as_secs());
            assert_eq!((steps.handed_back.len(), steps.doomed.len(), again), wanted, "{second}");
        }
    }
}
