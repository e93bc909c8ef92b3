//! Runs nft and the programs of firewalls.

use std::io::{self, Write as _};
use std::process::Stdio;

use component_base::programs::command;

/// The output of a program; `None` if it is missing or fails.
pub fn answer(program: &str, arguments: &[&str]) -> Option<String> {
    output(program, arguments).ok()
}

/// The output of a program. An error names the command and says how it has ended.
pub(crate) fn output(program: &str, arguments: &[&str]) -> io::Result<String> {
    let line = format!("`{program} {}`", arguments.join(" "));
    let ran = command(program).args(arguments).stdin(Stdio::null()).output();
    let output = ran.map_err(|error| io::Error::new(error.kind(), format!("cannot run {line}: {error}")))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        let reason = message.lines().next().unwrap_or("it printed no reason");
        return Err(io::Error::other(format!("{line} has ended with {}: {reason}", output.status)));
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_a_signal_ends_has_no_output() {
        let error = output("sh", &["-c", "echo table; kill -KILL $$"]).unwrap_err();
        assert!(error.to_string().contains("has ended with signal: 9"), "{error}");
    }
}
