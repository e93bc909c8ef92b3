//! What a power cut does to writes without a sync.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use rand::RngExt;

const SECTOR: u64 = 512;

struct UnsyncedWrite {
    number: u64,
    inode: u64,
    file: File,
    offset: u64,
    /// What was there before, with zeros beyond the end of the file.
    old: Vec<u8>,
    old_length: u64,
}

/// The writes of one machine, in order.
#[derive(Default)]
pub(crate) struct UnsyncedWrites {
    writes: Vec<UnsyncedWrite>,
    count: u64,
}

/// The changes of a file or a directory that a sync covers: those before its start. The default covers none.
#[derive(Clone, Copy, Default)]
pub(crate) struct SyncScope {
    pub inode: u64,
    pub before: u64,
}

impl SyncScope {
    pub fn covers(self, inode: u64, number: u64) -> bool {
        inode == self.inode && number < self.before
    }
}

impl UnsyncedWrites {
    /// Call it before the write.
    pub fn add(&mut self, file: &File, offset: u64, length: usize) -> io::Result<()> {
        // A copy of the descriptor would keep the process's locks.
        let file = File::options().read(true).write(true).open(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
        let metadata = file.metadata()?;
        let mut old = vec![0; length];
        let existing = length.min(metadata.len().saturating_sub(offset) as usize);
        file.read_exact_at(&mut old[..existing], offset)?;

        let number = self.next_number();
        self.writes.push(UnsyncedWrite {
            number,
            inode: metadata.ino(),
            file,
            offset,
            old,
            old_length: metadata.len(),
        });
        Ok(())
    }

    /// Orders a change of the disk among the syncs.
    pub fn next_number(&mut self) -> u64 {
        self.count += 1;
        self.count - 1
    }

    pub fn begin_sync(&self, file: &File) -> io::Result<SyncScope> {
        Ok(SyncScope { inode: file.metadata()?.ino(), before: self.count })
    }

    pub fn end_sync(&mut self, scope: SyncScope) {
        self.writes.retain(|write| !scope.covers(write.inode, write.number));
    }

    /// Each sector is left as it was after any number of its writes. A file whose end is lost may also get its former length.
    /// Returns whether anything is lost.
    pub fn cut_power(&mut self, random: &mut impl RngExt) -> io::Result<bool> {
        let mut has_lost = false;
        let loss = [1.0, 1.0, 0.5, 0.1, 0.0][random.random_range(0..5)];
        // For a sector that has kept a write, all earlier ones count too.
        let mut kept = std::collections::HashSet::new();
        for write in std::mem::take(&mut self.writes).iter().rev() {
            let length = write.file.metadata()?.len();
            let end = length.min(write.offset + write.old.len() as u64);
            let mut is_all_lost = true;
            for sector in write.offset / SECTOR..end.div_ceil(SECTOR) {
                if kept.contains(&(write.inode, sector)) || !random.random_bool(loss) {
                    kept.insert((write.inode, sector));
                    is_all_lost = false;
                    continue;
                }

                has_lost = true;
                let from = write.offset.max(sector * SECTOR);
                let to = end.min((sector + 1) * SECTOR).max(from);
                write
                    .file
                    .write_all_at(&write.old[(from - write.offset) as usize..(to - write.offset) as usize], from)?;
            }
            if is_all_lost && end == length && write.old_length < length && random.random() {
                write.file.set_len(write.old_length)?;
            }
        }
        Ok(has_lost)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng as _;
    use rand::rngs::StdRng;
    use rustix::fs::{MemfdFlags, memfd_create};

    use super::*;

    #[test]
    fn a_power_cut_spares_only_the_writes_before_a_sync_began() {
        let outcome = |seed| {
            let file = File::from(memfd_create("disk", MemfdFlags::CLOEXEC).unwrap());
            let mut unsynced = UnsyncedWrites::default();
            let write = |unsynced: &mut UnsyncedWrites, offset, data: &[u8]| {
                unsynced.add(&file, offset, data.len()).unwrap();
                file.write_all_at(data, offset).unwrap();
            };

            write(&mut unsynced, 0, b"aaa");
            let scope = unsynced.begin_sync(&file).unwrap();
            write(&mut unsynced, 1, b"b");
            unsynced.end_sync(scope);
            write(&mut unsynced, 2, b"c");
            unsynced.cut_power(&mut StdRng::seed_from_u64(seed)).unwrap();
            io::read_to_string(&file).unwrap()
        };

        assert_eq!(BTreeSet::from_iter((0..100).map(outcome)), ["aaa", "aba", "abc"].map(String::from).into());
    }

    #[test]
    fn a_lost_end_is_missing_or_has_zeros() {
        let outcome = |seed| {
            let file = File::from(memfd_create("disk", MemfdFlags::CLOEXEC).unwrap());
            let mut unsynced = UnsyncedWrites::default();
            unsynced.add(&file, 0, 1).unwrap();
            file.write_all_at(b"a", 0).unwrap();
            unsynced.cut_power(&mut StdRng::seed_from_u64(seed)).unwrap();
            io::read_to_string(&file).unwrap()
        };

        assert_eq!(BTreeSet::from_iter((0..100).map(outcome)), ["", "\0", "a"].map(String::from).into());
    }
}
