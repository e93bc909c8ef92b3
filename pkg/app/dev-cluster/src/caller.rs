//! The user who runs the command, and the places of their files.

use std::path::PathBuf;

use anyhow::Context as _;

/// Has root's clusters, and the nodes of the driver `namespaces`.
pub(crate) const SYSTEM_DIRECTORY: &str = "/var/lib/coracle-dev";

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// The parent of the clusters' directories. Root's is not in a home, because `sudo` may keep that of another user.
pub(crate) fn clusters_directory() -> anyhow::Result<PathBuf> {
    if is_root() {
        return Ok(PathBuf::from(SYSTEM_DIRECTORY).join("clusters"));
    }
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
    Ok(std::path::absolute(state.context("HOME is not set")?)?.join("coracle-dev"))
}

/// The IDs of the user and the group behind `sudo`.
pub(crate) fn sudo_user() -> Option<(u32, u32)> {
    let id = |name| std::env::var(name).ok()?.parse().ok();
    id("SUDO_UID").zip(id("SUDO_GID")).filter(|_| is_root())
}

/// The file to which kubectl would add a context.
pub(crate) fn kubeconfig() -> anyhow::Result<PathBuf> {
    let listed: Vec<PathBuf> = variable("KUBECONFIG").iter().flat_map(std::env::split_paths).collect();
    let listed = listed.iter().filter(|file| !file.as_os_str().is_empty());
    let file = match listed.clone().find(|file| file.exists()).or(listed.clone().next_back()) {
        Some(file) => file.clone(),
        None => sudo_home().or_else(|| variable("HOME")).context("HOME is not set")?.join(".kube/config"),
    };
    Ok(std::path::absolute(file)?)
}

fn sudo_home() -> Option<PathBuf> {
    let user = sudo_user()?.0.to_string();
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let entry = users.lines().find(|line| line.split(':').nth(2) == Some(&user));
    variable("SUDO_HOME").or_else(|| Some(entry?.split(':').nth(5)?.into()))
}
