//! Reads the verdicts of `coracle status`, and follows printed remedies to the letter.

pub(super) mod broken_servers;
pub(super) mod data;
pub(super) mod time;

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use testkit::Wait;

use super::Host;
use crate::host::binary;

const PACE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Verdict {
    pub subject: String,
    pub reason: String,
    /// With its evidence.
    pub message: String,
    pub remedy: String,
}

pub fn verdicts(witness: &Host) -> anyhow::Result<Vec<Verdict>> {
    let output = shell(witness, "coracle status --strict -o json").output()?;
    let status: Value =
        serde_json::from_slice(&output.stdout).with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
    let problems = status["allProblems"].as_array().context("the status has no list")?;
    ensure!(output.status.success() == problems.is_empty(), "{} for {problems:?}", output.status);
    ensure!(problems.iter().all(|problem| problem["remedy"] != ""), "a remedy is missing: {problems:?}");

    let read = |problem: &Value| {
        let text = |field: &str| problem[field].as_str().unwrap_or_default().to_owned();
        Verdict { subject: text("subject"), reason: text("reason"), message: text("message"), remedy: text("remedy") }
    };
    Ok(problems.iter().map(read).collect())
}

/// Waits for a verdict on `subject` whose message has `text`. The subject of the whole cluster is empty.
pub fn verdict(witness: &Host, subject: &str, text: &str) -> anyhow::Result<Verdict> {
    let (mut all, position) = Wait::every(PACE).until_blocking(|| {
        let all = verdicts(witness)?;
        let position = all.iter().position(|it| it.subject == subject && it.message.contains(text));
        let position = position.with_context(|| format!("no verdict on {subject:?} has {text:?}: {all:?}"))?;
        Ok((all, position))
    })?;

    let found = all.remove(position);
    println!("    {}\n      {}", found.message, found.remedy);
    ensure!(subject.is_empty() || all.iter().all(|it| it.subject != subject), "{subject} is named again: {all:?}");
    Ok(found)
}

pub fn until_clean(witness: &Host) -> anyhow::Result<()> {
    Wait::every(PACE).until_blocking(|| {
        let all = verdicts(witness)?;
        ensure!(all.is_empty(), "the status has {all:?}");
        Ok(())
    })
}

/// Waits until the cluster has one verdict, which has this reason and this text.
pub fn only(witness: &Host, subject: &str, reason: &str, text: &str) -> anyhow::Result<Verdict> {
    // Its reason and its remedy can change while other faults end, such as a lost quorum.
    let found = Wait::every(PACE).until_blocking(|| {
        let mut all = verdicts(witness)?;
        let is_it = |it: &Verdict| it.subject == subject && it.reason == reason && it.message.contains(text);
        ensure!(matches!(&all[..], [it] if is_it(it)), "{reason} of {subject:?} with {text:?} is not all of {all:?}");
        Ok(all.remove(0))
    })?;
    println!("    {}\n      {}", found.message, found.remedy);
    Ok(found)
}

fn commands(remedy: &str) -> impl Iterator<Item = &str> {
    remedy.split('`').skip(1).step_by(2)
}

fn command_in<'a>(remedy: &'a str, start: &str) -> anyhow::Result<&'a str> {
    let command = commands(remedy).find(|command| command.starts_with(start));
    command.with_context(|| format!("no command begins with {start:?} in {remedy:?}"))
}

/// The service that a command restarts. Without a service manager, a remedy names only the process.
fn restarted_by(command: &str) -> Option<&str> {
    match command.split(' ').collect::<Vec<_>>()[..] {
        ["systemctl", "restart", service] | ["rc-service", service, "restart"] => Some(service),
        ["coracle", "server"] => Some("coracle"),
        ["coracle", "agent"] => Some("coracle-agent"),
        _ => None,
    }
}

fn shell(host: &Host, line: &str) -> Command {
    let mut shell = host.command("sh".as_ref());
    shell.args(["-ec", &format!("coracle() {{ '{}' \"$@\"; }}; {line}", binary().display())]);
    shell.envs(host.environment.iter().cloned());
    shell
}

/// Runs the first command in backticks that begins with `start`, and returns its output. Hosts have no service manager, so
/// a restart acts on the launched process.
pub fn follow(host: &mut Host, remedy: &str, start: &str) -> anyhow::Result<String> {
    let command = command_in(remedy, start)?;
    if let Some(service) = restarted_by(command) {
        let own = if host.launched().starts_with("agent") { "coracle-agent" } else { "coracle" };
        ensure!(service == own, "{} has no service {service}", host.name);
        return launch_again(host).map(|()| String::new());
    }

    let output = shell(host, &command.replace(" && ", "; ")).output()?;
    ensure!(output.status.success(), "{command} on {}: {}", host.name, String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Follows the restart in a remedy, whichever service manager that is for.
pub fn restart(host: &mut Host, remedy: &str) -> anyhow::Result<()> {
    let command = commands(remedy).find(|command| restarted_by(command).is_some());
    follow(host, remedy, command.with_context(|| format!("{remedy:?} has no restart"))?).map(drop)
}

/// The command must print `text`.
pub fn shows(host: &mut Host, found: &Verdict, start: &str, text: &str) -> anyhow::Result<()> {
    let printed = follow(host, &found.remedy, start)?;
    ensure!(printed.contains(text), "{}: no {text:?} in {printed}", found.remedy);
    Ok(())
}

/// Follows a command that asks a question; `--yes` stands for the answer. It may also ask to start the server.
pub fn agree(host: &mut Host, remedy: &str, start: &str) -> anyhow::Result<()> {
    let line = format!("{} --yes 2>&1", command_in(remedy, start)?);
    let mut child = shell(host, &line).stdout(Stdio::piped()).spawn()?;
    for said in BufReader::new(child.stdout.take().context("no output")?).lines() {
        let said = said?;
        println!("      {said}");
        if said.contains("the server as usual") {
            launch_again(host)?;
        }
    }
    ensure!(child.wait()?.success(), "{line} has failed on {}", host.name);
    Ok(())
}

fn launch_again(host: &mut Host) -> anyhow::Result<()> {
    if host.check_alive().is_err() {
        host.kill()?;
    }
    host.signal("CONT")?;
    host.terminate()?;
    host.relaunch()
}

pub(super) fn drop_packets(host: &Host, packets: &str) -> anyhow::Result<()> {
    let chain = "add chain inet fault in { type filter hook prerouting priority raw ; }";
    host.run(&format!("nft add table inet fault ; {chain} ; add rule inet fault in {packets} drop")).map(drop)
}
