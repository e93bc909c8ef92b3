//! Unmounts and removes directories, and never reaches the mounts or the files of the machine.

mod remove;
mod unmount;

use std::io;
use std::path::{Path, PathBuf};

pub use remove::remove_tree;
pub use unmount::{Unmount, unmount_below};

use crate::mountinfo;

/// The table of this thread, which a test gives a mount namespace of its own.
fn table() -> io::Result<String> {
    mountinfo::read_of(Path::new("/proc/thread-self"))
}

/// The path as the table of mounts has it, or `None` if its parent is gone. The last part is not looked at: it may be a
/// link that leads elsewhere, or a mount whose server is silent.
fn resolve(path: &Path) -> io::Result<Option<PathBuf>> {
    let path = std::path::absolute(path)?;
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    match parent.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        parent => Ok(Some(parent?.join(name))),
    }
}

#[cfg(test)]
mod tests;
