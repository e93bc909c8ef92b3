//! What a power cut does to renames whose directory has had no sync.
//!
//! As in a file system with a journal, renames reach the disk in their order. Other changes of names always survive.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rand::RngExt;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::disk::SyncScope;

struct UnsyncedRename {
    number: u64,
    from: PathBuf,
    to: PathBuf,
    inode: u64,
    /// The inode of the directory of `to`.
    directory: u64,
    is_exchange: bool,
    /// Another name for the file that was at `to`.
    replaced: Option<PathBuf>,
}

impl UnsyncedRename {
    /// Fails if a later change of names is in the way. The rename then survives.
    fn undo(&self) -> io::Result<()> {
        if inode_of(&self.to)? != self.inode {
            return Err(io::ErrorKind::NotFound.into());
        }

        let flags = if self.is_exchange { RenameFlags::EXCHANGE } else { RenameFlags::NOREPLACE };
        renameat_with(CWD, &self.to, CWD, &self.from, flags)?;
        self.replaced.as_ref().map_or(Ok(()), |replaced| fs::rename(replaced, &self.to))
    }
}

impl Drop for UnsyncedRename {
    fn drop(&mut self) {
        if let Some(replaced) = &self.replaced {
            // It is gone if the rename was undone.
            let _ = fs::remove_file(replaced);
        }
    }
}

/// The renames of one machine, in order.
pub(crate) struct UnsyncedRenames {
    renames: Vec<UnsyncedRename>,
    /// Keeps the replaced files. It must be on their file system.
    attic: PathBuf,
}

impl UnsyncedRenames {
    pub fn new(attic: PathBuf) -> io::Result<Self> {
        fs::create_dir(&attic)?;
        Ok(Self { renames: Vec::new(), attic })
    }

    /// Carries the rename out. `number` orders it among the syncs.
    pub fn rename(&mut self, number: u64, from: PathBuf, to: PathBuf, flags: RenameFlags) -> io::Result<()> {
        let (inode, directory) = (inode_of(&from)?, inode_of(to.parent().unwrap_or(&to))?);
        let is_exchange = flags.contains(RenameFlags::EXCHANGE);
        let spare = self.attic.join(number.to_string());
        let replaced = (!is_exchange && fs::hard_link(&to, &spare).is_ok()).then_some(spare);

        let rename = UnsyncedRename { number, from, to, inode, directory, is_exchange, replaced };
        renameat_with(CWD, &rename.from, CWD, &rename.to, flags)?;
        self.renames.push(rename);
        Ok(())
    }

    pub fn end_sync(&mut self, scope: SyncScope) {
        let newest = self.renames.iter().rposition(|rename| scope.covers(rename.directory, rename.number));
        self.renames.drain(..newest.map_or(0, |position| position + 1));
    }

    /// Undoes any number of the newest renames, and returns whether there was one.
    pub fn cut_power(&mut self, random: &mut impl RngExt) -> bool {
        let renames = std::mem::take(&mut self.renames);
        let kept = if random.random() { 0 } else { random.random_range(0..=renames.len()) };
        renames[kept..].iter().rev().filter(|rename| rename.undo().is_ok()).count() > 0
    }
}

fn inode_of(path: &Path) -> io::Result<u64> {
    Ok(fs::symlink_metadata(path)?.ino())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::*;

    /// Replaces a file three times, with a sync of its directory after the first, and returns what a power cut leaves.
    fn contents_after_cut(seed: u64) -> String {
        let directory = tempfile::tempdir().unwrap();
        let (new, file) = (directory.path().join("new"), directory.path().join("file"));
        let mut renames = UnsyncedRenames::new(directory.path().join("attic")).unwrap();
        for (number, contents) in (0..).zip(["a", "b", "c"]) {
            let new = new.with_extension(contents);
            fs::write(&new, contents).unwrap();
            renames.rename(number, new, file.clone(), RenameFlags::empty()).unwrap();
        }

        renames.end_sync(SyncScope { inode: inode_of(directory.path()).unwrap(), before: 1 });
        renames.cut_power(&mut StdRng::seed_from_u64(seed));
        fs::read_to_string(file).unwrap()
    }

    #[test]
    fn a_power_cut_spares_only_the_renames_before_a_sync_of_their_directory() {
        assert_eq!(BTreeSet::from_iter((0..50).map(contents_after_cut)), ["a", "b", "c"].map(String::from).into());
    }
}
