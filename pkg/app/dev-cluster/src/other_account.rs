//! A person has clusters under two accounts: their own, and root's for those that they made with sudo. Each account sees
//! the names of the other's, and hands a command for such a cluster over through sudo.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::caller::{self, SYSTEM_DIRECTORY};
use crate::record::DevCluster;

/// Has a file for each cluster that was made with sudo, with the ID of the user.
fn owners_directory() -> PathBuf {
    Path::new(SYSTEM_DIRECTORY).join("owners")
}

fn sudo_user() -> Option<u32> {
    caller::sudo_user().map(|(user, _)| user).filter(|user| *user != 0)
}

pub fn cluster_names() -> Vec<String> {
    if caller::is_root() {
        // The names only improve a message.
        let home = sudo_user().and_then(|_| caller::sudo_home().ok()?);
        return home.map(|home| DevCluster::names_in(&home.join(".local/state/coracle-dev"))).unwrap_or_default();
    }

    let user = rustix::process::geteuid().as_raw().to_string();
    let entries = fs::read_dir(owners_directory()).into_iter().flatten().flatten();
    let own = entries.filter(|entry| fs::read_to_string(entry.path()).is_ok_and(|owner| owner == user));
    own.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// This program under the other account. It keeps the variables, so that it changes the same kubeconfig.
pub fn command() -> anyhow::Result<Command> {
    let mut sudo = Command::new("sudo");
    sudo.args(["--preserve-env", "--set-home", &format!("--user=#{}", sudo_user().unwrap_or(0))]);
    sudo.env_remove("XDG_STATE_HOME").arg(std::env::current_exe()?);
    sudo.envs(caller::kubeconfig_variable().map(|files| ("KUBECONFIG", files)));
    Ok(sudo)
}

/// The user for whom root runs a cluster.
pub(crate) fn owner(name: &str) -> Option<u32> {
    fs::read_to_string(owners_directory().join(name)).ok().filter(|_| caller::is_root())?.parse().ok()
}

/// Shows a cluster of root to the user behind sudo, unless it has an owner.
pub(crate) fn announce(name: &str) -> anyhow::Result<()> {
    let file = owners_directory().join(name);
    let (Some(user), false) = (sudo_user(), file.exists()) else { return Ok(()) };
    fs::create_dir_all(owners_directory())?;
    fs::write(&file, user.to_string())?;
    // All other directories in there are private.
    for (path, mode) in [(SYSTEM_DIRECTORY.into(), 0o711), (owners_directory(), 0o755), (file, 0o644)] {
        fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}

pub(crate) fn withdraw(name: &str) {
    // Most clusters have no such file, and the directory goes only with the last one.
    let _ = fs::remove_file(owners_directory().join(name));
    let _ = fs::remove_dir(owners_directory());
}
