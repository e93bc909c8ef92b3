//! Marks the snapshots that wait for their upload. A mark is an empty file beside the snapshot, so it outlasts a restart.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use component_base::durable;

use crate::Error;
use crate::directory::{self, ListedSnapshot};

const SUFFIX: &str = ".upload";

fn mark(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!(".{name}{SUFFIX}"))
}

pub(crate) fn add(directory: &Path, name: &str) -> Result<(), Error> {
    let path = mark(directory, name);
    let created = File::create(&path).and_then(|_| durable::sync(directory));
    created.map_err(Error::io(&path))
}

pub(crate) fn remove(directory: &Path, name: &str) -> Result<(), Error> {
    let path = mark(directory, name);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::io(&path)(error)),
        _ => Ok(()),
    }
}

/// The marked snapshots, oldest first. Removes the marks of those that were deleted.
pub(crate) fn list(directory: &Path) -> Result<Vec<ListedSnapshot>, Error> {
    let names = directory::names(directory)?;
    let mut all = directory::list(directory)?;
    let marked: Vec<&str> = names.iter().filter_map(|name| name.strip_prefix('.')?.strip_suffix(SUFFIX)).collect();
    all.retain(|one| marked.contains(&&*one.name));
    for name in marked.into_iter().filter(|name| all.iter().all(|one| one.name != *name)) {
        remove(directory, name)?;
    }
    Ok(all)
}
