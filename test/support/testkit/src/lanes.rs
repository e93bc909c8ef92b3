//! Runs several tests at once, each in a child process.

use std::io::Read as _;
use std::num::NonZero;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context as _, ensure};

use crate::notes::TestNotes;
use crate::results::{JOB, RESULTS_FILE, first_statement};

/// Calls `run` with each test and the number of a free lane.
pub fn run_in_lanes<T>(tests: impl Iterator<Item = T> + Send, lanes: NonZero<usize>, run: impl Fn(T, usize) + Sync) {
    let tests = Mutex::new(tests);
    let next = || tests.lock().unwrap_or_else(PoisonError::into_inner).next();
    let run_lane = |lane| std::iter::from_fn(next).for_each(|test| run(test, lane));
    std::thread::scope(|scope| {
        for lane in 0..lanes.get() {
            scope.spawn(move || run_lane(lane));
        }
    });
}

/// Runs a test's process, which should call [`end_with_parent`]. An error contains its output.
pub fn run_child(command: &mut Command) -> anyhow::Result<TestNotes> {
    // Only this process reports.
    command.env_remove(JOB).env_remove(RESULTS_FILE);
    let (mut reader, writer) = std::io::pipe()?;
    let spawned = command.stdin(Stdio::piped()).stdout(writer.try_clone()?).stderr(writer).spawn();
    // The command holds the pipe open.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = spawned.context("starting the test")?;
    // The wait would close it, and so end the child.
    let _stdin = child.stdin.take();

    let mut output = Vec::new();
    reader.read_to_end(&mut output)?;
    let status = child.wait()?;
    let text = String::from_utf8_lossy(&output);
    ensure!(status.success(), "{}\n{}", cause_in(&text).unwrap_or_else(|| status.to_string()), text.trim_end());
    Ok(TestNotes::from_output(&text))
}

/// The last error or panic in a process's output. Logs come before it, and an excerpt of a report may have only the first lines.
pub(crate) fn cause_in(output: &str) -> Option<String> {
    let lines: Vec<&str> = output.lines().collect();
    let at = lines.iter().rposition(|line| line.starts_with("error: ") || line.contains(" panicked at "))?;
    Some(first_statement(lines[at..].join("\n").trim_start_matches("error: ")))
}

/// Ends this process when its parent has ended, which closes standard input.
pub fn end_with_parent() {
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(1);
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn the_parent_learns_of_skips_and_failures() {
        let run = |script| run_child(Command::new("sh").args(["-c", script]));
        let notes = run("echo other; echo '  SKIPPED: btrfs'; echo 'SUMMARY: 3 pods'").unwrap();
        assert_eq!(notes.skipped, ["btrfs"]);
        assert_eq!(notes.summary.unwrap(), "3 pods");
        assert_eq!(run("echo '  TOO SLOW: a start'").unwrap().slow, ["a start"]);
        let panicked = run("echo 'main panicked at a.rs:' >&2; echo why >&2; exit 101").unwrap_err().to_string();
        assert_eq!(panicked.lines().next(), Some("main panicked at a.rs: why"));
        assert_eq!(run("echo why; exit 1").unwrap_err().to_string(), "exit status: 1\nwhy");
        assert!(run("echo log; echo error: why; exit 1").unwrap_err().to_string().starts_with("why\nlog"));
    }

    #[test]
    fn lanes_run_at_once_and_each_test_once() {
        let both_lanes = Barrier::new(2);
        let done = Mutex::new(Vec::new());
        run_in_lanes(0..4, NonZero::new(2).unwrap(), |test, _| {
            both_lanes.wait();
            done.lock().unwrap().push(test);
        });
        let mut done = done.into_inner().unwrap();
        done.sort_unstable();
        assert_eq!(done, [0, 1, 2, 3]);
    }
}
