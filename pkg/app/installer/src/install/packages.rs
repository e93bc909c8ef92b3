//! Installs missing programs with the machine's package manager.

use std::process::Command;

use anyhow::{bail, ensure};
use component_base::programs::{self, answer, is_installed};

use super::checks::FutureService;
use super::{Installation, say};
use crate::run;

/// Each program with its package. Only missing programs count: Docker's package has containerd and runc, and conflicts with
/// those of the distribution.
const PACKAGES: [(&str, &str); 3] = [("containerd", "containerd"), ("runc", "runc"), ("nft", "nftables")];
/// A new machine often upgrades itself, and holds apt's lock.
const MANAGERS: [&str; 5] = [
    "apt-get -qq -o DPkg::Lock::Timeout=600 -o DPkg::Use-Pty=0 install --no-install-recommends --no-remove --no-upgrade ca-certificates",
    "dnf --quiet --assumeyes install",
    "zypper --quiet --non-interactive install",
    "pacman --sync --needed --noconfirm",
    "apk add --quiet",
];

pub fn install_missing(installation: &Installation, future: &FutureService, bundled: &[&str]) -> anyhow::Result<()> {
    let is_missing = |program: &str| {
        let earlier = programs::bundle_beside(&installation.bin_dir).join("bin").join(program);
        future.needs(program) && !is_installed(program) && !bundled.contains(&program) && !earlier.exists()
    };
    let missing =
        || Vec::from_iter(PACKAGES.iter().filter(|(program, _)| is_missing(program)).map(|(_, package)| *package));
    let wanted = missing();
    if wanted.is_empty() && !is_missing("crun") || installation.has_option("SKIP_PACKAGES") {
        return Ok(());
    }

    say(&format!("installing the packages {}", if wanted.is_empty() { "crun".to_owned() } else { wanted.join(" ") }));
    if is_installed("apt-get") {
        // One source that fails does not matter if another has the packages.
        let _ = run(programs::command("apt-get").args(["-qq", "update"]));
    }
    // A fresh image has no lists. Refreshing those of a used system would make a partial upgrade, which Arch does not support.
    if is_installed("pacman") && !std::path::Path::new("/var/lib/pacman/sync/core.db").exists() {
        let _ = run(programs::command("pacman").args(["--sync", "--refresh"]));
    }
    // One at a time, because the package of containerd may bring runc along.
    for package in &wanted {
        if missing().contains(package) && run(&mut install_command(package)?).is_err() {
            break;
        }
    }
    ensure!(
        missing().is_empty(),
        "cannot install the packages {}: install them yourself and run install.sh again, or use the full archive, which has them",
        missing().join(" ")
    );

    // The package starts a containerd that nothing uses, because Coracle has its own.
    if wanted.contains(&"containerd") {
        answer("systemctl", &["--quiet", "disable", "--now", "containerd.service"]);
    }
    // A node works without it.
    if is_missing("crun") {
        let _ = install_command("crun").map(|mut command| command.output());
    }
    Ok(())
}

fn install_command(package: &str) -> anyhow::Result<Command> {
    let mut managers = MANAGERS.iter().filter_map(|line| line.split_once(' '));
    let Some((program, arguments)) = managers.find(|(program, _)| is_installed(program)) else {
        bail!("this machine has no package manager to install {package} with: use the full archive, which has it");
    };

    let mut command = programs::command(program);
    // Ubuntu's needrestart would restart other services.
    command
        .args(arguments.split(' '))
        .arg(package)
        .env("DEBIAN_FRONTEND", "noninteractive")
        .env("NEEDRESTART_SUSPEND", "1");
    Ok(command)
}
