//! The contents of regular files.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustic_core::DataId;
use rustic_core::repofile::Node;
use rustix::fs::FallocateFlags;

use super::Unpacker;
use crate::error::{AtPath as _, Error, Result};
use crate::raw::id_of;
use crate::repository::CHUNK;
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

impl FileChunk {
    fn is_in(&self, file: &File) -> bool {
        let mut bytes = vec![0; self.length as usize];
        file.read_exact_at(&mut bytes, self.offset).is_ok() && id_of(&bytes) == self.id.to_hex().as_str()
    }
}

impl Unpacker<'_> {
    /// A chunk that the repository has lost gets the usual length, because the file may still have it.
    fn chunks(&self, node: &Node) -> Vec<FileChunk> {
        let mut offset = 0;
        let place = |id: &DataId| {
            let usual = node.meta.size.saturating_sub(offset).min(CHUNK.as_u64());
            let length = self.indexed.get_index_entry(id).map_or(usual, |entry| entry.data_length().into());
            offset += length;
            FileChunk { id: *id, offset: offset - length, length }
        };
        node.content.iter().flatten().map(place).collect()
    }

    fn is_due(&self, chunk: &FileChunk) -> bool {
        self.share.includes(chunk.id.to_hex().as_str())
    }

    /// Returns false if the file needs a chunk that the repository has lost.
    pub(super) fn file(
        &mut self,
        path: &Path,
        node: &Node,
        earlier: &[&Node],
        found: Option<Metadata>,
    ) -> Result<bool> {
        let chunks = self.chunks(node);
        let size = chunks.last().map_or(0, |last| last.offset + last.length);
        let found = if earlier.is_empty() { None } else { found };
        let is_same = |old: &&Node| {
            (&old.content, old.meta.inode, old.meta.links) == (&node.content, node.meta.inode, node.meta.links)
        };
        let is_unchanged = found.as_ref().is_some_and(|found| found.len() == size) && earlier.iter().all(is_same);
        if is_unchanged && (!chunks.iter().any(|chunk| self.is_due(chunk)) || self.is_intact(path, &chunks)) {
            self.meter.advance(size);
            return Ok(true);
        }

        let mut options = File::options();
        options.read(true).write(true).mode(0o600);
        // Another hard link may need the old contents.
        let old_size = found.filter(|found| is_unchanged || found.nlink() == 1).map(|found| found.len());
        let (file, before) = match old_size {
            Some(_) => (options.open(path).at("write", path)?, earlier),
            None => (self.replace(path, || options.create_new(true).open(path))?, &[][..]),
        };
        self.changes += 1;

        let before: Vec<_> = before.iter().map(|old| self.chunks(old)).collect();
        let mut written = Vec::new();
        for (index, chunk) in chunks.iter().enumerate() {
            let is_there = old_size.is_some_and(|old_size| chunk.offset + chunk.length <= old_size)
                && before.iter().all(|old| old.get(index) == Some(chunk))
                && self.passes_check(&file, chunk);
            if !is_there {
                let Some(bytes) = self.repository.chunk(self.indexed, &chunk.id)? else { return Ok(false) };
                if let Some(room) = &self.room {
                    room.take_bytes(bytes.len())?;
                }
                write_sparse(&file, chunk.offset, &bytes, old_size.unwrap_or(0)).at("write", path)?;
                self.meter.throttle(bytes.len());
                written.push(chunk);
            }
            self.meter.advance(chunk.length);
        }

        file.set_len(size).at("write", path)?;
        if self.verifies && !written.iter().all(|chunk| chunk.is_in(&file)) {
            return Err(Error::Damaged(format!("{path:?} differs from the original")));
        }
        Ok(true)
    }

    fn is_intact(&self, path: &Path, chunks: &[FileChunk]) -> bool {
        File::open(path).is_ok_and(|file| chunks.iter().all(|chunk| self.passes_check(&file, chunk)))
    }

    /// A chunk that is not due passes unread.
    fn passes_check(&self, file: &File, chunk: &FileChunk) -> bool {
        if !self.is_due(chunk) {
            return true;
        }
        self.meter.throttle(chunk.length as usize);
        chunk.is_in(file)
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
