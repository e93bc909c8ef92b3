//! Clocks as a parameter, so that time-dependent code can be tested without sleeping, and common moments for periodic
//! work.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustix::io::Errno;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use tokio::io::unix::AsyncFd;

/// Monotonic and wall-clock time.
pub trait Clock: Send + Sync + 'static {
    fn now(&self) -> Instant;
    /// Time since the Unix epoch.
    fn wall(&self) -> Duration;
}

/// The system clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn wall(&self) -> Duration {
        // A clock set before 1970 reads as 1970.
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

/// Returns the time until the next beat. Beats are `period` apart and start together for all periods of a process. Work on
/// beats wakes an idle machine once instead of once per loop, and its writes share a sync of the disk. Every process starts
/// at another moment, so many nodes do not write to the API server at the same time.
pub fn until_beat(period: Duration) -> Duration {
    static FIRST: OnceLock<tokio::time::Instant> = OnceLock::new();
    until_multiple(FIRST.get_or_init(random_start).elapsed(), period)
}

/// Some moment within the last minute, for processes that start together.
fn random_start() -> tokio::time::Instant {
    let now = tokio::time::Instant::now();
    let random = RandomState::new().hash_one(());
    now.checked_sub(Duration::from_millis(random % 60_000)).unwrap_or(now)
}

/// Skips a beat that is almost due, because work that follows a beat may end a little early.
fn until_multiple(elapsed: Duration, period: Duration) -> Duration {
    let left = period.as_nanos() - elapsed.as_nanos() % period.as_nanos().max(1);
    let left = Duration::from_nanos(u64::try_from(left).unwrap_or(u64::MAX));
    if left < period / 50 { left + period } else { left }
}

/// Reports jumps of the wall clock, not its gradual correction. The kernel signals them, so waiting costs nothing.
#[derive(Debug)]
pub struct Jumps(AsyncFd<OwnedFd>);

impl Jumps {
    // `AsyncFd::new` is deprecated in favour of an `unsafe` constructor. Its condition holds here: an `OwnedFd` stays
    // open as long as its owner.
    #[allow(deprecated)]
    pub fn watch() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = rustix::time::timerfd_create(TimerfdClockId::Realtime, flags)?;
        arm(&timer)?;
        Ok(Self(AsyncFd::new(timer)?))
    }

    /// Returns after the next jump. Jumps between two calls are not missed.
    pub async fn next(&mut self) -> io::Result<()> {
        loop {
            let mut ready = self.0.readable().await?;
            match rustix::io::read(self.0.get_ref(), &mut [0; 8]) {
                Err(Errno::AGAIN) => ready.clear_ready(),
                Err(Errno::INTR) => {}
                // A jump cancelled the timer or moved the clock past it.
                Err(Errno::CANCELED) | Ok(_) => return arm(self.0.get_ref()),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Arms the timer for a time that never comes; it exists only to be cancelled.
fn arm(timer: &OwnedFd) -> io::Result<()> {
    const YEAR_2200: i64 = 7_258_118_400;
    let none = Timespec { tv_sec: 0, tv_nsec: 0 };
    let flags = TimerfdTimerFlags::ABSTIME | TimerfdTimerFlags::CANCEL_ON_SET;
    let never = Itimerspec { it_interval: none, it_value: Timespec { tv_sec: YEAR_2200, tv_nsec: 0 } };
    rustix::time::timerfd_settime(timer, flags, &never)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loops_with_different_periods_wake_up_together() {
        let at = |elapsed: u64, period| {
            elapsed + until_multiple(Duration::from_millis(elapsed), Duration::from_secs(period)).as_millis() as u64
        };
        assert_eq!((at(3_000, 10), at(14_000, 20), at(1, 20)), (10_000, 20_000, 20_000));
        assert_eq!(at(10_000, 10), 20_000);
        assert_eq!(at(9_999, 10), 20_000, "a timer that fired early does not fire twice");
    }

    #[tokio::test]
    async fn a_clock_that_goes_on_is_no_jump() {
        let mut jumps = Jumps::watch().expect("a timer");
        let jumped = tokio::time::timeout(Duration::from_millis(20), jumps.next()).await;
        assert!(jumped.is_err(), "{jumped:?}");
    }
}
