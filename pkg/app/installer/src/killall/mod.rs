//! `coracle-killall`: stops a node with its pods, containerd, mounts, interfaces and rules. The data stays.

mod network;
pub(crate) mod pods;
pub(crate) mod processes;
mod sysctls;

use std::path::{Path, PathBuf};

use anyhow::bail;
use component_base::cleanup::{Unmount, remove_tree, unmount_below};
use rustix::process::Signal;

use self::processes::{Process, stop, terminate};
use crate::directories::{NodeDirectories, mounts_inside, resolved};
use crate::service::{Role, Service, ServiceManager};
use crate::{entries, tell};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillScope {
    Everything,
    /// This node's server or agent has ended already, and another one may run here.
    Pods,
    /// Only the interfaces, rules and sysctls of a stopped node.
    Network,
}

pub fn run(directories: &NodeDirectories, scope: KillScope) -> anyhow::Result<()> {
    if scope == KillScope::Network {
        return network::remove(directories);
    }
    if scope == KillScope::Everything {
        stop_service()?;
        stop(&Process::matching(Process::is_relay)?, Signal::KILL, 10);
    }

    pods::stop_all(directories)?;
    pods::remove_networks(directories)?;
    let still_mounted = unmount(directories)?;
    stop_guard(&directories.run)?;
    network::remove(directories)?;
    if let Some(mount) = still_mounted.first() {
        bail!("{} is still mounted; reboot the machine, and run this again", mount.display());
    }

    for entry in entries(&directories.run)? {
        if let Err(error) = remove_tree(&entry) {
            tell(&format!("{} stays: {error}", entry.display()));
        }
    }
    Ok(())
}

fn stop_service() -> anyhow::Result<()> {
    let running = ServiceManager::running().into_iter();
    for service in running.flat_map(|manager| Role::ALL.map(|role| Service { manager, role })) {
        let is_of_package = service.manager == ServiceManager::Systemd
            && Path::new("/usr/lib/systemd/system").join(service.unit()).exists();
        if (service.is_installed() || is_of_package)
            && let Err(error) = service.stop()
        {
            tell(&format!("cannot stop {}: {error:#}", service.name()));
        }
    }

    // It may have been started by hand.
    terminate(&Process::matching(Process::is_node)?, 20);
    Ok(())
}

/// Returns the mounts that are left. The directories themselves may be disks of the machine.
fn unmount(directories: &NodeDirectories) -> anyhow::Result<Vec<PathBuf>> {
    let of_data = ["kubelet/pods", "kubelet/plugins", "containerd/tmpmounts"];
    let of_data = of_data.map(|part| directories.data.join("agent").join(part));

    let mut left = Vec::new();
    for directory in [&directories.run].into_iter().chain(&of_data) {
        let directory = resolved(directory)?;
        for entry in entries(&directory)? {
            // One failure must not keep the other mounts. The table shows it.
            let _ = unmount_below(&entry, Unmount::Completely).or_else(|_| unmount_below(&entry, Unmount::Lazily));
        }
        left.extend(mounts_inside(&directory)?);
    }
    Ok(left)
}

/// The guard of pods with permits stops the watchdog when it finds them gone and unmounted. It needs its directory for that.
fn stop_guard(run_dir: &Path) -> anyhow::Result<()> {
    let is_guard =
        |process: &Process| process.is_named("coracle") && process.has_option("guard", &run_dir.join("guard"));
    stop(&Process::matching(is_guard)?, Signal::TERM, 10);
    Ok(())
}
