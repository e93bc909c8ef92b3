//! Waits for conditions.

use std::time::{Duration, Instant};

use anyhow::Context as _;

/// Time limit for any condition. It only ends a test that hangs: on a busy machine, a Job's pods can take minutes.
/// It stays below five minutes, after which a periodic sync would hide a lost event.
pub const LIMIT: Duration = Duration::from_secs(240);
/// Interval between attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// Retries until the attempt succeeds or [`LIMIT`] is over, then fails with the last error.
pub async fn eventually<T>(mut attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + LIMIT;
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() >= deadline => return Err(error).context(format!("not within {LIMIT:?}")),
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}
