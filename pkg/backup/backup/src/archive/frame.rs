//! Frames, and the checksum over all of them.

use std::io::{self, Read, Write};

use sha2::{Digest, Sha256};

use super::ArchiveError;

/// The contents of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameKind {
    Header,
    Keys,
    Records,
    End,
}

const KINDS: [(FrameKind, u8); 4] =
    [(FrameKind::Header, 1), (FrameKind::Keys, 2), (FrameKind::Records, 3), (FrameKind::End, 4)];
/// Kind, length, stored length, checksum.
const HEAD: usize = 13;
/// Larger frames are rejected. A record has a few megabytes at most.
const BYTES_MAX: usize = 64 << 20;
/// The fastest level, as the stored text is very repetitive.
const LEVEL: i32 = 1;

/// Writes frames.
pub(super) struct FrameWriter<W> {
    output: W,
    hasher: Sha256,
}

impl<W: Write> FrameWriter<W> {
    pub(super) fn new(output: W) -> Self {
        Self { output, hasher: Sha256::new() }
    }

    pub(super) fn raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hasher.update(bytes);
        self.output.write_all(bytes)
    }

    pub(super) fn push(&mut self, kind: FrameKind, contents: &[u8]) -> io::Result<()> {
        let stored = zstd::bulk::compress(contents, LEVEL)?;
        if contents.len() > BYTES_MAX || stored.len() > BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "an object is too large for a snapshot"));
        }
        let number = KINDS.iter().find(|(known, _)| *known == kind).map_or(0, |(_, number)| *number);
        let mut head = vec![number];
        head.extend((contents.len() as u32).to_le_bytes());
        head.extend((stored.len() as u32).to_le_bytes());
        head.extend(checksum(&head, &stored).to_le_bytes());
        self.raw(&head)?;
        self.raw(&stored)
    }

    /// The checksum of everything written so far.
    pub(super) fn sha256(&self) -> String {
        hex(&self.hasher)
    }
}

fn checksum(head: &[u8], stored: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(head);
    hasher.update(stored);
    hasher.finalize()
}

fn hex(hasher: &Sha256) -> String {
    hex::encode(hasher.clone().finalize())
}

/// A frame that was read.
pub(super) struct ArchiveFrame {
    pub(super) kind: FrameKind,
    pub(super) contents: Vec<u8>,
    /// Its offset in the file.
    pub(super) offset: u64,
    /// The checksum of all bytes before it.
    pub(super) sha256_before: String,
}

impl ArchiveFrame {
    pub(super) fn damaged(&self, detail: impl ToString) -> ArchiveError {
        ArchiveError::Damaged { offset: self.offset, detail: detail.to_string() }
    }
}

/// Reads frames.
pub(super) struct FrameReader<R> {
    input: R,
    offset: u64,
    hasher: Sha256,
}

impl<R: Read> FrameReader<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, offset: 0, hasher: Sha256::new() }
    }

    /// Fills the buffer. Returns false if the file ends first.
    pub(super) fn raw(&mut self, buffer: &mut [u8]) -> io::Result<bool> {
        match self.input.read_exact(buffer) {
            Ok(()) => {
                self.hasher.update(&*buffer);
                self.offset += buffer.len() as u64;
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(super) fn next(&mut self) -> Result<ArchiveFrame, ArchiveError> {
        let offset = self.offset;
        let damaged = |detail: &str| ArchiveError::Damaged { offset, detail: detail.to_owned() };
        let sha256_before = hex(&self.hasher);
        let mut head = [0; HEAD];
        if !self.raw(&mut head)? {
            return Err(damaged("it is truncated"));
        }
        let number = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let length = number(1) as usize;
        let stored_length = number(5) as usize;
        let expected = number(9);
        if length.max(stored_length) > BYTES_MAX {
            return Err(damaged("a frame has an invalid length"));
        }
        // Memory grows with the data that is read, because the length may be damaged.
        let mut stored = Vec::new();
        let read = self.input.by_ref().take(stored_length as u64).read_to_end(&mut stored)?;
        if read < stored_length {
            return Err(damaged("it is truncated"));
        }
        self.hasher.update(&stored);
        self.offset += read as u64;
        if checksum(&head[..HEAD - 4], &stored) != expected {
            return Err(damaged("a checksum does not match"));
        }
        let kind =
            KINDS.iter().find(|(_, known)| *known == head[0]).ok_or_else(|| damaged("a frame has an unknown kind"))?.0;
        let contents = zstd::bulk::decompress(&stored, length).map_err(|error| damaged(&error.to_string()))?;
        if contents.len() != length {
            return Err(damaged("a frame has the wrong length"));
        }
        Ok(ArchiveFrame { kind, contents, offset, sha256_before })
    }

    /// Fails if anything follows the last frame.
    pub(super) fn end(mut self) -> Result<(), ArchiveError> {
        let offset = self.offset;
        match self.raw(&mut [0])? {
            true => Err(ArchiveError::Damaged { offset, detail: "there is data after the end".to_owned() }),
            false => Ok(()),
        }
    }
}
