//! The result of one test, as a line for people, for the file of results, and for a pool.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// Variable with a file to which every result is appended as `STATUS<TAB>name<TAB>detail`. The detail is the command
/// that repeats the test, or the reason of a skip. A failure has three more fields: its verdict, its cause and its record.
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
    Wrong,
    /// The results were right, but one came later than the test claims.
    Slow,
    Skip,
}

impl TestStatus {
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Wrong | Self::Slow)
    }

    pub fn verdict(self) -> &'static str {
        match self {
            Self::Pass => "passed",
            Self::Wrong => "wrong",
            Self::Slow => "slow",
            Self::Skip => "skipped",
        }
    }

    fn word(self) -> &'static str {
        match self {
            Self::Pass => "PASS",
            Self::Wrong | Self::Slow => "FAIL",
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
    /// The directory of a failure's record, or why it has none.
    pub record: String,
}

impl TestResult {
    pub fn cause(&self) -> String {
        first_statement(&self.text)
    }

    pub fn for_people(&self, done: usize, total: usize) -> String {
        let Self { status, label, seconds, text, record } = self;
        let title = format!("{} {} ({seconds:.1} s, {done}/{total})", status.word(), label.name);
        if status.is_failure() {
            return format!("{title}: {}: {text}\n  its record: {record}", status.verdict());
        }
        if text.is_empty() { title } else { format!("{title}: {text}") }
    }

    pub fn for_file(&self) -> String {
        let detail = if self.status == TestStatus::Skip { &self.text } else { &self.label.repeat };
        let line = format!("{}\t{}\t{}", self.status.word(), self.label.name, detail.replace(['\t', '\n'], " "));
        if self.status.is_failure() {
            return format!("{line}\t{}\t{}\t{}\n", self.status.verdict(), self.cause(), self.record);
        }
        line + "\n"
    }

    pub fn for_pool(&self) -> String {
        let TestLabel { name, repeat } = &self.label;
        let text = self.text.replace('\n', LINE_BREAK);
        format!("{RELAYED}{}\t{name}\t{repeat}\t{}\t{}\t{text}", self.status.verdict(), self.seconds, self.record)
    }

    /// Reads [`Self::for_pool`]. Another process may have begun the line.
    pub fn from_job(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.split_once(RELAYED)?.1.splitn(6, '\t').collect();
        let [verdict, name, repeat, seconds, record, text] = fields[..] else { return None };
        let all = [TestStatus::Pass, TestStatus::Wrong, TestStatus::Slow, TestStatus::Skip];
        Some(Self {
            status: all.into_iter().find(|status| status.verdict() == verdict)?,
            label: TestLabel { name: name.to_owned(), repeat: repeat.to_owned() },
            seconds: seconds.parse().ok()?,
            text: text.replace(LINE_BREAK, "\n"),
            record: record.to_owned(),
        })
    }

    pub fn append_to(&self, file: Option<&Path>) -> io::Result<()> {
        let Some(path) = file else { return Ok(()) };
        File::options().create(true).append(true).open(path)?.write_all(self.for_file().as_bytes())
    }
}

/// The first line of a text, with the next one if a colon announces it.
pub(crate) fn first_statement(text: &str) -> String {
    let lines: Vec<&str> = text.lines().take(2).map(str::trim).collect();
    let statement = match lines[..] {
        [first, second] if first.ends_with(':') => format!("{first} {second}"),
        _ => lines.first().copied().unwrap_or_default().to_owned(),
    };
    statement.replace('\t', " ")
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
        let failed = TestResult {
            status: TestStatus::Wrong,
            record: "there".to_owned(),
            label,
            seconds: 1.25,
            text: "a\tb\nc".to_owned(),
        };
        assert_eq!(failed.for_people(2, 7), "FAIL pods::start (1.2 s, 2/7): wrong: a\tb\nc\n  its record: there");
        assert_eq!(failed.for_file(), "FAIL\tpods::start\thack/test --e2e pods::start\twrong\ta b\tthere\n");
        assert_eq!(failed.for_pool().lines().count(), 1);
        assert_eq!(TestResult::from_job(&failed.for_pool()).as_ref(), Some(&failed));

        let skipped = TestResult { status: TestStatus::Skip, ..failed };
        assert_eq!(skipped.for_file(), "SKIP\tpods::start\ta b c\n");
    }
}
