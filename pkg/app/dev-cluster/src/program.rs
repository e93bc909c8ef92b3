//! Runs other programs.

use std::ffi::OsStr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::io::unix::AsyncFd;
use tokio::process::Command;

use crate::caller;

/// Also finds the program in the directories for administrators.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", component_base::programs::search_path()).stdin(Stdio::null());
    command
}

/// sudo asks for its password on the terminal, whatever the standard streams are.
pub(crate) fn as_root(program: impl AsRef<OsStr>) -> Command {
    if caller::is_root() {
        return command(program);
    }
    let mut sudo = command("sudo");
    sudo.arg(program);
    sudo
}

/// Lets sudo ask for its password once, before commands run side by side or a spinner hides the question.
pub(crate) async fn authorize() -> anyhow::Result<()> {
    if !caller::is_root() {
        output(&mut as_root("true")).await.context("this needs root, or a Docker that this user may use")?;
    }
    Ok(())
}

/// The standard output. An error has the program's own message.
pub(crate) async fn output(command: &mut Command) -> anyhow::Result<String> {
    let words = std::iter::once(command.as_std().get_program()).chain(command.as_std().get_args().take(2));
    let name = words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ");
    let output = command.output().await.with_context(|| format!("cannot run {name}"))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        bail!("{name}: {}", message.trim().trim_start_matches("error: "));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns false if the process still runs after the limit.
// The condition of the deprecated `AsyncFd::new` holds: an `OwnedFd` stays open as long as its owner.
#[allow(deprecated)]
pub(crate) async fn wait_for_end(process: Pid, limit: Duration) -> bool {
    let Ok(Ok(process)) = pidfd_open(process, PidfdFlags::NONBLOCK).map(AsyncFd::new) else { return true };
    tokio::time::timeout(limit, process.readable()).await.is_ok()
}
