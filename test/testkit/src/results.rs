//! The result of one test, as a line for people, for the file of results, and for a pool.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// Variable with a file to which every result is appended as `STATUS<TAB>name<TAB>detail`. The detail is the command
/// that repeats the test, or the reason of a skip.
pub(crate) const RESULTS_FILE: &str = "CORACLE_RESULTS";
/// Begins the line in which a job tells its pool of a result.
const RELAYED: &str = "RESULT\t";
/// Stands for a line break in that line.
const LINE_BREAK: &str = "\u{1e}";
/// Set in the process of a pool's job.
pub(crate) const JOB: &str = "CORACLE_POOL_JOB";

pub(crate) fn is_job() -> bool {
    std::env::var_os(JOB).is_some()
}

/// How reports speak of a test.
#[derive(Clone, Debug, PartialEq)]
pub struct TestLabel {
    pub name: String,
    /// The command that runs it again.
    pub repeat: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum TestStatus {
    Pass,
    Fail,
    Skip,
}

impl TestStatus {
    fn word(self) -> &'static str {
        match self {
            Self::Pass => "PASS",
            Self::Fail => "FAIL",
            Self::Skip => "SKIP",
        }
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct TestResult {
    pub status: TestStatus,
    pub label: TestLabel,
    pub seconds: f64,
    /// The error, the reason of the skip, or a summary.
    pub text: String,
}

impl TestResult {
    pub fn for_people(&self, done: usize, total: usize) -> String {
        let colon = if self.text.is_empty() { "" } else { ": " };
        format!(
            "{} {} ({:.1} s, {done}/{total}){colon}{}",
            self.status.word(),
            self.label.name,
            self.seconds,
            self.text
        )
    }

    pub fn for_file(&self) -> String {
        let detail = if self.status == TestStatus::Skip { &self.text } else { &self.label.repeat };
        format!("{}\t{}\t{}\n", self.status.word(), self.label.name, detail.replace(['\t', '\n'], " "))
    }

    pub fn for_pool(&self) -> String {
        let TestLabel { name, repeat } = &self.label;
        let text = self.text.replace('\n', LINE_BREAK);
        format!("{RELAYED}{}\t{name}\t{repeat}\t{}\t{text}", self.status.word(), self.seconds)
    }

    /// Reads [`Self::for_pool`]. Another process may have begun the line.
    pub fn from_job(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.split_once(RELAYED)?.1.splitn(5, '\t').collect();
        let [word, name, repeat, seconds, text] = fields[..] else { return None };
        Some(Self {
            status: [TestStatus::Pass, TestStatus::Fail, TestStatus::Skip].into_iter().find(|it| it.word() == word)?,
            label: TestLabel { name: name.to_owned(), repeat: repeat.to_owned() },
            seconds: seconds.parse().ok()?,
            text: text.replace(LINE_BREAK, "\n"),
        })
    }

    pub fn append_to(&self, file: Option<&Path>) -> io::Result<()> {
        let Some(path) = file else { return Ok(()) };
        File::options().create(true).append(true).open(path)?.write_all(self.for_file().as_bytes())
    }
}

pub(crate) fn results_file() -> Option<PathBuf> {
    std::env::var_os(RESULTS_FILE).filter(|path| !path.is_empty()).map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_has_a_line_for_each_reader() {
        let label = TestLabel { name: "pods::start".to_owned(), repeat: "hack/test --e2e pods::start".to_owned() };
        let failed = TestResult { status: TestStatus::Fail, label, seconds: 1.25, text: "a\tb\nc".to_owned() };
        assert_eq!(failed.for_people(2, 7), "FAIL pods::start (1.2 s, 2/7): a\tb\nc");
        assert_eq!(failed.for_file(), "FAIL\tpods::start\thack/test --e2e pods::start\n");
        assert_eq!(failed.for_pool().lines().count(), 1);
        assert_eq!(TestResult::from_job(&failed.for_pool()).as_ref(), Some(&failed));

        let skipped = TestResult { status: TestStatus::Skip, ..failed };
        assert_eq!(skipped.for_file(), "SKIP\tpods::start\ta b c\n");
    }
}
