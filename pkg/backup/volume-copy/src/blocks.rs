//! Captures a large file in use without a second copy of it.
//!
//! While the pods run, its chunks go into the repository, and a fingerprint of each block stays in memory. Only the blocks
//! that differ from those are staged. After the freeze, each chunk with such a block is stored again.
//!
//! Files count as filled up with zeros, so holes and changes of the size need no rules of their own.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Instant;

use rustic_core::DataId;

use crate::entry::FileStamp;
use crate::error::{AtPath as _, Error, Result};
use crate::fingerprint::{BLOCK_BYTES, Block, Fingerprint, FingerprintKey};
use crate::freezer;
use crate::meter::Meter;
use crate::packer::{BlobPacker, in_parallel};
use crate::repository::CHUNK;
use crate::staging::{FileInUse, READ_BYTES, Stage, next_data};

const CHUNK_BYTES: u64 = CHUNK.as_u64();
const CHUNK_BLOCKS: usize = CHUNK_BYTES as usize / BLOCK_BYTES;
/// Their fingerprints take 60 MB. No freeze is long enough to read more.
const CHUNKS_MAX: usize = 100_000;

/// What the repository and the stage together have of one chunk of a file.
struct KnownChunk {
    /// With its length. `None` stands for zeros.
    stored: Option<(DataId, usize)>,
    fingerprints: [Fingerprint; CHUNK_BLOCKS],
    /// The place in the stage of each block that has differed since, by its number in the chunk.
    staged: BTreeMap<usize, u64>,
}

/// By their offsets. A missing chunk has only zeros.
type KnownChunks = BTreeMap<u64, Box<KnownChunk>>;

/// The large files in use of one volume.
pub(crate) struct BlockStage<'a> {
    stage: &'a Stage,
    key: FingerprintKey,
    /// By device and inode.
    files: HashMap<(u64, u64), KnownChunks>,
    /// It has no name, so it goes with the worker.
    blocks: File,
    end: u64,
}

/// The first chunk from this offset on that may have other contents than zeros, or had them.
fn next_chunk(chunks: &KnownChunks, source: &FileInUse, from: u64) -> Result<Option<u64>> {
    let mut next = chunks.range(from..).next().map_or(u64::MAX, |(offset, _)| *offset);
    if next != from {
        next = next.min(next_data(&source.file, from).at("read", &source.path)? / CHUNK_BYTES * CHUNK_BYTES);
    }
    Ok((next < source.stamp.size).then_some(next))
}

fn chunk_length(stamp: &FileStamp, offset: u64) -> usize {
    (stamp.size - offset).min(CHUNK_BYTES) as usize
}

fn blocks_of(bytes: &[u8]) -> &[Block] {
    bytes.as_chunks().0
}

impl<'a> BlockStage<'a> {
    pub fn new(stage: &'a Stage) -> Result<Self> {
        let blocks = tempfile::tempfile_in(&stage.path).at("write to", &stage.path)?;
        Ok(Self { stage, key: FingerprintKey::random(), files: HashMap::new(), blocks, end: 0 })
    }

    /// A file of one chunk would be stored twice for nothing.
    pub fn suits(stamp: &FileStamp) -> bool {
        stamp.is_file() && stamp.size > CHUNK_BYTES
    }

    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub fn has(&self, stamp: &FileStamp) -> bool {
        self.files.contains_key(&stamp.identity())
    }

    /// Frees the room of the staged blocks, and forgets their chunks.
    pub fn clear(&mut self) -> Result<()> {
        for chunks in self.files.values_mut() {
            chunks.retain(|_, chunk| chunk.staged.is_empty());
        }
        self.end = 0;
        self.blocks.set_len(0).at("clear", &self.stage.path)
    }

    /// Stores the chunks that have changed since the last call. Nothing may be staged.
    pub fn store(&mut self, source: &FileInUse, packer: &BlobPacker<'_>, meter: &Meter) -> Result<()> {
        let mut chunks = self.files.remove(&source.stamp.identity()).unwrap_or_default();
        let others: usize = self.files.values().map(BTreeMap::len).sum();
        let mut offsets = Vec::new();
        let mut from = 0;
        while let Some(offset) = next_chunk(&chunks, source, from)? {
            if others + offsets.len() > CHUNKS_MAX {
                return Err(Error::FreezeTooLong(freezer::LIMIT));
            }
            offsets.push(offset);
            from = offset + CHUNK_BYTES;
        }

        let key = &self.key;
        let changed = in_parallel(&offsets, |&offset| {
            let length = chunk_length(&source.stamp, offset);
            let mut buffer = vec![0; CHUNK_BYTES as usize];
            source.read(offset, &mut buffer)?;
            meter.throttle(length);
            meter.advance(length as u64);

            let fingerprints = std::array::from_fn(|number| key.of(&blocks_of(&buffer)[number]));
            if chunks.get(&offset).is_some_and(|known| known.fingerprints == fingerprints) {
                return Ok(None);
            }
            let stored = Some((packer.add_chunk(&buffer[..length])?, length));
            Ok(Some((offset, Box::new(KnownChunk { stored, fingerprints, staged: BTreeMap::new() }))))
        })?;

        chunks.extend(changed.into_iter().flatten());
        self.files.insert(source.stamp.identity(), chunks);
        Ok(())
    }

