//! Runs nftables transactions with the `nft` program.

use std::io::Write as _;
use std::process::Stdio;

use component_base::programs;

use crate::Error;

/// Applies a script atomically.
pub fn apply(script: &str) -> Result<(), Error> {
    let started = programs::command("nft")
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = started.map_err(|e| Error::Nft(format!("{e}; install the nftables package")))?;
    // If nft exits early, its own message says more than the broken pipe.
    let written = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(script.as_bytes()));
    let output = child.wait_with_output().map_err(|e| Error::Nft(e.to_string()))?;
    if output.status.success() {
        return written.map_err(|e| Error::Nft(e.to_string()));
    }
    Err(Error::Nft(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}
