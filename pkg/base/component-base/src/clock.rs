//! Clocks as a parameter, so that time-dependent code can be tested without sleeping, common moments for periodic work,
//! and waiting for a time of day.
//!
//! Timers count the time for which the machine runs. A delay that comes from a time of day is therefore wrong after the
//! clock is set or the machine was suspended: use [`sleep_until`], or compute it again after each of the [`jumps`].

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::sync::{LazyLock, OnceLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use tokio::sync::watch;

/// How often the wall clock is compared with the monotonic one, for jumps that the kernel does not report.
const COMPARE_EVERY: Duration = Duration::from_secs(10);
/// A smaller change of their difference may come from a pause between the two readings.
const JUMP_MIN: Duration = Duration::from_secs(2);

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

/// Changes when the wall clock is set, forward or back, and when the machine returns from a suspension. The gradual
/// correction of a clock is no jump.
pub fn jumps() -> watch::Receiver<()> {
    static WATCHING: OnceLock<()> = OnceLock::new();
    let receiver = JUMPS.sender.subscribe();
    WATCHING.get_or_init(|| {
        watch_in_thread("clock-set", follow_kernel);
        watch_in_thread("clock-compare", compare_clocks);
    });
    receiver
}

/// Returns when the wall clock shows `time` or a later one, however it gets there.
pub async fn sleep_until(time: SystemTime) {
    sleep_until_on(time, SystemTime::now, jumps()).await;
}

async fn sleep_until_on(time: SystemTime, now: impl Fn() -> SystemTime, mut jumps: watch::Receiver<()>) {
    while let Some(left) = time.duration_since(now()).ok().filter(|left| !left.is_zero()) {
        let _ = tokio::time::timeout(left, jumps.changed()).await;
    }
}

struct ClockJumps {
    sender: watch::Sender<()>,
    /// The clocks after the last jump.
    last: Mutex<ClockReading>,
}

static JUMPS: LazyLock<ClockJumps> =
    LazyLock::new(|| ClockJumps { sender: watch::Sender::new(()), last: Mutex::new(ClockReading::of(&SystemClock)) });

#[derive(Clone, Copy)]
struct ClockReading {
    monotonic: Instant,
    wall: Duration,
}

impl ClockReading {
    fn of(clock: &impl Clock) -> Self {
        Self { monotonic: clock.now(), wall: clock.wall() }
    }

    fn has_jumped_since(self, earlier: Self) -> bool {
        (earlier.wall + self.monotonic.duration_since(earlier.monotonic)).abs_diff(self.wall) >= JUMP_MIN
    }
}

/// Tells the subscribers if `is_jump` holds for the clocks now and after the last jump.
fn announce(is_jump: impl FnOnce(ClockReading, ClockReading) -> bool) {
    let mut last = JUMPS.last.lock();
    let now = ClockReading::of(&SystemClock);
    if is_jump(now, *last) {
        *last = now;
        tracing::info!("system clock was changed; looking again at what is due");
        JUMPS.sender.send_replace(());
    }
}

/// A thread, so that the watch does not end with the runtime of its first subscriber.
fn watch_in_thread(name: &str, watch: fn() -> io::Result<()>) {
    let warn =
        |error: io::Error| tracing::warn!(%error, "cannot watch the clock; if it is set, timed work may be late");
    if let Err(error) = std::thread::Builder::new().name(name.to_owned()).spawn(move || watch().map_err(warn)) {
        warn(error);
    }
}

/// The kernel cancels this timer at once when the clock is set. Its time never comes.
fn follow_kernel() -> io::Result<()> {
    const YEAR_2200: i64 = 7_258_118_400;
    let timer = rustix::time::timerfd_create(TimerfdClockId::Realtime, TimerfdFlags::CLOEXEC)?;
    let none = Timespec { tv_sec: 0, tv_nsec: 0 };
    let never = Itimerspec { it_interval: none, it_value: Timespec { tv_sec: YEAR_2200, tv_nsec: 0 } };
    rustix::time::timerfd_settime(&timer, TimerfdTimerFlags::ABSTIME | TimerfdTimerFlags::CANCEL_ON_SET, &never)?;
    loop {
        match rustix::io::read(&timer, &mut [0; 8]) {
            Err(Errno::INTR) => {}
            // The timer stays armed.
            Err(Errno::CANCELED) | Ok(_) => announce(|_, _| true),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Sandboxes and preloaded libraries change the time of a process without the kernel's timers.
fn compare_clocks() -> io::Result<()> {
    loop {
        std::thread::sleep(until_beat(COMPARE_EVERY));
        announce(ClockReading::has_jumped_since);
    }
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

    #[test]
    fn a_clock_that_goes_on_is_no_jump() {
        let before = ClockReading { monotonic: Instant::now(), wall: Duration::from_secs(1000) };
        for (wall, expected) in [(1060, false), (1061, false), (1063, true), (1000, true), (0, true)] {
            let now =
                ClockReading { monotonic: before.monotonic + Duration::from_secs(60), wall: Duration::from_secs(wall) };
            assert_eq!(now.has_jumped_since(before), expected, "{wall}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_sleep_ends_by_the_clock_after_it_was_set() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        // The clock shows 1000 and is set 10 s later.
        for (set_to, expected) in [(1010, 100), (5000, 10), (1090, 20), (500, 610)] {
            let begun = tokio::time::Instant::now();
            let jumps = watch::Sender::new(());
            let start = Mutex::new(at(1000));
            let sleeping = sleep_until_on(at(1100), || *start.lock() + begun.elapsed(), jumps.subscribe());
            let setting = async {
                tokio::time::sleep(Duration::from_secs(10)).await;
                *start.lock() = at(set_to - 10);
                jumps.send_replace(());
            };
            tokio::join!(sleeping, setting);
            assert_eq!(begun.elapsed().as_secs(), expected, "set to {set_to}");
        }
    }
}
