//! Runs a command at a pseudo-terminal, and types the answers to its questions.

use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};

/// `script` runs the program of that name, on the machine of your choice. The command `line` must end with `code`, and show
/// all `parts`.
pub fn converse(mut script: Command, line: &str, answers: &str, code: i32, parts: &[&str]) -> anyhow::Result<()> {
    let limited = format!("timeout --foreground {} {line}", testkit::HANG_LIMIT.as_secs());
    script.args(["--quiet", "--return", "--command", &limited, "/dev/null"]);
    let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut keyboard = child.stdin.take().context("no input")?;
    writeln!(keyboard, "{answers}")?;

    let output = child.wait_with_output()?;
    let shown = String::from_utf8_lossy(&output.stdout);
    println!("$ {}\n{shown}", line.split(" --token").next().unwrap_or_default());
    ensure!(output.status.code() == Some(code), "it ends with {}", output.status);
    ensure!(parts.iter().all(|part| shown.contains(part)), "it does not show {parts:?}");
    Ok(())
}
