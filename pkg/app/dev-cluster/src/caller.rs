//! The user who runs the command, and the places of their files.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use anyhow::Context as _;
use component_base::files;

/// Has root's clusters, and the nodes of the driver `namespaces`.
pub(crate) const SYSTEM_DIRECTORY: &str = "/var/lib/coracle-dev";

pub fn is_root() -> bool {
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

/// The parent of the directories that stand in for Docker's named volumes.
pub fn volumes_directory() -> anyhow::Result<PathBuf> {
    Ok(clusters_directory()?.with_file_name("coracle-dev-volumes"))
}

/// Keeps the logs of a cluster that could not be created.
pub fn failed_directory(name: &str) -> anyhow::Result<PathBuf> {
    Ok(clusters_directory()?.join(format!("{name}.failed")))
}

/// The IDs of the user and the group behind `sudo`.
pub(crate) fn sudo_user() -> Option<(u32, u32)> {
    let id = |name| std::env::var(name).ok()?.parse().ok();
    id("SUDO_UID").zip(id("SUDO_GID")).filter(|_| is_root())
}

/// The `KUBECONFIG` of the user's shell. sudo drops the variable, but its own process still has it.
pub(crate) fn kubeconfig_variable() -> Option<PathBuf> {
    let of_sudo = || {
        let parent = format!("/proc/{}", sudo_user().map(|_| std::os::unix::process::parent_id())?);
        std::fs::read_to_string(format!("{parent}/comm")).ok().filter(|name| name == "sudo\n")?;
        let variables = std::fs::read(format!("{parent}/environ")).ok()?;
        let value = variables.split(|byte| *byte == 0).find_map(|pair| pair.strip_prefix(b"KUBECONFIG="))?;
        Some(OsStr::from_bytes(value).into())
    };
    variable("KUBECONFIG").or_else(of_sudo)
}

/// The file to which kubectl would add a context.
pub(crate) fn kubeconfig() -> anyhow::Result<PathBuf> {
    let listed: Vec<PathBuf> = kubeconfig_variable().iter().flat_map(std::env::split_paths).collect();
    let listed = listed.iter().filter(|file| !file.as_os_str().is_empty());
    let file = match listed.clone().find(|file| file.exists()).or(listed.clone().next_back()) {
        Some(file) => file.clone(),
        None => sudo_home()?.or_else(|| variable("HOME")).context("HOME is not set")?.join(".kube/config"),
    };
    Ok(std::path::absolute(file)?)
}

pub(crate) fn sudo_home() -> std::io::Result<Option<PathBuf>> {
    let Some((user, _)) = sudo_user() else { return Ok(None) };
    let users = files::read_text("/etc/passwd")?.unwrap_or_default();
    let entry = users.lines().find(|line| line.split(':').nth(2) == Some(&user.to_string()));
    Ok(variable("SUDO_HOME").or_else(|| Some(entry?.split(':').nth(5)?.into())))
}
