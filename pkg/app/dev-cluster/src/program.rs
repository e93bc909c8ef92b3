//! Runs other programs.

use std::ffi::OsStr;
use std::process::Stdio;

use anyhow::{Context as _, bail};
use tokio::process::Command;

use crate::caller;

/// Also finds the program in the directories for administrators.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin".into());
    path.push(":/usr/local/sbin:/usr/sbin:/sbin");
    let mut command = Command::new(program);
    command.env("PATH", path).stdin(Stdio::null());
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
