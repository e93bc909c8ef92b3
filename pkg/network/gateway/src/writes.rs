//! The pace of the gateway's writes. Every server writes the same objects, and none may need a quorum to serve.

use std::collections::HashMap;
use std::time::Duration;

use client::raw::root_cause;
use serde_json::Value;
use tokio::time::Instant;

/// The pause before a write that failed or was held back is tried again.
pub const RETRY: Duration = Duration::from_secs(5);
/// How often in a row an object gets the same status without that pause.
const REPEATS_MAX: u32 = 3;

/// Repeats a write until it succeeds.
pub async fn insist<F: Future<Output = Result<(), kube::Error>>>(what: &'static str, write: impl Fn() -> F) {
    while let Err(error) = write().await {
        report(what, &error);
        tokio::time::sleep(RETRY).await;
    }
}

pub fn report(what: &str, error: &kube::Error) {
    if client::should_log(("gateway", what)) {
        tracing::warn!(error = root_cause(error), "cannot write {what}; trying again");
    }
}

/// Writes statuses. Servers of different versions, or with different flags, would undo each other's at full speed.
#[derive(Default)]
pub struct StatusWrites(HashMap<String, WrittenStatus>);

struct WrittenStatus {
    status: Value,
    times: u32,
    is_refused: bool,
    at: Instant,
}

impl StatusWrites {
    /// Call this before each round.
    pub fn forget_old(&mut self) {
        self.0.retain(|_, written| written.at.elapsed() < RETRY);
    }

    /// Runs `patch`, which gives `object` this status. Returns false if it has to be tried again after [`RETRY`].
    pub async fn write<T>(
        &mut self,
        object: &str,
        status: &Value,
        patch: impl Future<Output = Result<T, kube::Error>>,
    ) -> bool {
        let last = self.0.get(object);
        let times = last.filter(|last| last.status == *status).map_or(0, |last| last.times);
        // A refusal can take long, and the other objects wait meanwhile.
        if times >= REPEATS_MAX || last.is_some_and(|last| last.is_refused) {
            return false;
        }

        let is_refused = match patch.await {
            Ok(_) => false,
            // It was deleted or changed in the meantime. A change leads to another look.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => return true,
            Err(error) => {
                report(object, &error);
                true
            }
        };
        let written = WrittenStatus { status: status.clone(), times: times + 1, is_refused, at: Instant::now() };
        self.0.insert(object.to_owned(), written);
        !is_refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_status_that_somebody_keeps_undoing_is_held_back() {
        let mut writes = StatusWrites::default();
        for (object, status, is_sent) in
            [("a", 1, true), ("a", 1, true), ("a", 1, true), ("a", 1, false), ("b", 1, true), ("a", 2, true)]
        {
            assert_eq!(writes.write(object, &status.into(), async { Ok(()) }).await, is_sent);
        }
    }

    #[tokio::test]
    async fn only_the_refused_object_pauses() {
        let mut writes = StatusWrites::default();
        assert!(!writes.write("a", &1.into(), async { Err::<(), _>(kube::Error::TlsRequired) }).await);
        assert!(!writes.write("a", &2.into(), async { Ok(()) }).await);
        assert!(writes.write("b", &2.into(), async { Ok(()) }).await);
    }
}
