//! The programs of the full archive. They bring their own C library, whose place `hack/package/programs` leaves open: each
//! has a placeholder in the paths of its loader and its libraries. A wrapper would not do, because runc and the shim start
//! themselves again.

use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use component_base::programs;

use super::archive::Archive;
use super::{Installation, say};
use crate::entries;

pub const DIRECTORY: &str = "programs";
const VERSIONS: &str = "VERSIONS";
/// The last one marks the directory.
pub const PARTS: [&str; 4] = ["bin", "lib", "licenses", VERSIONS];
/// It is filled up with slashes.
const PLACEHOLDER: &str = "/coracle-programs";
const PLACE_LENGTH: usize = 128;
/// The first of a group decides for all.
const GROUPS: [&[&str]; 5] =
    [&["containerd", "containerd-shim-runc-v2", "ctr"], &["runc"], &["crun"], &["nft"], &["kubectl"]];

pub fn is_bundle(directory: &Path) -> bool {
    directory.join(VERSIONS).is_file()
}

pub(super) fn has_containerd(installed: &Path) -> bool {
    installed.join("bin/containerd").exists()
}

/// Whether `installed` has a later major version of containerd than the archive. The older one could not adopt its pods.
pub(super) fn is_newer(installed: &Path, archive: &Archive) -> bool {
    let major = |directory: &Path| major_of_containerd(&std::fs::read_to_string(directory.join(VERSIONS)).ok()?);
    let versions = major(installed).zip(major(&archive.directory.join(DIRECTORY)));
    has_containerd(installed) && versions.is_some_and(|(installed, offered)| installed > offered)
}

fn major_of_containerd(versions: &str) -> Option<u32> {
    versions.lines().find_map(|line| line.strip_prefix("containerd ")?.split('.').next()?.parse().ok())
}

/// The state of a program on the machine, before an installation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    Missing,
    /// An earlier installation took it from a full archive.
    Bundled,
    /// The machine has its own, and that is recent enough.
    Usable,
    /// The machine's own is too old. For runc and crun, the age of containerd counts.
    Old,
}

/// What the node that is being installed asks of a program.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    pub is_needed: bool,
    pub is_new_node: bool,
    pub uses_runc: bool,
}

/// Whether a program is taken from the archive. The machine's own stay in use unless they are too old. A node that has run
/// keeps even an old runtime, because its pods might not outlive the change.
pub(super) fn is_wanted(name: &str, found: Found, demand: Demand) -> bool {
    // With crun, a new node offers the RuntimeClass of that name.
    let is_offered = name == "kubectl" || name == "crun" && demand.is_new_node && demand.uses_runc;
    let has_use = is_offered || demand.is_needed;
    match found {
        Found::Bundled => true,
        Found::Usable => false,
        Found::Missing => has_use,
        Found::Old => has_use && (name == "nft" || demand.is_new_node),
    }
}

/// None from the small archive.
pub(super) fn chosen(archive: &Archive, is_wanted: &dyn Fn(&str) -> bool) -> Vec<&'static str> {
    if !is_bundle(&archive.directory.join(DIRECTORY)) {
        return Vec::new();
    }
    GROUPS.into_iter().filter(|group| is_wanted(group[0])).flatten().copied().collect()
}

pub(super) fn install(installation: &Installation, chosen: &[&str]) -> anyhow::Result<()> {
    if chosen.is_empty() {
        return Ok(());
    }

    let bin_dir = installation.real_bin_dir()?;
    let (source, target) = (installation.archive.directory.join(DIRECTORY), programs::bundle_beside(&bin_dir));
    let place = padded(target.as_os_str().as_bytes())?;
    say(&format!("installing {} in {}", chosen.join(", "), target.display()));

    installation.put(&target.join(VERSIONS), 0o644, &installation.archive.read(source.join(VERSIONS))?)?;
    for (part, mode) in [("licenses", 0o644), ("lib", 0o755)] {
        for file in entries(&source.join(part))? {
            let name = file.file_name().context("a file has a name")?;
            installation.put(&target.join(part).join(name), mode, &installation.archive.read(&file)?)?;
        }
    }
    for name in chosen {
        let mut program = installation.archive.read(source.join("bin").join(name))?;
        relocate(&mut program, &place)?;
        installation.put(&target.join("bin").join(name), 0o755, &program)?;
    }
    Ok(())
}

fn padded(directory: &[u8]) -> anyhow::Result<Vec<u8>> {
    ensure!(
        directory.len() <= PLACE_LENGTH && !directory.contains(&b':'),
        "INSTALL_CORACLE_BIN_DIR is too long for the binaries of the full archive, or has a colon"
    );
    let mut place = directory.to_vec();
    place.resize(PLACE_LENGTH, b'/');
    Ok(place)
}

fn relocate(program: &mut [u8], place: &[u8]) -> anyhow::Result<()> {
    for start in Vec::from_iter(memchr::memmem::find_iter(program, &padded(PLACEHOLDER.as_bytes())?)) {
        program[start..start + PLACE_LENGTH].copy_from_slice(place);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_containerd_is_read_from_its_own_line() {
        let versions =
            "These programs are from Debian.\n\n    containerd 9\ncontainerd 2.1.9+ds1-2 https://a/\nrunc 1.3.6";
        assert_eq!([versions, "runc 1.3.6"].map(major_of_containerd), [Some(2), None]);
    }

    #[test]
    fn only_a_new_node_leaves_the_old_runtime_of_its_machine() {
        let new = Demand { is_needed: true, is_new_node: true, uses_runc: true };
        let used = Demand { is_new_node: false, ..new };

        assert_eq!([new, used].map(|demand| is_wanted("containerd", Found::Old, demand)), [true, false]);
        assert_eq!([new, used].map(|demand| is_wanted("nft", Found::Old, demand)), [true, true]);
        assert!(is_wanted("containerd", Found::Missing, used) && !is_wanted("containerd", Found::Usable, new));
    }

    #[test]
    fn a_program_that_is_not_needed_comes_only_as_an_offer_or_an_upgrade() {
        let new = Demand { is_needed: false, is_new_node: true, uses_runc: true };
        let used = Demand { is_new_node: false, ..new };

        assert_eq!(["kubectl", "crun", "nft"].map(|name| is_wanted(name, Found::Missing, new)), [true, true, false]);
        assert!(!is_wanted("crun", Found::Missing, used) && is_wanted("crun", Found::Bundled, used));
    }

    #[test]
    fn each_placeholder_becomes_the_directory_and_nothing_moves() {
        let with = |directory: &str| format!("a{directory:/<128}/lib/ld.so\0{directory:/<128}/lib\0").into_bytes();
        let mut program = with(PLACEHOLDER);
        relocate(&mut program, &padded(b"/opt/lib/coracle").unwrap()).unwrap();

        assert_eq!(program, with("/opt/lib/coracle"));
        assert!(padded(&[b'a'; 129]).is_err());
    }
}
