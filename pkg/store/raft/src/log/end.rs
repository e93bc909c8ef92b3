//! Tells a log that has lost its end from one whose last write was interrupted.
//!
//! The frames alone look the same in both cases. But a segment file has its full length on disk before it gets its first
//! frame, and that frame states the length. Afterwards, the name of an empty file states the number of the newest segment.
//! No power cut undoes either, so a shorter or a missing file is damage.

use std::io;

use bytes::Bytes;

use super::frame::frame_at;
use super::segment;
use crate::disk::Disk;

const MARK: &str = "newest-segment-";
/// Every segment file is longer than this, and every first frame is shorter.
const SEGMENT_BYTES_MIN: u64 = 4096;
/// Versions up to 0.5.0 state no length. They gave these lengths to the very first segment and to all others.
const UNSTATED_FIRST_BYTES: u64 = 1 << 20;
const UNSTATED_BYTES: u64 = 16 << 20;

/// The least length that the file of the segment `id` had when it got its name.
pub(super) fn allocated_bytes(content: &Bytes, id: u64) -> u64 {
    match frame_at(content, 0, id).map(|first| first.hint) {
        None => SEGMENT_BYTES_MIN,
        Some(0) if id == 1 && content.len() as u64 <= UNSTATED_FIRST_BYTES => UNSTATED_FIRST_BYTES,
        Some(0) => UNSTATED_BYTES,
        Some(stated) => stated.into(),
    }
}

fn mark_of(id: u64) -> String {
    format!("{MARK}{id}")
}

/// The newest segment that is known to have had a frame. Versions up to 0.5.0 leave the mark behind, or write none.
pub(super) fn marked_segment(disk: &dyn Disk) -> io::Result<Option<u64>> {
    Ok(disk.list()?.iter().filter_map(|name| name.strip_prefix(MARK)?.parse().ok()).max())
}

/// Marks `id` as the newest segment. Its first frame must be on disk. The log works without the mark, so a failure only
/// leaves it behind.
pub(super) fn mark_segment(disk: &dyn Disk, id: u64) {
    if let Err(error) = move_mark(disk, id) {
        tracing::warn!(%error, segment = id, "cannot mark the newest log segment");
    }
}

fn move_mark(disk: &dyn Disk, id: u64) -> io::Result<()> {
    match marked_segment(disk)? {
        Some(marked) if marked == id => return Ok(()),
        Some(marked) => disk.rename(&mark_of(marked), &mark_of(id))?,
        None => drop(disk.open(&mark_of(id), true)?),
    }
    disk.sync()
}

/// Makes a log that has lost its end look whole, so that the rest can be read. Acknowledged entries may be missing then,
/// so `disk` must be a view that keeps its changes in memory.
pub(crate) fn accept_lost_end(disk: &dyn Disk) -> io::Result<()> {
    for name in disk.list()? {
        if name.starts_with(MARK) {
            disk.remove(&name)?;
        } else if let Some(id) = segment::id_of(&name) {
            let file = disk.open(&name, false)?;
            let content = segment::read(&*file)?;
            file.set_len(allocated_bytes(&content, id).max(content.len() as u64))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::frame::FrameBuilder;

    #[test]
    fn a_segment_of_an_earlier_version_has_the_length_of_that_version() {
        for (id, length, expected) in
            [(1, 1 << 20, 1 << 20), (1, 5000, 1 << 20), (1, 2 << 20, 16 << 20), (2, 1 << 20, 16 << 20)]
        {
            let mut content = FrameBuilder::new(Vec::new()).finish(id, 0);
            content.resize(length, 0);
            assert_eq!(allocated_bytes(&content.into(), id), expected, "segment {id} of {length} bytes");
        }
    }
}
