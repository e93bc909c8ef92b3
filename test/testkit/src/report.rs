//! Prints a line for each test, and the totals.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{anyhow, ensure};

use crate::notes::TestNotes;

/// The results of a suite. Concurrent tests can share it.
#[derive(Default)]
pub struct TestReport(Mutex<TestTotals>);

#[derive(Default)]
struct TestTotals {
    passed: usize,
    skipped: usize,
    failed: Vec<String>,
}

impl TestReport {
    /// Runs a test in this process and adds its result. Returns false if it failed.
    pub fn run(&self, name: &str, test: impl FnOnce() -> anyhow::Result<()>) -> bool {
        let started = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(test)).unwrap_or_else(|_| Err(anyhow!("panicked")));
        let notes = TestNotes::take_from_process();
        let is_ok = outcome.is_ok();
        self.add(name, started, outcome.map(|()| notes));
        is_ok
    }

    /// Prints and counts the result of a test that has just ended.
    pub fn add(&self, name: &str, started: Instant, outcome: anyhow::Result<TestNotes>) {
        let test = format!("{name} ({:.1} s)", started.elapsed().as_secs_f64());
        let mut totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match outcome {
            Ok(notes) if notes.skipped.is_empty() => {
                println!("PASS {test}{}", notes.summary.map(|line| format!(": {line}")).unwrap_or_default());
                totals.passed += 1;
            }
            Ok(notes) => {
                println!("SKIP {test}: {}", notes.skipped.join("; "));
                totals.skipped += 1;
            }
            Err(error) => {
                println!("FAIL {test}: {error:#}");
                totals.failed.push(name.to_owned());
            }
        }
    }

    /// Prints the totals. Fails if a test failed, or if none ran.
    pub fn finish(self) -> anyhow::Result<()> {
        let TestTotals { passed, skipped, failed } = self.0.into_inner().unwrap_or_else(PoisonError::into_inner);
        println!("{passed} passed, {} failed, {skipped} skipped", failed.len());
        ensure!(failed.is_empty(), "these tests failed: {}", failed.join(", "));
        ensure!(passed + skipped > 0, "no test ran");
        Ok(())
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
        let report = TestReport::default();
        let skipping = |outcome| {
            // What `skip` prints would mark this test itself as skipped.
            record_skip("a part");
            outcome
        };
        assert!(report.run("skips", || skipping(Ok(()))));
        assert!(!report.run("fails", || skipping(Err(anyhow!("wrong")))));
        assert!(report.run("passes", || Ok(())));
        assert!(!report.run("panics", || panic!("wrong")));
        assert_eq!(report.0.lock().map(|totals| (totals.passed, totals.skipped)).unwrap(), (1, 1));
        assert_eq!(report.finish().unwrap_err().to_string(), "these tests failed: fails, panics");
    }

    #[test]
    fn a_suite_without_tests_fails() {
        assert!(TestReport::default().finish().is_err());
    }
}
