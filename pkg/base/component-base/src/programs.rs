//! The one search for other programs: those of the full archive first, then PATH, then the directories that PATH lacks in a
//! service or after `su`.

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

const USUAL_DIRECTORIES: [&str; 8] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
    // NixOS
    "/run/current-system/sw/bin",
    // NVIDIA's operator
    "/usr/local/nvidia/toolkit",
];

/// Where the programs and libraries of the full archive are, if `coracle` is in this directory.
pub fn bundle_beside(bin_dir: &Path) -> PathBuf {
    bin_dir.parent().unwrap_or(bin_dir).join("lib/coracle")
}

/// Only if root or this user alone can have put them there: beside an archive that is unpacked in `/tmp`, anybody can.
fn bundled_programs(bin_dir: &Path) -> Option<PathBuf> {
    let directory = bundle_beside(bin_dir).join("bin");
    let is_private = |path: &Path| {
        let owners = [0, rustix::process::geteuid().as_raw()];
        path.metadata().is_ok_and(|it| owners.contains(&it.uid()) && it.mode() & 0o002 == 0)
    };
    directory.ancestors().take(4).all(is_private).then_some(directory)
}

fn directories() -> Vec<PathBuf> {
    let bundled = std::env::current_exe().ok().and_then(|own| bundled_programs(own.parent()?));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let listed = std::env::split_paths(&path).filter(|directory| !directory.as_os_str().is_empty());
    bundled.into_iter().chain(listed).chain(USUAL_DIRECTORIES.map(PathBuf::from)).collect()
}

/// The value of PATH for a child that starts further programs.
pub fn search_path() -> OsString {
    std::env::join_paths(directories()).unwrap_or_default()
}

pub fn find(program: impl AsRef<OsStr>) -> Option<PathBuf> {
    find_in(directories(), program.as_ref())
}

fn find_in(directories: Vec<PathBuf>, program: &OsStr) -> Option<PathBuf> {
    let runs = |file: &PathBuf| file.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0);
    directories.into_iter().map(|directory| directory.join(program)).find(runs)
}

pub fn is_installed(program: &str) -> bool {
    find(program).is_some()
}

/// It leaves PATH alone, because a changed one would make the standard library fork this large process.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    Command::new(find(&program).unwrap_or_else(|| program.as_ref().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_in_a_directory_that_anybody_can_change_are_not_taken() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("lib/coracle/bin")).unwrap();
        assert!(bundled_programs(&root.path().join("bin")).is_some());

        std::fs::set_permissions(root.path(), std::fs::Permissions::from_mode(0o1777)).unwrap();
        assert_eq!(bundled_programs(&root.path().join("bin")), None);
    }

    #[test]
    fn a_directory_or_a_plain_file_of_that_name_hides_no_program() {
        let root = tempfile::tempdir().unwrap();
        let directories = ["a", "b", "c"].map(|name| root.path().join(name));
        std::fs::create_dir_all(directories[0].join("nft")).unwrap();
        for (directory, mode) in [(&directories[1], 0o644), (&directories[2], 0o755)] {
            std::fs::create_dir(directory).unwrap();
            std::fs::write(directory.join("nft"), "").unwrap();
            std::fs::set_permissions(directory.join("nft"), std::fs::Permissions::from_mode(mode)).unwrap();
        }

        assert_eq!(find_in(directories.to_vec(), "nft".as_ref()), Some(directories[2].join("nft")));
    }
}
