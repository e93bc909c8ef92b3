//! Reads the verdicts of `coracle status`, and follows printed remedies to the letter.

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
    let output = witness.command(&binary()).args(["status", "--strict", "-o", "json"]).output()?;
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

/// Runs the first command in backticks that begins with `start`, and returns its output. Hosts have no systemd, so
/// `systemctl` acts on the launched process.
pub fn follow(host: &mut Host, remedy: &str, start: &str) -> anyhow::Result<String> {
    let command = remedy.split('`').skip(1).step_by(2).find(|command| command.starts_with(start));
    let command = command.with_context(|| format!("no command begins with {start:?} in {remedy:?}"))?;
    let own_unit = if host.launched().starts_with("agent") { "coracle-agent" } else { "coracle" };

    let mut printed = String::new();
    for part in command.split(" && ") {
        if let ["systemctl", verb @ ("start" | "stop" | "restart"), unit] = part.split(' ').collect::<Vec<_>>()[..] {
            ensure!(unit == own_unit, "{} has no unit {unit}", host.name);
            control(host, verb)?;
            continue;
        }

        let script = format!("coracle() {{ '{}' \"$@\"; }}; {part}", binary().display());
        let output = host.command("sh".as_ref()).args(["-ec", &script]).output()?;
        ensure!(output.status.success(), "{part} on {}: {}", host.name, String::from_utf8_lossy(&output.stderr));
        printed.push_str(&String::from_utf8_lossy(&output.stdout));
    }
    Ok(printed)
}

fn control(host: &mut Host, verb: &str) -> anyhow::Result<()> {
    if host.check_alive().is_err() {
        host.kill()?;
    }

    if verb != "start" {
        host.signal("CONT")?;
        host.terminate()?;
    }

    if verb != "stop" && host.pid() == 0 {
        host.relaunch()?;
    }
    Ok(())
}
