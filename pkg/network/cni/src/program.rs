//! Runs nft and the programs of firewalls.

use std::io::{self, Write as _};
use std::process::Stdio;

use component_base::programs::command;

/// The output of a program; `None` if it is missing or fails.
pub fn answer(program: &str, arguments: &[&str]) -> Option<String> {
    let mut command = command(program);
    command.args(arguments).stdin(Stdio::null()).stderr(Stdio::null());
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a program with this standard input. If it fails, the error has its message.
pub(crate) fn feed(program: &str, arguments: &[&str], input: &str) -> io::Result<()> {
    let mut command = command(program);
    let mut child =
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    // If the program exits early, its own message says more than the broken pipe.
    let written = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output()?;
    if output.status.success() {
        written
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))
    }
}
