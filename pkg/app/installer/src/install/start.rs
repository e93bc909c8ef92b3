//! Starts the installed service.

use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use component_base::programs::answer;

use super::checks::FutureService;
use super::{Installation, advice, closing, say};
use crate::service::{Role, Service, ServiceManager, systemctl};
use crate::{NETWORK_MANAGER_FILE, UNMANAGED};

const REPORT_EVERY: Duration = Duration::from_secs(30);

pub fn service(installation: &Installation, future: &FutureService) -> anyhow::Result<()> {
    let service = installation.service;
    reload(service)?;
    if !installation.has_option("SKIP_ENABLE") {
        service.enable()?;
    }
    remove_newer_rules(installation)?;

    if future.has_node() {
        keep_network_manager_away(installation)?;
    }
    // Before the start, because a server cannot join through a closed firewall.
    if future.is_new || installation.installed.is_none() {
        for line in advice::on_firewall(service.role).into_iter().chain(advice::on_host(future)) {
            say(&line);
        }
    }
    let path = installation.variables.get("PATH").map_or("", String::as_str);
    if installation.installed.is_none() && !std::env::split_paths(path).any(|listed| listed == installation.bin_dir) {
        say(&format!(
            "the binaries are in {}; add it to your PATH: export PATH=$PATH:{}",
            installation.bin_dir.display(),
            shlex::try_quote(&installation.bin_dir.to_string_lossy())?
        ));
    }
    if installation.has_option("SKIP_START") {
        say(&format!("installed; start it with: {}", service.start_command()));
        return Ok(());
    }

    say(&format!("starting {} and waiting until it is ready", service.name()));
    if let Err(error) = restart_and_report(service) {
        say(&format!(
            "{} is installed, and keeps trying. Run install.sh again with the right settings, or coracle-uninstall",
            service.name()
        ));
        return Err(error);
    }
    say(&format!("{} is ready", service.name()));
    if service.role == Role::Server {
        fetch_kubectl(installation);
    }
    Ok(())
}

/// Lets the service manager read the files of the service.
pub fn reload(service: Service) -> anyhow::Result<()> {
    if service.manager == ServiceManager::Systemd {
        systemctl(&["daemon-reload"])?;
    }
    Ok(())
}

/// The wait has no limit, because a server waits for the others of its cluster. So it shows what the service is doing.
fn restart_and_report(service: Service) -> anyhow::Result<()> {
    let (waiting, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(REPORT_EVERY) == Err(RecvTimeoutError::Timeout) {
                say(&format!("still waiting for {}{}", service.name(), last_words(&service.end_of_log())));
            }
        });
        let outcome = service.restart();
        drop(waiting);
        outcome
    })
}

/// Failed connections follow the line that says what the service waits for, and would hide it.
fn last_words(log: &str) -> String {
    let last = |part: &str| log.lines().rfind(|line| line.contains(part) && !line.trim().is_empty());
    last(": waiting ").or_else(|| last("")).map(|line| format!("; its log says: {line}")).unwrap_or_default()
}

/// Up to 0.6.0, nothing would mark the packets for pods, or follow the isolation of pods on the bridge.
fn remove_newer_rules(installation: &Installation) -> anyhow::Result<()> {
    if cni::perimeter::is_in_force() && !closing::is_done_by(&installation.archive.program()) {
        installation.service.stop()?;
        cni::perimeter::remove()?;
        answer("nft", &["delete", "table", "bridge", "coracle_policy"]);
    }
    Ok(())
}

fn keep_network_manager_away(installation: &Installation) -> anyhow::Result<()> {
    let file = Path::new(NETWORK_MANAGER_FILE);
    if file.parent().is_some_and(Path::is_dir) && !file.exists() {
        installation.put(file, 0o644, UNMANAGED.as_bytes())?;
        answer("nmcli", &["general", "reload", "conf"]);
    }
    Ok(())
}

/// The first call of `coracle kubectl` may have to download that program.
fn fetch_kubectl(installation: &Installation) {
    if component_base::programs::is_installed("kubectl") {
        return;
    }

    let mut command = Command::new(installation.program());
    if let Ok(output) = command.args(["kubectl", "version", "--client"]).env_remove("KUBECONFIG").output()
        && !output.status.success()
    {
        say(String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("error: "));
    }
}
