//! Owners, extended attributes, modes and times.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use jiff::Timestamp;
use rustic_core::repofile::Node;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags};

use crate::entry::permissions;
use crate::walk::attributes;

/// The runtime labels a volume for each pod, by the policy of its own machine.
const SELINUX: &str = "security.selinux";

/// The order matters: a new owner clears capabilities and the setuid bit, and an ACL changes the mode.
pub(super) fn apply(path: &Path, node: &Node) -> io::Result<()> {
    let meta = &node.meta;
    std::os::unix::fs::lchown(path, meta.uid, meta.gid)?;
    // They are from an earlier copy, or from a default ACL of the directory.
    for (name, _) in attributes(path)?.iter().filter(|(name, _)| name != SELINUX) {
        rustix::fs::lremovexattr(path, name)?;
    }
    for attribute in meta.extended_attributes.iter().filter(|attribute| attribute.name != SELINUX) {
        let value = attribute.value.as_deref().unwrap_or_default();
        rustix::fs::lsetxattr(path, &attribute.name, value, XattrFlags::empty())?;
    }
    if let Some(mode) = meta.mode.filter(|_| !node.is_symlink()) {
        std::fs::set_permissions(path, Permissions::from_mode(permissions(mode)))?;
    }
    let modified = timespec(meta.mtime.unwrap_or_default());
    let times = Timestamps { last_access: modified, last_modification: modified };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Before 1970, the nanoseconds still count forward.
fn timespec(time: Timestamp) -> Timespec {
    let nanoseconds = time.as_nanosecond();
    Timespec {
        tv_sec: nanoseconds.div_euclid(1_000_000_000) as i64,
        tv_nsec: nanoseconds.rem_euclid(1_000_000_000) as _,
    }
}
