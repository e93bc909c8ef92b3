//! The folder with the pods' network namespaces.

use std::io;

use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, mount_bind_recursive, mount_change};

const FOLDER: &str = "/run/netns";

/// Makes the folder a shared mount point. Otherwise `ip netns add` does that later, and hides the mounts of running pods
/// below copies, so that nobody can remove them.
pub fn prepare() -> io::Result<()> {
    let share = || mount_change(FOLDER, MountPropagationFlags::SHARED | MountPropagationFlags::REC);
    std::fs::create_dir_all(FOLDER)?;
    match share() {
        // It is no mount point yet.
        Err(Errno::INVAL) => Ok(mount_bind_recursive(FOLDER, FOLDER).and_then(|()| share())?),
        outcome => Ok(outcome?),
    }
}
