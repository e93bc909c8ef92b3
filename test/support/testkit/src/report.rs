//! Prints a line for each test, and the totals.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{anyhow, ensure};

use crate::notes::TestNotes;
use crate::results::{RESULTS_FILE, TestLabel, TestResult, TestStatus, is_job, results_file};
use crate::{records, seeds};

/// The results of a suite. Concurrent tests can share it.
pub struct TestReport {
    totals: Mutex<TestTotals>,
    results_file: Option<PathBuf>,
    /// The directory for the records of failures.
    records: PathBuf,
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
        Self::writing_to(expected, results_file(), records::repository().join("build/failures"))
    }

    pub(crate) fn writing_to(expected: usize, results_file: Option<PathBuf>, records: PathBuf) -> Self {
        Self { totals: Mutex::new(TestTotals { expected, ..TestTotals::default() }), results_file, records }
    }

    /// Runs a test in this process and adds its result.
    pub fn run(&self, label: TestLabel, test: impl FnOnce() -> anyhow::Result<()>) {
        let started = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(test)).unwrap_or_else(|panic| Err(panic_error(&*panic)));
        let notes = TestNotes::take_from_process();
        self.add(label, started, outcome.map(|()| notes));
    }

    /// Prints and counts the result of a test that has just ended.
    pub fn add(&self, label: TestLabel, started: Instant, outcome: anyhow::Result<TestNotes>) {
        self.add_with_logs(label, started, outcome, &[records::work_dir()]);
    }

    /// The same for a test whose hosts were in these directories, and not in that of this process.
    pub fn add_with_logs(
        &self,
        label: TestLabel,
        started: Instant,
        outcome: anyhow::Result<TestNotes>,
        work_dirs: &[PathBuf],
    ) {
        let (status, text, output) = match outcome {
            Err(error) => (TestStatus::Wrong, format!("{error:#}"), format!("{error:#}\n")),
            Ok(notes) if !notes.slow.is_empty() => (TestStatus::Slow, notes.slow.join("; "), notes.output),
            Ok(notes) if !notes.skipped.is_empty() => (TestStatus::Skip, notes.skipped.join("; "), notes.output),
            Ok(notes) => (TestStatus::Pass, notes.summary.unwrap_or_default(), notes.output),
        };
        let mut result =
            TestResult { status, label, seconds: started.elapsed().as_secs_f64(), text, record: String::new() };

        if status.is_failure() {
            if let (None, Some(seed)) = (seeds::last_named(&result.label.repeat), seeds::last_named(&output)) {
                result.label.repeat = format!("SEED={seed} {}", result.label.repeat);
            }
            result.record = match records::write(&self.records, &result, &output, work_dirs) {
                Ok(directory) => directory.display().to_string(),
                Err(error) => format!("could not be written: {error}"),
            };
        }
        self.record(&result);
    }

    pub(crate) fn record(&self, result: &TestResult) {
        let mut totals = self.totals();
        match result.status {
            TestStatus::Pass => totals.passed += 1,
            TestStatus::Skip => totals.skipped += 1,
            TestStatus::Wrong | TestStatus::Slow => totals.failed.push(result.label.name.clone()),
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

/// The error of a test that has panicked with this value.
pub fn panic_error(panic: &(dyn Any + Send)) -> anyhow::Error {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    anyhow!("panicked: {}", text.unwrap_or_default())
}

/// The end of a suite's `main`. An error goes to standard output, like the rest of the report.
pub fn exit_code(outcome: anyhow::Result<()>) -> ExitCode {
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    println!("error: {error:#}");
    ExitCode::FAILURE
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::notes::record_skip;

    #[test]
    fn a_skip_is_no_pass_and_hides_no_failure() {
        let records = tempfile::tempdir().unwrap();
        let report = TestReport::writing_to(4, None, records.path().to_owned());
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
    fn each_failure_has_a_record_that_outlives_its_hosts() {
        let root = tempfile::tempdir().unwrap();
        let [results, records, lane] = ["results", "records", "lane"].map(|name| root.path().join(name));
        let report = TestReport::writing_to(2, Some(results.clone()), records);
        let slow = Ok(TestNotes::from_output("SEED=7\nTOO SLOW: why"));

        for (verdict, outcome) in [("slow", slow), ("wrong", Err(anyhow!("why\nSEED=6\nSEED=7")))] {
            fs::create_dir_all(lane.join("server")).unwrap();
            fs::write(lane.join("server/coracle.log"), verdict).unwrap();
            let label = TestLabel { name: "pods::start".to_owned(), repeat: "again".to_owned() };
            report.add_with_logs(label, Instant::now(), outcome, std::slice::from_ref(&lane));
            fs::remove_dir_all(&lane).unwrap();
        }

        let results = fs::read_to_string(results).unwrap();
        for (number, verdict) in ["slow", "wrong"].into_iter().enumerate() {
            let (_, record) = results.lines().nth(number).unwrap().rsplit_once('\t').unwrap();
            let read = |file| fs::read_to_string(format!("{record}/{file}")).unwrap();
            let expected =
                format!("test: pods::start\nverdict: {verdict}\nseed: 7\ncause: why\nrepeat: SEED=7 again\n");
            assert_eq!(read("record.txt"), expected);
            assert_eq!(read("server/coracle.log"), verdict);
            assert!(read("output.log").contains("SEED=7"));
        }
        assert_eq!(report.finish().unwrap_err().to_string(), "these tests failed: pods::start, pods::start");
    }

    #[test]
    fn a_suite_without_tests_fails() {
        assert!(TestReport::new(0).finish().is_err());
    }
}
