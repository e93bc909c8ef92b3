//! Starts this program again in the same process, which needs no service manager.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, WaitOptions, waitpid};

const CHECK_LIMIT: Duration = Duration::from_secs(60);

/// The installed program, also if an upgrade has replaced its file. `/proc/self/exe` would rename the process.
fn program() -> std::io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    Ok(path.to_str().and_then(|text| text.strip_suffix(" (deleted)")).map_or_else(|| path.clone(), PathBuf::from))
}

/// Checks the files that the program would read.
pub async fn check() -> anyhow::Result<()> {
    let mut command = tokio::process::Command::new(program()?);
    command.args(["check-start", "--"]).args(std::env::args_os().skip(1)).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(CHECK_LIMIT, command.output()).await?.context("cannot run the binary")?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("error: ")
    );
    Ok(())
}

/// Returns only with an error.
pub fn now() -> anyhow::Result<()> {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    Err(std::process::Command::new(program()?).arg0(name).args(arguments).exec()).context("cannot restart")
}

/// containerd and the guard outlive [`now`] as children, and would end as zombies. Call this before starting any process.
pub fn reap_earlier_children() {
    let children = std::fs::read_to_string(format!("/proc/self/task/{}/children", std::process::id()));
    for child in children.unwrap_or_default().split(' ').filter_map(|id| Pid::from_raw(id.parse().ok()?)) {
        std::thread::spawn(move || waitpid(Some(child), WaitOptions::empty()));
    }
}
