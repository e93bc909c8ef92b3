//! Puts the plugin into the runtime's directory, under both of its names.
//!
//! Users copy the standard plugins there, and one of them is called `loopback`. `cp` writes through a link and would
//! destroy Coracle's program, so that name is a script.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use component_base::durable;
use rustix::fs::StatVfsMountFlags;

use crate::Error;

/// The plugin's name, by which the runtime finds it.
pub const PLUGIN: &str = "coracle-cni";
/// Runtimes before containerd 2.0 run a plugin of this name for every pod.
const LOOPBACK: &str = "loopback";
const SCRIPT: &str = "#!/bin/sh\nexec \"${0%/*}/coracle-cni\"\n";

/// Returns the files that are Coracle's. Another loopback plugin stays.
pub fn install_plugins(bin_dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let [plugin, loopback] = [PLUGIN, LOOPBACK].map(|name| bin_dir.join(name));
    fs::create_dir_all(bin_dir).map_err(Error::io(format!("creating {}", bin_dir.display())))?;
    replace_loopback_link(bin_dir);
    install_link(&running_program()?, &plugin)?;
    if !loopback.exists() {
        install_loopback(bin_dir)?;
    }

    let is_script = fs::metadata(&loopback).is_ok_and(|file| file.len() == SCRIPT.len() as u64)
        && fs::read(&loopback).is_ok_and(|text| text == SCRIPT.as_bytes());
    Ok(if is_script || has_loopback_link(bin_dir) { vec![plugin, loopback] } else { vec![plugin] })
}

/// A node needs this under another network plugin too. On a full disk, it goes on with the link. This is no numbered
/// migration, because only the running container runtime knows the directory.
pub fn replace_loopback_link(bin_dir: &Path) {
    if has_loopback_link(bin_dir)
        && let Err(error) = install_loopback(bin_dir)
    {
        tracing::warn!(%error, "the plugin loopback stays a link to Coracle's program; do not copy a file onto it");
    }
}

fn has_loopback_link(bin_dir: &Path) -> bool {
    let targets = [PLUGIN, LOOPBACK].map(|name| fs::canonicalize(bin_dir.join(name)));
    matches!(targets, [Ok(plugin), Ok(loopback)] if plugin == loopback)
}

fn install_loopback(bin_dir: &Path) -> Result<(), Error> {
    let path = bin_dir.join(LOOPBACK);
    // Neither a script nor a copied plugin can run from such a file system.
    if rustix::fs::statvfs(bin_dir).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::NOEXEC)) {
        return install_link(Path::new(PLUGIN), &path);
    }

    // The script is written under another name, so that nothing follows the link.
    let fresh = path.with_extension("script");
    let written = durable::write(&fresh, 0o755, SCRIPT.as_bytes()).map_err(|error| error.cause);
    written.and_then(|()| durable::rename(&fresh, &path)).map_err(Error::io(format!("installing {}", path.display())))
}

/// The path of the running program, or of its successor if it was replaced.
fn running_program() -> Result<PathBuf, Error> {
    let program = std::env::current_exe().map_err(Error::io("finding the running program"))?;
    let replaced = program.to_str().and_then(|path| path.strip_suffix(" (deleted)")).map(PathBuf::from);
    Ok(replaced.filter(|path| path.exists()).unwrap_or(program))
}

fn install_link(program: &Path, link: &Path) -> Result<(), Error> {
    if fs::read_link(link).is_ok_and(|target| target == program) {
        return Ok(());
    }
    let fresh = link.with_extension("new");
    let failed = || Error::io(format!("installing {}", link.display()));
    match fs::remove_file(&fresh) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed()(error)),
        _ => {}
    }
    std::os::unix::fs::symlink(program, &fresh).map_err(failed())?;
    durable::rename(&fresh, link).map_err(failed())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn under_another_plugin_only_a_link_to_the_program_is_replaced() {
        for (target, stays) in [("program", false), ("standard", true)] {
            let directory = tempfile::tempdir().unwrap();
            let path = |name: &str| directory.path().join(name);
            fs::write(path("program"), "coracle").unwrap();
            fs::write(path("standard"), "other").unwrap();
            symlink("program", path(PLUGIN)).unwrap();
            symlink(target, path(LOOPBACK)).unwrap();

            replace_loopback_link(directory.path());
            assert_eq!(path(LOOPBACK).is_symlink(), stays);
            fs::write(path(LOOPBACK), "copied").unwrap();
            assert_eq!(fs::read_to_string(path("program")).unwrap(), "coracle");
        }
    }

    #[test]
    fn a_copied_loopback_plugin_spares_the_program_and_stays() {
        for has_links in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let [program, plugin, loopback] = ["program", PLUGIN, LOOPBACK].map(|name| directory.path().join(name));
            fs::write(&program, "coracle").unwrap();
            if has_links {
                symlink(&program, &plugin).unwrap();
                symlink(&program, &loopback).unwrap();
            }

            assert!(install_plugins(directory.path()).unwrap().contains(&loopback));
            assert!(!loopback.is_symlink());
            fs::write(&loopback, "standard").unwrap();
            assert_eq!(install_plugins(directory.path()).unwrap(), [plugin]);
            assert_eq!([program, loopback].map(|file| fs::read_to_string(file).unwrap()), ["coracle", "standard"]);
        }
    }
}
