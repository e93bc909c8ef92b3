//! The contents of regular files.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustic_core::DataId;
use rustic_core::repofile::{BlobType, Node};
use rustix::fs::FallocateFlags;

use super::Unpacker;
use crate::error::{AtPath as _, Error, Result};
use crate::staging::is_zero;

/// restic's format does not record holes, so every such block of zeros becomes one. Smaller ones would fragment the files
/// of databases.
const HOLE_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, PartialEq)]
struct FileChunk {
    id: DataId,
    offset: u64,
    length: u64,
}

impl Unpacker<'_> {
    fn chunks(&self, node: &Node) -> Result<Vec<FileChunk>> {
        let mut offset = 0;
        let place = |id: &DataId| {
            let length = self.repository.checked(self.indexed.get_index_entry(id))?.data_length().into();
            offset += length;
            Ok(FileChunk { id: *id, offset: offset - length, length })
        };
        node.content.iter().flatten().map(place).collect()
    }

    pub(super) fn file(&mut self, path: &Path, node: &Node, earlier: &[&Node], found: Option<Metadata>) -> Result<()> {
        let chunks = self.chunks(node)?;
        let size = chunks.last().map_or(0, |last| last.offset + last.length);
        let found = found.filter(|_| !earlier.is_empty());
        let is_same = |old: &&Node| {
            (&old.content, old.meta.inode, old.meta.links) == (&node.content, node.meta.inode, node.meta.links)
        };
        if found.as_ref().is_some_and(|found| found.len() == size) && earlier.iter().all(is_same) {
            self.meter.advance(size);
            return Ok(());
        }
        let mut options = File::options();
        options.read(true).write(true).mode(0o600);
        // Another hard link may need the old contents.
        let old_size = found.filter(|found| found.nlink() == 1).map(|found| found.len());
        let (file, before) = match old_size {
            Some(_) => (options.open(path).at("write", path)?, earlier),
            None => (self.replace(path, || options.create_new(true).open(path))?, &[][..]),
        };
        self.changes += 1;
        let before: Vec<_> = before.iter().map(|old| self.chunks(old).unwrap_or_default()).collect();
        for (index, chunk) in chunks.iter().enumerate() {
            let is_there = old_size.is_some_and(|old_size| chunk.offset + chunk.length <= old_size)
                && before.iter().all(|old| old.get(index) == Some(chunk));
            if !is_there {
                let bytes =
                    self.repository.checked(self.indexed.get_blob_cached(&(*chunk.id).into(), BlobType::Data))?;
                write_sparse(&file, chunk.offset, &bytes, old_size.unwrap_or(0)).at("write", path)?;
                self.meter.throttle(bytes.len());
            }
            self.meter.advance(chunk.length);
        }
        file.set_len(size).at("write", path)?;
        if self.verifies { verify(&file, path, &chunks) } else { Ok(()) }
    }
}

/// Only the first `old_size` bytes of the file can have other contents than zeros.
fn write_sparse(file: &File, mut offset: u64, bytes: &[u8], old_size: u64) -> io::Result<()> {
    let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    for block in bytes.chunks(HOLE_BYTES) {
        let length = block.len() as u64;
        let is_hole = block.len() == HOLE_BYTES
            && is_zero(block)
            && (offset >= old_size || rustix::fs::fallocate(file, punch, offset, length).is_ok());
        if !is_hole {
            file.write_all_at(block, offset)?;
        }
        offset += length;
    }
    Ok(())
}

/// The file's position is still at its start.
fn verify(mut file: &File, path: &Path, chunks: &[FileChunk]) -> Result<()> {
    if chunks.iter().all(|chunk| chunk.id.blob_matches_reader(chunk.length, &mut file)) {
        return Ok(());
    }
    Err(Error::Damaged(format!("{path:?} differs from the original")))
}
