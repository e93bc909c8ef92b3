//! The progress of a job, and the limit of its rate.

use std::sync::Arc;
use std::time::Duration;

use component_base::rate_limit::TokenBucket;
use parking_lot::Mutex;
use rustic_core::{ProgressBars, ProgressType, RusticProgress};
use tokio::time::Instant;
use volume_api::job::Progress;

/// The bytes of one token.
const TOKEN_BYTES: u64 = 64 << 10;
const BURST: u32 = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct Meter {
    progress: Arc<Mutex<Progress>>,
    /// With the bytes that no token covers yet.
    limit: Option<Arc<Mutex<(TokenBucket, u64)>>>,
}

impl Meter {
    pub fn new(bytes_per_second: Option<u64>) -> Self {
        let bucket = |rate: u64| {
            let interval = Duration::from_secs_f64(TOKEN_BYTES as f64 / rate.max(1) as f64);
            Arc::new(Mutex::new((TokenBucket::new(interval, BURST, Instant::now()), 0)))
        };
        Self { progress: Arc::default(), limit: bytes_per_second.map(bucket) }
    }

    pub fn unlimited(&self) -> Self {
        Self { progress: self.progress.clone(), limit: None }
    }

    pub fn begin(&self, activity: &str, total: u64) {
        *self.progress.lock() = Progress { activity: activity.to_owned(), done: 0, total };
    }

    pub fn advance(&self, bytes: u64) {
        self.progress.lock().done += bytes;
    }

    pub fn progress(&self) -> Progress {
        self.progress.lock().clone()
    }

    /// Counts bytes that were read or written, and waits if they came too fast.
    pub fn throttle(&self, bytes: usize) {
        let Some(limit) = &self.limit else { return };
        let mut state = limit.lock();
        let (bucket, uncovered) = &mut *state;
        *uncovered += bytes as u64;
        let delay = (0..*uncovered / TOKEN_BYTES).map(|_| bucket.reserve(Instant::now())).max();
        *uncovered %= TOKEN_BYTES;
        drop(state);
        delay.into_iter().for_each(std::thread::sleep);
    }
}

/// rustic reports the bytes of all files, also of those that it does not read.
impl ProgressBars for Meter {
    fn progress(&self, kind: ProgressType, _: &str) -> rustic_core::Progress {
        match kind {
            ProgressType::Bytes => rustic_core::Progress::new(self.clone()),
            _ => rustic_core::Progress::hidden(),
        }
    }
}

impl RusticProgress for Meter {
    fn is_hidden(&self) -> bool {
        false
    }

    fn set_length(&self, _: u64) {}

    fn set_title(&self, _: &str) {}

    fn inc(&self, bytes: u64) {
        self.advance(bytes);
    }

    fn finish(&self) {}
}
