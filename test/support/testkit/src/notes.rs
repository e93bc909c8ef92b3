//! What a test says besides failing. A child process passes its notes to the parent as lines of its output.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Unit tests print the same prefix, and `hack/test` looks for it.
const SKIPPED: &str = "SKIPPED: ";
const SLOW: &str = "TOO SLOW: ";
const SUMMARY: &str = "SUMMARY: ";

/// The parts that this process's running test has left out.
static SKIPPED_PARTS: Mutex<Vec<String>> = Mutex::new(Vec::new());
/// The times that it has missed.
static MISSED_TIMES: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// The notes of a test that has found nothing wrong.
#[derive(Debug, Default)]
pub struct TestNotes {
    /// The parts that this machine cannot run. With any, the test has not passed.
    pub skipped: Vec<String>,
    /// The times that it has missed. With any, it has failed as slow.
    pub slow: Vec<String>,
    pub summary: Option<String>,
    /// What its process has printed, if it had one of its own.
    pub output: String,
}

impl TestNotes {
    /// The notes of a test that has not run at all.
    pub fn skip(reason: &str) -> Self {
        Self { skipped: vec![reason.to_owned()], ..Self::default() }
    }

    pub(crate) fn from_output(output: &str) -> Self {
        let after = |prefix| output.lines().filter_map(move |line| Some(line.split_once(prefix)?.1.to_owned()));
        Self {
            skipped: after(SKIPPED).collect(),
            slow: after(SLOW).collect(),
            summary: after(SUMMARY).next_back(),
            output: output.to_owned(),
        }
    }

    pub(crate) fn take_from_process() -> Self {
        let take =
            |notes: &Mutex<Vec<String>>| std::mem::take(&mut *notes.lock().unwrap_or_else(PoisonError::into_inner));
        Self { skipped: take(&SKIPPED_PARTS), slow: take(&MISSED_TIMES), ..Self::default() }
    }
}

/// Reports a part that this machine cannot run. The test then counts as skipped, unless it fails. It must be the only
/// running test of its process.
pub fn skip(part: &str) {
    println!("     {SKIPPED}{part}");
    record_skip(part);
}

pub(crate) fn record_skip(part: &str) {
    SKIPPED_PARTS.lock().unwrap_or_else(PoisonError::into_inner).push(part.to_owned());
}

/// Reports that a right result came too late. The scenario goes on, and fails as slow unless it finds something wrong.
/// A result that never comes is wrong: return an error for it. Not for unit and conformance tests, where nothing reads this.
pub fn slow(what: &str) {
    println!("     {SLOW}{what}");
    MISSED_TIMES.lock().unwrap_or_else(PoisonError::into_inner).push(what.to_owned());
}

/// Calls [`slow`] if `what` took longer than the `limit` that the scenario claims.
pub fn expect_within(what: &str, took: Duration, limit: Duration) {
    if took > limit {
        slow(&format!("{what} took {took:.2?}, more than {limit:?}"));
    }
}

/// Runs `work`, which is wrong if it fails, and slow if it takes longer than `limit`.
pub fn timed<T>(what: &str, limit: Duration, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let begun = Instant::now();
    work().inspect(|_| expect_within(what, begun.elapsed(), limit))
}

/// Gives the parent process a line to print with the result.
pub fn summarize(line: &str) {
    println!("     {SUMMARY}{line}");
}
