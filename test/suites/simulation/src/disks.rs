//! The data directory of a server as a whole disk: its images, and what its store has.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::ledger;

/// No other thread runs meanwhile, so the copy shows one instant, as the snapshot of a virtual machine does.
pub fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = from.symlink_metadata()?;
    if metadata.is_dir() {
        fs::create_dir(to)?;
        fs::set_permissions(to, metadata.permissions())?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            copy(&entry.path(), &to.join(entry.file_name()))?;
        }
    } else if metadata.is_file() {
        fs::copy(from, to)?;
        File::open(to)?.set_modified(metadata.modified()?)?;
    }
    Ok(())
}

/// Moves an image into the place of the disk. The machine must be off.
pub fn replace(disk: &Path, image: &Path) -> io::Result<()> {
    fs::remove_dir_all(disk)?;
    fs::rename(image, disk)
}

/// Leaves only a manifest, as a new installation by Ansible does.
pub fn wipe(disk: &Path) -> io::Result<()> {
    fs::remove_dir_all(disk)?;
    let manifests = disk.join("server/manifests");
    fs::create_dir_all(&manifests)?;
    fs::write(
        manifests.join("shop.yaml"),
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: shop, namespace: default}}",
    )
}

/// The server that a store's verdict names as the one with the newer data. The error of each start names it too.
pub fn newer_server_of(disk: &Path) -> Option<String> {
    let verdict = fs::read_to_string(disk.join("server/db/OUTDATED")).ok()?;
    verdict.trim_end().strip_prefix("went-back ").map(str::to_owned)
}

/// The entries of the ledger in the store's files. It searches the bytes, so that no code of the product judges itself.
pub fn entries_on(disk: &Path) -> io::Result<BTreeSet<usize>> {
    let mut found = BTreeSet::new();
    for file in fs::read_dir(disk.join("server/db")).into_iter().flatten() {
        found.extend(ledger::numbers_in(&fs::read(file?.path())?));
    }
    Ok(found)
}
