//! Runs whole suites as the jobs of one pool, and reports their tests as one suite.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Instant;

use anyhow::{Context as _, anyhow};

use crate::lanes::end_with_parent;
use crate::report::TestReport;
use crate::results::{JOB, RESULTS_FILE, TestLabel, TestResult, TestStatus, is_job};

/// The start of a suite's `main`. If a pool has started this process, it ends with that pool.
pub fn end_with_pool() {
    if is_job() {
        end_with_parent();
    }
}

/// A process that gives its results to a [`TestReport`].
pub struct PoolJob {
    pub label: TestLabel,
    /// The number of results that it must give.
    pub tests: usize,
    pub command: Command,
}

/// What a job has said so far.
#[derive(Default)]
struct JobProgress {
    reported: usize,
    has_failure: bool,
    /// Its other lines since the last result.
    output: String,
}

impl PoolJob {
    /// Adds each result to `report` as it comes. A job that fails in another way is a failure by itself.
    /// Returns whether nothing has failed.
    pub fn run(self, report: &TestReport) -> bool {
        let Self { label, tests, command } = self;
        let started = Instant::now();
        let mut progress = JobProgress::default();
        let ended = follow(command, report, &mut progress);
        let JobProgress { reported, has_failure, output } = progress;

        let problem = match ended {
            Ok(status) if reported == tests && status.success() => return !has_failure,
            Ok(_) if reported == tests && has_failure => {
                println!("--- the end of {}\n{}", label.name, output.trim_end());
                return false;
            }
            Ok(status) => anyhow!("{status}, after {reported} of {tests} tests\n{}", output.trim_end()),
            Err(error) => error,
        };
        report.expect_one_instead_of(tests.saturating_sub(reported));
        report.add(label, started, Err(problem));
        false
    }
}

fn follow(mut command: Command, report: &TestReport, progress: &mut JobProgress) -> anyhow::Result<ExitStatus> {
    let (output, writer) = std::io::pipe()?;
    command.env(JOB, "1").env_remove(RESULTS_FILE).stdin(Stdio::piped()).stdout(writer.try_clone()?).stderr(writer);
    let mut child = command.spawn().context("starting the job")?;
    // It holds the pipe open.
    drop(command);
    // The wait would close it, and so end the child.
    let _stdin = child.stdin.take();

    for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        let Some(mut result) = TestResult::from_job(&line) else {
            progress.output.extend([&line, "\n"]);
            continue;
        };

        let output = std::mem::take(&mut progress.output);
        if result.status == TestStatus::Fail {
            progress.has_failure = true;
            result.text = format!("{}\n{output}", result.text).trim_end().to_owned();
        }
        progress.reported += 1;
        report.record(&result);
    }
    Ok(child.wait()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_that_ends_without_its_results_fails() {
        let says = |status| format!(r"printf 'RESULT\t{status}\tone\tagain\t1\t\n'");
        for (script, tests, expected) in [
            (says("PASS"), 1, "PASS\tone\tagain\n"),
            (says("FAIL") + "; exit 1", 1, "FAIL\tone\tagain\n"),
            (says("PASS") + "; exit 1", 1, "PASS\tone\tagain\nFAIL\tjob\tall again\n"),
            (says("PASS"), 2, "PASS\tone\tagain\nFAIL\tjob\tall again\n"),
            ("kill -KILL $$".to_owned(), 1, "FAIL\tjob\tall again\n"),
        ] {
            let file = std::env::temp_dir().join(format!("testkit-results-{}", std::process::id()));
            let report = TestReport::with_file(tests, Some(file.clone()));
            let label = TestLabel { name: "job".to_owned(), repeat: "all again".to_owned() };
            let mut command = Command::new("sh");
            command.args(["-c", &script]);

            let is_good = PoolJob { label, tests, command }.run(&report);
            let results = std::fs::read_to_string(&file).unwrap();
            std::fs::remove_file(file).unwrap();
            assert_eq!(results, expected, "{script}");
            assert_eq!((is_good, report.finish().is_ok()), (!expected.contains("FAIL"), is_good), "{script}");
        }
    }
}
