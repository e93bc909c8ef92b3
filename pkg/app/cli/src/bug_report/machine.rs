//! The parts of a bug report that describe this machine.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, ensure};

use super::ReportPart;
use crate::local_service::LocalService;

/// No list of processes is among them, because command lines have secrets.
const COMMANDS: [(&str, &str, &str); 11] = [
    ("machine/version.txt", "coracle", "--version"),
    ("machine/settings.txt", "coracle", "settings"),
    ("machine/check-config.txt", "coracle", "check-config"),
    ("machine/system.txt", "cat", "/proc/version /etc/os-release /proc/uptime /proc/loadavg /proc/meminfo"),
    ("machine/resolv.conf", "cat", "/etc/resolv.conf"),
    ("machine/disks.txt", "df", "-hTl"),
    ("machine/kernel.txt", "dmesg", "--level=emerg,alert,crit,err,warn"),
    ("machine/addresses.txt", "ip", "-details address"),
    ("machine/routes.txt", "ip", "route show table all"),
    ("machine/neighbours.txt", "ip", "neighbour"),
    ("machine/nftables.txt", "nft", "list ruleset"),
];
const JOURNAL: &str = "--unit=coracle --unit=coracle-agent --lines=20000 --output=short-iso-precise --no-pager --quiet";

pub fn parts(log_file: Option<&Path>) -> Vec<ReportPart<'_>> {
    let words = |line: &'static str| line.split(' ').map(OsStr::new).collect::<Vec<_>>();
    let log = match log_file {
        Some(file) => output("tail", [words("-n 20000 --"), vec![file.as_os_str()]].concat()),
        None => output("journalctl", words(JOURNAL)),
    };

    let mut parts: Vec<ReportPart<'_>> = vec![("machine/coracle.log", Box::pin(log))];
    for (name, program, arguments) in COMMANDS {
        parts.push((name, Box::pin(output(program, words(arguments)))));
    }
    parts
}

/// A command that fails after some output, as `check-config` may, still counts.
async fn output(program: &str, arguments: Vec<&OsStr>) -> anyhow::Result<String> {
    let path = if program == "coracle" { std::env::current_exe()? } else { program.into() };
    let running = tokio::process::Command::new(path).args(arguments).stdin(Stdio::null()).kill_on_drop(true).output();
    let output = running.await.with_context(|| format!("cannot run {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() || !output.stdout.is_empty(), "{}", errors.trim());
    Ok(format!("{}{errors}", String::from_utf8_lossy(&output.stdout)))
}

/// The tokens and passwords of this machine's service, which may have any form.
pub fn secrets() -> Vec<String> {
    let Ok(mut service) = LocalService::only(None) else { return Vec::new() };
    service.settings.add_those_of_cluster();
    let flags = service.settings.values.values().filter(|value| value.is_secret);
    let mut secrets: Vec<String> = flags.flat_map(|value| value.texts.clone()).collect();

    let files = ["token-file", "agent-token-file"].map(|key| service.setting(key).into());
    for file in files.into_iter().chain([service.data_dir().join("server/token")]).filter(|file| file.is_file()) {
        secrets.extend(std::fs::read(file).map(|bytes| apimachinery::text::decode(&bytes).trim().to_owned()));
    }
    let inner: Vec<_> = secrets.iter().filter_map(|text| Some(pki::JoinToken::parse(text).ok()?.secret)).collect();
    [secrets, inner].concat()
}
