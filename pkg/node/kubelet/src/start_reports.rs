//! What the workers tell the start check about the starts of their pods.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// A call to the runtime that takes longer counts like a failure.
const SLOW: Duration = Duration::from_secs(20);
/// A pod that keeps failing asks for a trial only so often.
const REPEAT: Duration = Duration::from_mins(5);

#[derive(Default)]
pub struct StartReports {
    pub trial_wanted: Notify,
    /// When the last trial has ended that gave a verdict, or could give none. Its receivers wait for the next one.
    pub trial_ended: watch::Sender<Option<Instant>>,
    /// The UID of the node's own pod, while it is tried.
    pub trial: Mutex<Option<String>>,
    last_success: Mutex<Option<Instant>>,
    reported: Mutex<HashMap<String, Instant>>,
}

impl StartReports {
    /// Runs one step of the start of the pod `uid`.
    pub async fn observe<T, E>(&self, uid: &str, step: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let mut step = std::pin::pin!(step);
        let outcome = match timeout(SLOW, &mut step).await {
            Ok(outcome) => outcome,
            Err(_) => {
                self.note_failure(uid);
                step.await
            }
        };

        match &outcome {
            Ok(_) => *self.last_success.lock() = Some(Instant::now()),
            Err(_) => self.note_failure(uid),
        }
        outcome
    }

    pub fn note_failure(&self, uid: &str) {
        let mut reported = self.reported.lock();
        reported.retain(|_, at| at.elapsed() < REPEAT);
        if !reported.contains_key(uid) {
            reported.insert(uid.to_owned(), Instant::now());
            self.trial_wanted.notify_one();
        }
    }

    pub fn has_succeeded_within(&self, time: Duration) -> bool {
        self.last_success.lock().is_some_and(|at| at.elapsed() < time)
    }

    pub fn is_running_trial(&self, uid: &str) -> bool {
        self.trial.lock().as_deref() == Some(uid)
    }
}
