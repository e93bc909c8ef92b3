//! The present use of CPUs, from the counters of two samples.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;

use super::{MeasuredGroup, NodeSample};

/// Collectors may ask one right after the other, and the kernel counts in ticks of 10 ms.
const SPAN_MIN: SignedDuration = SignedDuration::from_secs(5);

#[derive(Clone, Copy)]
struct CpuReading {
    at: Timestamp,
    nanos: u64,
    rate: Option<u64>,
}

/// The last reading of each group, by its path.
#[derive(Default)]
pub struct CpuRates(Mutex<HashMap<String, CpuReading>>);

impl CpuRates {
    pub fn fill_in(&self, sample: &mut NodeSample) {
        let mut known = self.0.lock();
        let mut before = std::mem::take(&mut *known);
        for group in sample.groups_mut() {
            let Some(reading) = next(before.remove(&group.path), group) else { continue };
            group.cpu_now = reading.rate;
            known.insert(group.path.clone(), reading);
        }
    }
}

/// The first rate of a group is the average since its start.
fn next(earlier: Option<CpuReading>, group: &MeasuredGroup) -> Option<CpuReading> {
    let (at, nanos) = (group.at, group.counters.cpu_nanos?);
    if earlier.is_some_and(|it| it.rate.is_some() && at.duration_since(it.at).abs() < SPAN_MIN) {
        return earlier;
    }

    let since = earlier.map(|it| (it.at, it.nanos)).or(group.started.map(|started| (started, 0)));
    let rate = since.and_then(|(then, before)| {
        let span = u128::try_from(at.duration_since(then).as_nanos()).ok()?;
        u64::try_from((u128::from(nanos.saturating_sub(before)) * 1_000_000_000).checked_div(span)?).ok()
    });
    Some(CpuReading { at, nanos, rate })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_begins_with_the_start_and_never_covers_a_tiny_span() {
        let rates = CpuRates::default();
        for (second, used_seconds, millicores) in [(10, 1, 100), (11, 2, 100), (20, 6, 500), (30, 6, 0)] {
            let mut sample = NodeSample::default();
            sample.machine.started = Some(Timestamp::UNIX_EPOCH);
            sample.machine.at = Timestamp::from_second(second).unwrap();
            sample.machine.counters.cpu_nanos = Some(used_seconds * 1_000_000_000);
            rates.fill_in(&mut sample);
            assert_eq!(sample.machine.cpu_now, Some(millicores * 1_000_000), "after {second} s");
        }
    }
}
