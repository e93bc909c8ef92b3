//! The volumes of a node take turns for their standby copies, the most overdue first. An attempt may leave no trace in the
//! record, for example if that write is refused. So each volume also steps back here, and the next one gets its turn.

use std::collections::HashMap;
use std::time::Duration;

use component_base::backoff::exponential_delay;
use jiff::SignedDuration;
use parking_lot::Mutex;
use tokio::time::Instant;

const FIRST_DELAY: Duration = Duration::from_millis(50);

/// The volumes whose last attempt has no recorded result, by name.
#[derive(Default)]
pub struct StandbyTurns(Mutex<HashMap<String, Setback>>);

struct Setback {
    count: u32,
    until: Instant,
}

impl StandbyTurns {
    /// Each further setback in a row doubles the delay, up to `longest`.
    pub fn step_back(&self, volume: &str, longest: Duration) {
        let count = self.setbacks(volume);
        let until = Instant::now() + exponential_delay(FIRST_DELAY, longest, count);
        self.0.lock().insert(volume.to_owned(), Setback { count: count.saturating_add(1), until });
    }

    pub fn setbacks(&self, volume: &str) -> u32 {
        self.0.lock().get(volume).map_or(0, |it| it.count)
    }

    pub fn forget(&self, volume: &str) {
        self.0.lock().remove(volume);
    }

    /// The time from now until the volume's turn; negative if that has passed. `due` is the same by its record.
    pub fn turn_in(&self, volume: &str, due: SignedDuration) -> SignedDuration {
        let Some(until) = self.0.lock().get(volume).map(|it| it.until) else { return due };
        let now = Instant::now();
        let between = |from, to: Instant| SignedDuration::try_from(to.duration_since(from)).unwrap_or_default();
        due.max(between(now, until) - between(until, now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_volume_that_steps_back_comes_after_those_that_have_waited() {
        let turns = StandbyTurns::default();
        let turn_in = |volume, due| turns.turn_in(volume, SignedDuration::from_secs(due)).as_secs();
        let longest = Duration::from_secs(4);
        assert_eq!(turn_in("broken", -900), -900);

        for _ in 0..20 {
            turns.step_back("broken", longest);
        }
        assert_eq!([turn_in("broken", -900), turn_in("broken", 60)], [4, 60]);

        tokio::time::advance(Duration::from_secs(5)).await;
        assert!(turn_in("sound", -5) < turn_in("broken", -905));

        turns.forget("broken");
        assert_eq!((turns.setbacks("broken"), turn_in("broken", -905)), (0, -905));
    }
}
