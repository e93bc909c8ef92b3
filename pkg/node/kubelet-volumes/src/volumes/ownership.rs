//! Applies the pod's fsGroup to a volume.

use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::PodExt as _;

use super::gone_is_fine;

/// The pod's fsGroup and its policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FsGroup {
    pub id: i64,
    /// Change nothing if the volume's top directory already belongs to the group.
    pub only_on_mismatch: bool,
    pub read_only: bool,
}

impl FsGroup {
    pub fn of(pod: &Pod, read_only: bool) -> Option<Self> {
        let context = pod.pod_spec().security_context.as_ref()?;
        let only_on_mismatch = context.fs_group_change_policy.as_deref() == Some("OnRootMismatch");
        Some(Self { id: context.fs_group?, only_on_mismatch, read_only })
    }

    /// The group id in the kernel's type.
    pub fn number(self) -> io::Result<u32> {
        u32::try_from(self.id).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))
    }

    /// The permissions that a file or directory gets in addition to its own.
    pub fn bits(self, directory: bool) -> u32 {
        bits(directory, self.read_only)
    }
}

/// Sets the group, its permissions, and setgid on directories for everything at and below `path`, without following
/// symbolic links.
///
/// The top directory comes last, so that it shows whether the rest was completed. Other pods may use the volume meanwhile.
pub fn apply(path: &Path, group: FsGroup) -> io::Result<()> {
    let id = group.number()?;
    if group.only_on_mismatch && fits(path, id, group.read_only)? {
        return Ok(());
    }
    let mut directories = vec![path.to_owned()];
    let mut at = 0;
    while let Some(directory) = directories.get(at).cloned() {
        at += 1;
        for entry in std::fs::read_dir(&directory)? {
            give_entry(&entry?.path(), id, group.read_only, &mut directories)?;
        }
    }
    directories.iter().rev().try_for_each(|directory| gone_is_fine(give(directory, id, group.read_only).map(drop)))
}

fn give_entry(path: &Path, id: u32, read_only: bool, directories: &mut Vec<PathBuf>) -> io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => directories.push(path.to_owned()),
        Ok(_) => gone_is_fine(give(path, id, read_only))?,
        Err(error) => gone_is_fine(Err(error))?,
    }
    Ok(())
}

fn bits(directory: bool, read_only: bool) -> u32 {
    let access = if read_only { 0o440 } else { 0o660 };
    if directory { access | 0o2110 } else { access }
}

fn fits(path: &Path, id: u32, read_only: bool) -> io::Result<bool> {
    let metadata = std::fs::symlink_metadata(path)?;
    let wanted = bits(true, read_only);
    Ok(metadata.is_dir() && metadata.gid() == id && metadata.mode() & wanted == wanted)
}

fn give(path: &Path, id: u32, read_only: bool) -> io::Result<()> {
    let metadata = std::fs::symlink_metadata(path)?;
    lchown(path, None, Some(id))?;
    if metadata.is_symlink() {
        return Ok(());
    }
    let mode = metadata.mode() & 0o7777 | bits(metadata.is_dir(), read_only);
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).expect("it is there").mode() & 0o7777
    }

    #[test]
    fn a_volume_is_given_to_the_group_once_or_always() {
        let root = tempfile::tempdir().expect("a directory");
        // A group of the test's user, because only root may assign files to other groups.
        let id = i64::from(std::fs::metadata(root.path()).expect("it is there").gid());
        let volume = root.path().join("v");
        std::fs::create_dir_all(volume.join("a/b")).expect("folders");
        std::fs::write(volume.join("a/b/file"), "x").expect("written");
        std::os::unix::fs::symlink("/nonexistent", volume.join("link")).expect("a link");
        let set =
            |path: &Path, mode| std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).expect("set");
        set(&volume, 0o700);
        set(&volume.join("a/b/file"), 0o600);
        let group = FsGroup { id, only_on_mismatch: true, read_only: false };
        apply(&volume, group).expect("given");
        assert_eq!((mode(&volume), mode(&volume.join("a/b/file"))), (0o2770, 0o660));

        set(&volume.join("a/b/file"), 0o600);
        apply(&volume, group).expect("left alone");
        assert_eq!(mode(&volume.join("a/b/file")), 0o600);
        apply(&volume, FsGroup { only_on_mismatch: false, ..group }).expect("given again");
        assert_eq!(mode(&volume.join("a/b/file")), 0o660);
    }

    #[test]
    fn the_policy_is_the_pods() {
        let of = |context| {
            FsGroup::of(
                &serde_json::from_value(json!({"spec": {"containers": [], "securityContext": context}}))
                    .expect("a pod"),
                false,
            )
        };
        assert_eq!(of(json!({})), None);
        assert_eq!(of(json!({"fsGroup": 5})), Some(FsGroup { id: 5, only_on_mismatch: false, read_only: false }));
        let on_mismatch = json!({"fsGroup": 5, "fsGroupChangePolicy": "OnRootMismatch"});
        assert_eq!(of(on_mismatch), Some(FsGroup { id: 5, only_on_mismatch: true, read_only: false }));
    }
}
