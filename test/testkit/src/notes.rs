//! What a test says besides failing. A child process passes its notes to the parent as lines of its output.

use std::sync::{Mutex, PoisonError};

/// Unit tests print the same prefix, and `hack/test` looks for it.
const SKIPPED: &str = "SKIPPED: ";
const SUMMARY: &str = "SUMMARY: ";

/// The parts that this process's running test has left out.
static SKIPPED_PARTS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// The notes of a test that did not fail.
#[derive(Debug, Default)]
pub struct TestNotes {
    /// The parts that this machine cannot run. With any, the test has not passed.
    pub skipped: Vec<String>,
    pub summary: Option<String>,
}

impl TestNotes {
    /// The notes of a test that has not run at all.
    pub fn skip(reason: &str) -> Self {
        Self { skipped: vec![reason.to_owned()], summary: None }
    }

    pub(crate) fn from_output(output: &str) -> Self {
        let after = |prefix| output.lines().filter_map(move |line| Some(line.split_once(prefix)?.1.to_owned()));
        Self { skipped: after(SKIPPED).collect(), summary: after(SUMMARY).next_back() }
    }

    pub(crate) fn take_from_process() -> Self {
        let mut parts = SKIPPED_PARTS.lock().unwrap_or_else(PoisonError::into_inner);
        Self { skipped: std::mem::take(&mut parts), summary: None }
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

/// Gives the parent process a line to print with the result.
pub fn summarize(line: &str) {
    println!("     {SUMMARY}{line}");
}
