//! Runs whole suites as the jobs of one pool, and reports their tests as one suite.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Instant;

use anyhow::{Context as _, anyhow};

use crate::lanes::{cause_in, end_with_parent};
use crate::report::TestReport;
use crate::results::{JOB, RESULTS_FILE, TestLabel, TestResult, is_job};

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
    /// Where its hosts have their logs.
    pub work_dirs: Vec<PathBuf>,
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
        let Self { label, tests, command, work_dirs } = self;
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
            Ok(status) => {
                let cause = cause_in(&output).unwrap_or_else(|| status.to_string());
                anyhow!("{cause}, after {reported} of {tests} tests\n{}", output.trim_end())
            }
            Err(error) => error,
        };
        report.expect_one_instead_of(tests.saturating_sub(reported));
        report.add_with_logs(label, started, Err(problem), &work_dirs);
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
        if result.status.is_failure() {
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
        let says = |status| format!(r"printf 'RESULT\t{status}\tone\tagain\t1\t\t\n'");
        for (script, tests, expected) in [
            (says("passed"), 1, "PASS\tone\tagain\n"),
            (says("slow") + "; exit 1", 1, "FAIL\tone\tagain\n"),
            (says("passed") + "; exit 1", 1, "PASS\tone\tagain\nFAIL\tjob\tall again\n"),
            (says("passed"), 2, "PASS\tone\tagain\nFAIL\tjob\tall again\n"),
            ("kill -KILL $$".to_owned(), 1, "FAIL\tjob\tall again\n"),
        ] {
            let root = tempfile::tempdir().unwrap();
            let file = root.path().join("results");
            let report = TestReport::writing_to(tests, Some(file.clone()), root.path().to_owned());
            let label = TestLabel { name: "job".to_owned(), repeat: "all again".to_owned() };
            let mut command = Command::new("sh");
            command.args(["-c", &script]);

            let is_good = PoolJob { label, tests, command, work_dirs: Vec::new() }.run(&report);
            let results = std::fs::read_to_string(&file).unwrap();
            let start = |line: &str| line.split('\t').take(3).collect::<Vec<_>>().join("\t") + "\n";
            let results: String = results.lines().map(start).collect();
            assert_eq!(results, expected, "{script}");
            assert_eq!((is_good, report.finish().is_ok()), (!expected.contains("FAIL"), is_good), "{script}");
        }
    }
}
