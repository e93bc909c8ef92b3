//! The directory with the pods' network namespaces.

use std::io;

use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, mount_bind_recursive, mount_change};

const DIRECTORY: &str = "/run/netns";

/// Makes the directory a shared mount point. Otherwise `ip netns add` does that later, and hides the mounts of running pods
/// below copies, so that nobody can remove them.
pub fn prepare() -> io::Result<()> {
    let share = || mount_change(DIRECTORY, MountPropagationFlags::SHARED | MountPropagationFlags::REC);
    std::fs::create_dir_all(DIRECTORY)?;
    match share() {
        // It is no mount point yet.
        Err(Errno::INVAL) => Ok(mount_bind_recursive(DIRECTORY, DIRECTORY).and_then(|()| share())?),
        outcome => Ok(outcome?),
    }
}
