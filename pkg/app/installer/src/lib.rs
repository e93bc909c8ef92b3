//! Installs Coracle as a service, stops a node with all that it has made, and removes it. The scripts in `hack/service` only
//! start these, so the machine needs no tools besides a shell.
//!
//! A step that cannot tell what it would remove stops. Start reading at [`install`].

mod directories;
mod firewall_files;
pub mod install;
pub mod killall;
mod service;
pub mod uninstall;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use component_base::programs;

pub use self::directories::NodeDirectories;

const ETC_DIR: &str = "/etc/coracle";
const PROGRAMS: [&str; 3] = ["coracle", "coracle-killall", "coracle-uninstall"];
const NETWORK_MANAGER_FILE: &str = "/etc/NetworkManager/conf.d/coracle.conf";
const UNMANAGED: &str = "# From Coracle's install.sh. NetworkManager would remove the addresses and routes of pods.
[device-coracle]
match-device=interface-name:cni0;interface-name:coracle*
managed=0
";

/// A lost terminal must not end the work halfway, so this does not panic.
fn tell(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

pub fn require_root(script: &str) -> anyhow::Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "run as root: sudo {script}");
    Ok(())
}

/// Its messages go to the user.
fn run(command: &mut Command) -> anyhow::Result<()> {
    let name = Path::new(command.get_program()).file_name().unwrap_or_default().display().to_string();
    let status = command.stdin(Stdio::null()).stdout(std::io::stderr()).status().context(name.clone())?;
    ensure!(status.success(), "{name} has ended with {status}");
    Ok(())
}

fn is_from_debian_package(program: &Path) -> bool {
    let mut query = programs::command("dpkg-query");
    query.arg("--search").arg(program).output().is_ok_and(|output| output.status.success())
}

/// Empty if the directory is missing.
fn entries(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    Ok(component_base::files::entries(directory)?.iter().map(std::fs::DirEntry::path).collect())
}

fn remove_file(file: &Path) -> anyhow::Result<()> {
    // On a read-only file system, the removal of a missing file fails too.
    if file.symlink_metadata().is_err() {
        return Ok(());
    }
    std::fs::remove_file(file).with_context(|| format!("cannot remove {}", file.display()))
}
