//! Prints a line for each test, and the totals.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{anyhow, ensure};

use crate::notes::TestNotes;
use crate::results::{RESULTS_FILE, TestLabel, TestResult, TestStatus, is_job, results_file};

/// The results of a suite. Concurrent tests can share it.
pub struct TestReport {
    totals: Mutex<TestTotals>,
    results_file: Option<PathBuf>,
}

#[derive(Default)]
struct TestTotals {
    expected: usize,
    passed: usize,
    skipped: usize,
    failed: Vec<String>,
    /// Why a result is missing from the file of results.
    unrecorded: Option<std::io::Error>,
}

impl TestReport {
    /// `expected` is the number of tests, for the progress.
    pub fn new(expected: usize) -> Self {
        Self::with_file(expected, results_file())
    }

    pub(crate) fn with_file(expected: usize, results_file: Option<PathBuf>) -> Self {
        Self { totals: Mutex::new(TestTotals { expected, ..TestTotals::default() }), results_file }
    }

    /// Runs a test in this process and adds its result.
    pub fn run(&self, label: TestLabel, test: impl FnOnce() -> anyhow::Result<()>) {
        let started = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(test)).unwrap_or_else(|_| Err(anyhow!("panicked")));
        let notes = TestNotes::take_from_process();
        self.add(label, started, outcome.map(|()| notes));
    }

    /// Prints and counts the result of a test that has just ended.
    pub fn add(&self, label: TestLabel, started: Instant, outcome: anyhow::Result<TestNotes>) {
        let (status, text) = match outcome {
            Ok(notes) if notes.skipped.is_empty() => (TestStatus::Pass, notes.summary.unwrap_or_default()),
            Ok(notes) => (TestStatus::Skip, notes.skipped.join("; ")),
            Err(error) => (TestStatus::Fail, format!("{error:#}")),
        };
        self.record(&TestResult { status, label, seconds: started.elapsed().as_secs_f64(), text });
    }

    pub(crate) fn record(&self, result: &TestResult) {
        let mut totals = self.totals();
        match result.status {
            TestStatus::Pass => totals.passed += 1,
            TestStatus::Skip => totals.skipped += 1,
            TestStatus::Fail => totals.failed.push(result.label.name.clone()),
        }
        if is_job() {
            return println!("{}", result.for_pool());
        }

        println!("{}", result.for_people(totals.passed + totals.skipped + totals.failed.len(), totals.expected));
        if let Err(error) = result.append_to(self.results_file.as_deref()) {
            totals.unrecorded = Some(error);
        }
    }

    /// One result takes the place of this many, which will never come.
    pub(crate) fn expect_one_instead_of(&self, missing: usize) {
        let mut totals = self.totals();
        totals.expected = (totals.expected + 1).saturating_sub(missing);
    }

    /// Prints the totals. Fails if a test failed, or if none ran.
    pub fn finish(self) -> anyhow::Result<()> {
        let TestTotals { passed, skipped, failed, unrecorded, .. } = std::mem::take(&mut *self.totals());
        if !is_job() {
            println!("{passed} passed, {} failed, {skipped} skipped", failed.len());
        }

        ensure!(failed.is_empty(), "these tests failed: {}", failed.join(", "));
        ensure!(passed + skipped > 0, "no test ran");
        unrecorded.map_or(Ok(()), |error| Err(anyhow!("writing to {RESULTS_FILE}: {error}")))
    }

    fn totals(&self) -> MutexGuard<'_, TestTotals> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The end of a suite's `main`. An error goes to standard output, like the rest of the report.
pub fn exit_code(outcome: anyhow::Result<()>) -> ExitCode {
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    println!("error: {error:#}");
    ExitCode::FAILURE
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::record_skip;

    #[test]
    fn a_skip_is_no_pass_and_hides_no_failure() {
        let report = TestReport::with_file(4, None);
        let label = |name: &str| TestLabel { name: name.to_owned(), repeat: String::new() };
        let skipping = |outcome| {
            // What `skip` prints would mark this test itself as skipped.
            record_skip("a part");
            outcome
        };
        report.run(label("skips"), || skipping(Ok(())));
        report.run(label("fails"), || skipping(Err(anyhow!("wrong"))));
        report.run(label("passes"), || Ok(()));
        report.run(label("panics"), || panic!("wrong"));
        assert_eq!(report.totals.lock().map(|totals| (totals.passed, totals.skipped)).unwrap(), (1, 1));
        assert_eq!(report.finish().unwrap_err().to_string(), "these tests failed: fails, panics");
    }

    #[test]
    fn a_suite_without_tests_fails() {
        assert!(TestReport::new(0).finish().is_err());
    }
}