    /// Stages the blocks that have changed. It reads the file once, and nothing else.
    pub fn update(&mut self, source: &FileInUse, deadline: Option<Instant>) -> Result<()> {
        let chunks = self.files.entry(source.stamp.identity()).or_default();
        let fingerprints = [self.key.of(&[0; BLOCK_BYTES]); CHUNK_BLOCKS];
        let zeros = || Box::new(KnownChunk { stored: None, fingerprints, staged: BTreeMap::new() });
        let mut buffer = vec![0; READ_BYTES];
        let mut from = 0;
        while let Some(offset) = next_chunk(chunks, source, from)? {
            freezer::check_deadline(deadline)?;
            let chunk = chunks.entry(offset).or_insert_with(zeros);
            for number in 0..chunk_length(&source.stamp, offset).div_ceil(BLOCK_BYTES) {
                let in_buffer = number % (READ_BYTES / BLOCK_BYTES);
                if in_buffer == 0 {
                    source.read(offset + (number * BLOCK_BYTES) as u64, &mut buffer)?;
                }

                let block = &blocks_of(&buffer)[in_buffer];
                let fingerprint = self.key.of(block);
                if fingerprint == chunk.fingerprints[number] {
                    continue;
                }

                let place = *chunk.staged.entry(number).or_insert(self.end);
                if place == self.end {
                    self.stage.room.take_bytes(BLOCK_BYTES)?;
                    self.end += BLOCK_BYTES as u64;
                }
                self.blocks.write_all_at(block, place).at("write to", &self.stage.path)?;
                chunk.fingerprints[number] = fingerprint;
            }
            from = offset + CHUNK_BYTES;
        }
        Ok(())
    }

    /// Stores what the repository lacks of the file at its last update, and returns its chunks. `present` is the file as
    /// it is now.
    pub fn finish(
        &self,
        stamp: &FileStamp,
        present: Option<&FileInUse>,
        packer: &BlobPacker<'_>,
        meter: &Meter,
    ) -> Result<Vec<DataId>> {
        let chunks = self.files.get(&stamp.identity());
        let mut zeros = None;
        let mut ids = Vec::new();
        let mut changed = Vec::new();
        for offset in (0..stamp.size).step_by(CHUNK_BYTES as usize) {
            let length = chunk_length(stamp, offset);
            let known = chunks.and_then(|chunks| chunks.get(&offset));
            let stored = known.map_or(zeros, |chunk| chunk.stored.filter(|_| chunk.staged.is_empty()));
            match (stored, known) {
                (Some((id, stored_length)), _) if stored_length == length => ids.push((offset, id)),
                (_, None) => ids.push((offset, zeros.insert((packer.add_chunk(&vec![0; length])?, length)).0)),
                (_, Some(chunk)) => changed.push((offset, length, chunk)),
            }
        }

        let staged = StagedBlocks { key: &self.key, file: &self.blocks, place: &self.stage.path };
        ids.extend(in_parallel(&changed, |&(offset, length, chunk)| {
            meter.throttle(length);
            let bytes = staged.assemble(chunk, offset, length, present, packer)?;
            Ok((offset, packer.add_chunk(&bytes[..length])?))
        })?);
        ids.sort_by_key(|(offset, _)| *offset);
        Ok(ids.into_iter().map(|(_, id)| id).collect())
    }
}

/// The part of a [`BlockStage`] that threads can share.
struct StagedBlocks<'a> {
    key: &'a FingerprintKey,
    file: &'a File,
    /// For messages.
    place: &'a Path,
}

impl StagedBlocks<'_> {
    /// The file usually still has the blocks that are not staged, which saves a download.
    fn assemble(
        &self,
        chunk: &KnownChunk,
        offset: u64,
        length: usize,
        present: Option<&FileInUse>,
        packer: &BlobPacker<'_>,
    ) -> Result<Vec<u8>> {
        let padded = length.next_multiple_of(BLOCK_BYTES);
        let mut bytes = vec![0; padded];
        if let Some(present) = present {
            present.read(offset, &mut bytes)?;
        }
        if self.patch(chunk, &mut bytes)? {
            return Ok(bytes);
        }

        bytes.clear();
        if let Some((id, _)) = &chunk.stored {
            bytes.extend_from_slice(&packer.read(id)?);
        }
        bytes.resize(padded, 0);
        if self.patch(chunk, &mut bytes)? { Ok(bytes) } else { Err(Error::Changed(self.place.to_owned())) }
    }

    /// Puts the staged blocks in. Returns whether all blocks are then those of the last update.
    fn patch(&self, chunk: &KnownChunk, bytes: &mut [u8]) -> Result<bool> {
        for (number, block) in bytes.as_chunks_mut::<BLOCK_BYTES>().0.iter_mut().enumerate() {
            if let Some(place) = chunk.staged.get(&number) {
                self.file.read_exact_at(block, *place).at("read from", self.place)?;
            }
            if self.key.of(block) != chunk.fingerprints[number] {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
