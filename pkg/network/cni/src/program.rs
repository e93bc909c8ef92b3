//! Runs nft and the programs of firewalls.

use std::process::{Command, Stdio};

/// Also finds the program in the directories for administrators, which PATH lacks after `su`.
pub fn command(program: &str) -> Command {
    let mut path = std::env::var_os("PATH").filter(|path| !path.is_empty()).unwrap_or_else(|| "/usr/bin".into());
    path.push(":/usr/local/sbin:/usr/sbin:/sbin");
    // A changed PATH would make the standard library fork this large process.
    let found = std::env::split_paths(&path).map(|directory| directory.join(program)).find(|file| file.is_file());
    Command::new(found.unwrap_or_else(|| program.into()))
}

/// The output of a program; `None` if it is missing or fails.
pub fn answer(program: &str, arguments: &[&str]) -> Option<String> {
    let mut command = command(program);
    command.args(arguments).stdin(Stdio::null()).stderr(Stdio::null());
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}
