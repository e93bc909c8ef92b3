//! Keeps a failure that many loops meet again and again from filling the log.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A lasting failure is logged again after this time.
const QUIET: Duration = Duration::from_secs(300);
const FAILURES_MAX: usize = 1024;

static LOGGED: LazyLock<Mutex<LoggedWarnings>> = LazyLock::new(Mutex::default);

/// Returns whether to log the failure that `key` identifies: at its first occurrence in this process, and then every
/// five minutes.
pub fn should_log(key: impl Hash) -> bool {
    LOGGED.lock().admit(key, Instant::now())
}

#[derive(Default)]
struct LoggedWarnings(HashMap<u64, Instant>);

impl LoggedWarnings {
    fn admit(&mut self, key: impl Hash, now: Instant) -> bool {
        let key = self.0.hasher().hash_one(key);
        if self.0.get(&key).is_some_and(|at| now - *at < QUIET) {
            return false;
        }
        if self.0.len() >= FAILURES_MAX {
            self.0.clear();
        }
        self.0.insert(key, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_logged_once_in_a_while() {
        let mut logged = LoggedWarnings::default();
        let now = Instant::now();
        assert!(logged.admit("refused", now));
        assert!(!logged.admit("refused", now + QUIET / 2));
        assert!(logged.admit("timed out", now + QUIET / 2));
        assert!(logged.admit("refused", now + QUIET));
        assert!((0..3 * FAILURES_MAX).all(|key| logged.admit(key, now)));
        assert!(logged.0.len() <= FAILURES_MAX);
    }
}
