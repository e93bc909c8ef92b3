//! The decisions of the guard and of the controller. Times are readings of the caller's own monotonic clock.
//!
//! **Why it is safe.** A consistent read that finds a record granted began before its revocation was committed. A permit
//! counts from before its read, so every permit ends within its duration of that commit. The guard feeds a timer in the
//! kernel only after it has seen a valid permit, and a feed works only while the timer still runs. So a guard that
//! freezes between the look and the feed stretches the permit by twice [`TIMER`] at most. The controller begins its
//! wait after the commit, and adds [`MARGIN`]. `tests/permits.rs` pauses everybody at every step.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::record::{PermitRecord, PermitState};

/// How long a permit lasts by default, and at least.
pub const DURATION: Duration = Duration::from_secs(15);
/// The pause between the guard's reads.
pub const READ_EVERY: Duration = Duration::from_secs(2);
/// The kernel acts this long after the last feed.
pub const TIMER: Duration = Duration::from_secs(5);
pub const FEED_EVERY: Duration = Duration::from_secs(1);
/// For clocks that run at different speeds, and packets that are under way.
pub const MARGIN: Duration = Duration::from_secs(5);

/// How long after a revocation a pod with a permit of this duration may still act.
pub fn wait(duration: Duration) -> Duration {
    duration + 2 * TIMER + MARGIN
}

/// The right to run, for the pods of one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permit {
    /// The record's id.
    pub record: String,
    until: Duration,
}

impl Permit {
    /// The result of a consistent read. `sent` is a time before the request was sent.
    pub fn from_read(record: &PermitRecord, sent: Duration) -> Option<Self> {
        (record.state == PermitState::Granted)
            .then(|| Self { record: record.id.clone(), until: sent + record.duration() })
    }

    /// Answers may arrive in any order.
    pub fn renew(&mut self, read: &Self) {
        if read.record == self.record {
            self.until = self.until.max(read.until);
        }
    }

    pub fn is_valid(&self, now: Duration) -> bool {
        now < self.until
    }
}

/// What the guard knows about a pod that needs the watchdog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchdogState {
    Permitted,
    /// Its permit has ended, but it has a process or a mount, or the kubelet may be about to give it one.
    Overdue,
    Gone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchdogStep {
    Feed,
    /// Let it reset the machine.
    Starve,
    Stop,
}

pub fn watchdog_step(pods: &[WatchdogState]) -> WatchdogStep {
    if pods.contains(&WatchdogState::Overdue) {
        WatchdogStep::Starve
    } else if pods.contains(&WatchdogState::Permitted) {
        WatchdogStep::Feed
    } else {
        WatchdogStep::Stop
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControllerStep {
    Rest,
    Revoke,
    /// Grant the permits again.
    Cancel,
    Wait(Duration),
    Fence,
    /// Delete the record's pods, and then the record.
    Delete,
}

/// A controller's memory of one node. It is never stored, so a new controller waits from the beginning.
#[derive(Clone, Debug, Default)]
pub struct FencingCountdown {
    /// The name of a revocation, and when it was first seen.
    seen: Option<(String, Duration)>,
}

impl FencingCountdown {
    /// `now` is a time after `record` was read. `wait` is the result of [`wait`] for the record's duration.
    pub fn step(&mut self, record: &PermitRecord, is_lost: bool, now: Duration, wait: Duration) -> ControllerStep {
        match &record.state {
            PermitState::Granted if is_lost && !record.pods.is_empty() => ControllerStep::Revoke,
            PermitState::Granted => ControllerStep::Rest,
            PermitState::Revoked(_) if !is_lost => ControllerStep::Cancel,
            PermitState::Revoked(name) => {
                self.seen.take_if(|(seen, _)| seen != name);
                let (_, since) = self.seen.get_or_insert_with(|| (name.clone(), now));
                let left = wait.saturating_sub(now.saturating_sub(*since));
                if left.is_zero() { ControllerStep::Fence } else { ControllerStep::Wait(left) }
            }
            PermitState::Fenced => ControllerStep::Delete,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::permit::FencingMethod;

    #[test]
    fn each_revocation_has_a_whole_wait() {
        let mut record = PermitRecord::new("id".into(), "boot".into(), 15);
        let mut countdown = FencingCountdown::default();
        let mut step = |record: &PermitRecord, is_lost, now| {
            countdown.step(record, is_lost, Duration::from_secs(now), wait(record.duration()))
        };
        assert_eq!(step(&record, true, 0), ControllerStep::Rest);
        record.pods.insert("pod".into(), FencingMethod::Network);
        assert_eq!(step(&record, true, 0), ControllerStep::Revoke);
        record.state = PermitState::Revoked("first".into());
        assert_eq!(step(&record, true, 100), ControllerStep::Wait(Duration::from_secs(30)));
        assert_eq!(step(&record, false, 110), ControllerStep::Cancel);
        record.state = PermitState::Revoked("second".into());
        assert_eq!(step(&record, true, 130), ControllerStep::Wait(Duration::from_secs(30)));
        assert_eq!(step(&record, true, 160), ControllerStep::Fence);
    }
}
