//! Hands `/var/lib/kubelet` from k3s to Coracle and back. CSI drivers expect the running kubelet there.

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::Path;

use component_base::{durable, mountinfo};

use crate::error::{ImportError, ImportProgress, Reporter};

const USUAL: &str = "var/lib/kubelet";
const ASIDE: &str = "var/lib/kubelet.k3s";

pub fn set_aside(root: &Path, report: Reporter<'_>) -> Result<(), ImportError> {
    let (usual, aside) = (root.join(USUAL), root.join(ASIDE));
    if !usual.exists() || is_link_of_coracle(&usual) {
        return Ok(());
    }

    require_unused(&usual, "stop k3s, and run k3s-killall.sh")?;
    rename(&usual, &aside, report)
}

pub fn give_back(root: &Path, report: Reporter<'_>) -> Result<(), ImportError> {
    let (usual, aside) = (root.join(USUAL), root.join(ASIDE));
    aside.symlink_metadata().map_err(ImportError::file(&aside))?;

    require_unused(&usual, "run coracle-killall")?;
    if is_link_of_coracle(&usual) {
        fs::remove_file(&usual).map_err(ImportError::file(&usual))?;
    }
    rename(&aside, &usual, report)
}

fn is_link_of_coracle(path: &Path) -> bool {
    fs::read_link(path).is_ok_and(|target| target.ends_with("agent/kubelet"))
}

fn require_unused(directory: &Path, remedy: &str) -> Result<(), ImportError> {
    let Ok(real) = directory.canonicalize() else { return Ok(()) };
    let table = mountinfo::read().map_err(ImportError::file(directory))?;
    let has_pods = mountinfo::mounts(&table).any(|mount| mount.at != real && mount.at.starts_with(&real));

    if has_pods || UnixStream::connect(directory.join("device-plugins/kubelet.sock")).is_ok() {
        return Err(ImportError::Blocked(format!("a kubelet or its pods still use {}; {remedy}", directory.display())));
    }
    Ok(())
}

fn rename(from: &Path, to: &Path, report: Reporter<'_>) -> Result<(), ImportError> {
    let names = format!("{} to {}", from.display(), to.display());
    durable::rename(from, to).map_err(|cause| ImportError::Blocked(format!("cannot move {names}: {cause}")))?;
    report(ImportProgress::Done(format!("Moved {names}.")));
    Ok(())
}
