//! The entries of a volume at one time. They are in a file without a name, so that memory does not follow their number.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::entry::FileEntry;
use crate::error::{AtPath as _, Result};
use crate::room::RoomGuard;

const BUFFER_BYTES: usize = 64 << 10;

#[derive(Clone)]
pub(crate) struct Manifest {
    file: Arc<File>,
    /// The directory of the file, for messages.
    place: PathBuf,
    pub entries: u64,
    /// Of all regular files.
    pub bytes: u64,
}

pub(crate) struct ManifestWriter {
    manifest: Manifest,
    buffer: BufWriter<Arc<File>>,
    room: RoomGuard,
}

impl ManifestWriter {
    pub fn new(place: &Path) -> Result<Self> {
        let file = Arc::new(tempfile::tempfile_in(place).at("write to", place)?);
        let buffer = BufWriter::with_capacity(BUFFER_BYTES, file.clone());
        Ok(Self {
            manifest: Manifest { file, place: place.to_owned(), entries: 0, bytes: 0 },
            buffer,
            room: RoomGuard::new(place),
        })
    }

    pub fn push(&mut self, entry: &FileEntry) -> Result<()> {
        self.manifest.entries += 1;
        self.manifest.bytes += if entry.stamp.is_file() { entry.stamp.size } else { 0 };
        let place = &self.manifest.place;
        let record = postcard::to_vec(entry).map_err(io::Error::other).at("write to", place)?;
        let length = record.len().to_ne_bytes();
        self.room.take_bytes(length.len() + record.len())?;
        self.buffer.write_all(&length).and_then(|()| self.buffer.write_all(&record)).at("write to", place)
    }

    pub fn finish(mut self) -> Result<Manifest> {
        self.buffer.flush().at("write to", &self.manifest.place)?;
        Ok(self.manifest)
    }
}

impl Manifest {
    pub fn read(&self) -> ManifestReader {
        let source = ReadAt { file: self.file.clone(), offset: 0 };
        ManifestReader {
            buffer: BufReader::with_capacity(BUFFER_BYTES, source),
            place: self.place.clone(),
            ahead: None,
        }
    }
}

struct ReadAt {
    file: Arc<File>,
    offset: u64,
}

impl Read for ReadAt {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(buffer, self.offset).inspect(|count| self.offset += *count as u64)
    }
}

pub(crate) struct ManifestReader {
    buffer: BufReader<ReadAt>,
    place: PathBuf,
    ahead: Option<FileEntry>,
}

impl ManifestReader {
    pub fn next_entry(&mut self) -> Result<Option<FileEntry>> {
        match self.ahead.take() {
            Some(entry) => Ok(Some(entry)),
            None => self.read_record().at("read from", &self.place),
        }
    }

    fn read_record(&mut self) -> io::Result<Option<FileEntry>> {
        if self.buffer.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let mut length = [0; size_of::<usize>()];
        self.buffer.read_exact(&mut length)?;
        let mut record = vec![0; usize::from_ne_bytes(length)];
        self.buffer.read_exact(&mut record)?;
        postcard::from_bytes(&record).map_err(io::Error::other).map(Some)
    }

    /// Skips ahead to the entry of a path. Ask in the order of a walk.
    pub fn find(&mut self, path: &Path) -> Result<Option<FileEntry>> {
        while let Some(entry) = self.next_entry()? {
            if entry.path() == path {
                return Ok(Some(entry));
            }
            if entry.path() > path {
                self.ahead = Some(entry);
                break;
            }
        }
        Ok(None)
    }
}
