//! Reads the log back at startup.
//!
//! A frame is written only when the previous one is on disk. So whatever is unreadable at the very end was never
//! acknowledged and is dropped, while a bad frame with good ones after it is damage, and nothing is touched. A last
//! frame with a single wrong bit is damage too: interrupted writes do not look like that. So is a file that is
//! short or missing: see [`end`].
//!
//! A valid frame at the end may exist only in the page cache, if the process that wrote it died before its sync or
//! after a failed one. So it is written and synced again before anything builds on it.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;

use super::flip::flipped_bit;
use super::frame::{LogRecord, any_frame_after, committed_index, frame_at, records};
use super::{FrameIndex, InMemoryLog, LogConfig, LogSegment, end, segment};
use crate::disk::{Disk, DiskFile, write_again};

/// Why the log cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogDamage {
    /// The file system failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Acknowledged data is missing.
    #[error("{file}: {detail}")]
    Corrupt { file: String, detail: String },
}

pub(super) struct RecoveredLog {
    pub(super) state: InMemoryLog,
    pub(super) position: WritePosition,
    /// The newest index that a frame states as committed.
    pub(super) committed: Option<u64>,
}

/// Where the next frame goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WritePosition {
    /// Offset in the newest segment; `None` if a new segment has to be started.
    pub(super) offset: Option<u64>,
    /// Number of the next frame.
    pub(super) number: u64,
    /// Number of the next segment.
    pub(super) next_segment: u64,
}

pub(super) fn recover(disk: &dyn Disk, config: &LogConfig) -> Result<RecoveredLog, LogDamage> {
    let mut ids: Vec<u64> = disk.list()?.iter().filter_map(|name| segment::id_of(name)).collect();
    ids.sort();
    let mut recovery = LogRecovery { state: InMemoryLog::default(), number: None, last: 0..0, committed: None };
    for (at, id) in ids.iter().enumerate() {
        let file = disk.open(&segment::name(*id), false)?;
        recovery.read(*id, file, at + 1 == ids.len())?;
    }
    let next_segment = ids.last().map_or(1, |last| last + 1);
    let number = recovery.number.unwrap_or(0);
    let last = recovery.last;
    let mut state = recovery.state;
    let newest = state.segments.last().map(|segment| segment.id);
    if let Some(marked) = end::marked_segment(disk)?.filter(|marked| Some(*marked) > newest) {
        let detail = "the newest log files are missing or blank, and with them acknowledged writes".to_owned();
        return Err(LogDamage::Corrupt { file: segment::name(marked), detail });
    }
    if let Some(segment) = state.segments.last() {
        write_again(&*segment.file, last.clone())?;
        end::mark_segment(disk, segment.id);
    }
    // The newest file may have been created but never written to; it is abandoned and its name not reused.
    for id in ids.iter().filter(|id| Some(**id) > newest) {
        disk.remove(&segment::name(*id))?;
    }
    state.flushed = state.last;
    state.evict(config.cache_bytes);
    state.cache.shrink_to_fit();
    // The entries are slices of their segments' buffers, and would keep all of those in memory.
    for entry in &mut state.cache {
        if let EntryPayload::Normal(command) = &mut entry.payload {
            command.0 = Bytes::copy_from_slice(&command.0);
        }
    }
    let offset = newest.map(|_| last.end);
    Ok(RecoveredLog { state, position: WritePosition { offset, number, next_segment }, committed: recovery.committed })
}

/// Damage found in a segment.
#[derive(Debug, thiserror::Error)]
#[error("{detail}")]
pub(crate) struct SegmentDamage {
    pub(crate) offset: usize,
    detail: String,
}

/// The extent of a segment's valid frames.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ValidExtent {
    /// Offset of the last valid frame.
    pub(crate) last: usize,
    /// Offset of its end.
    pub(crate) end: usize,
    /// The number of the next frame.
    pub(crate) number: Option<u64>,
    /// The segment ends with an interrupted write.
    pub(crate) torn: bool,
    committed: Option<u64>,
}

/// Reads the frames of the segment `id`. The first must have the number `expected`, if that is known. `newest` means
/// that no other segment follows.
pub(super) fn walk(
    content: &Bytes,
    id: u64,
    expected: Option<u64>,
    newest: bool,
    mut visit: impl FnMut(Vec<LogRecord>, usize),
) -> Result<ValidExtent, SegmentDamage> {
    let mut walked = ValidExtent { number: expected, ..ValidExtent::default() };
    let found = |offset, detail: String| Err(SegmentDamage { offset, detail });
    while let Some(frame) = frame_at(content, walked.end, id) {
        if let Some(expected) = walked.number.filter(|expected| frame.number != *expected) {
            return found(walked.end, format!("found frame {} instead of frame {expected}", frame.number));
        }
        let Some(read) = records(frame.payload) else {
            return found(walked.end, format!("frame {} has content that this version does not know", frame.number));
        };
        walked.committed = walked.committed.max(committed_index(frame.hint, &read));
        visit(read, walked.end);
        walked.number = Some(frame.number + 1);
        walked.last = walked.end;
        walked.end += frame.size;
    }
    let offset = walked.end;
    let (length, allocated) = (content.len(), end::allocated_bytes(content, id));
    if (length as u64) < allocated {
        let detail = format!(
            "it was cut short to {length} bytes from at least {allocated}, so acknowledged writes may be missing"
        );
        return found(length, detail);
    }
    if let Some(later) = any_frame_after(content, offset, id) {
        let number = later.number;
        return found(
            offset,
            format!("the data at offset {offset} does not match its checksum, but the later frame {number} is intact"),
        );
    }
    if let Some(at) = walked.number.and_then(|number| flipped_bit(content, offset, id, number)) {
        return found(
            at,
            format!("the last frame, at offset {offset}, does not match its checksum because of one bit at {at}"),
        );
    }
    if offset == 0 && !newest {
        return found(0, "it is empty, but later segments exist".to_owned());
    }
    walked.torn = content.get(offset..offset + 8).is_some_and(|bytes| bytes.iter().any(|byte| *byte != 0));
    Ok(walked)
}

struct LogRecovery {
    state: InMemoryLog,
    /// The expected number of the next frame; none accepts any number, for the first.
    number: Option<u64>,
    /// The range of the last frame in the last segment.
    last: Range<u64>,
    committed: Option<u64>,
}

impl LogRecovery {
    fn read(&mut self, id: u64, file: Arc<dyn DiskFile>, newest: bool) -> Result<(), LogDamage> {
        let corrupt = |detail: String| LogDamage::Corrupt { file: segment::name(id), detail };
        let content = segment::read(&*file)?;
        let mut segment = LogSegment { id, file, frames: Vec::new() };
        let expected = self.number;
        let walked = walk(&content, id, expected, newest, |records, offset| {
            self.apply(records, &mut segment, offset as u64);
        });
        let ValidExtent { last, end: offset, number, committed, .. } =
            walked.map_err(|found| corrupt(found.to_string()))?;
        self.number = number;
        self.committed = self.committed.max(committed);
        if offset == 0 {
            return Ok(());
        }
        if newest && content.get(offset..offset + 8).is_some_and(|bytes| bytes.iter().any(|byte| *byte != 0)) {
            tracing::info!(
                segment = id,
                offset,
                "dropped the log's last write, which was interrupted and never acknowledged"
            );
        }
        self.last = last as u64..offset as u64;
        self.state.segments.push(segment);
        Ok(())
    }

    fn apply(&mut self, records: Vec<LogRecord>, segment: &mut LogSegment, offset: u64) {
        let state = &mut self.state;
        for record in records {
            match record {
                LogRecord::Start { vote, purged, last } => {
                    // Repeats the content of previous segments, if those still exist.
                    state.vote = vote.or(state.vote);
                    if state.segments.is_empty() {
                        state.purged = last.max(purged);
                        state.last = last.max(purged);
                    }
                }
                LogRecord::Entry(entry) => {
                    let index = entry.index();
                    match segment.frames.last_mut() {
                        Some(frame) if frame.offset == offset => frame.last = index,
                        _ => segment.frames.push(FrameIndex { first: index, last: index, offset }),
                    }
                    state.push(entry);
                }
                LogRecord::Vote(vote) => state.vote = Some(vote),
                LogRecord::Truncate(keep) => {
                    // The segment being read is not in the state's list yet.
                    let keep_index = keep.map(|log_id| log_id.index());
                    segment.frames.retain(|frame| Some(frame.first) <= keep_index);
                    if let (Some(frame), Some(keep)) = (segment.frames.last_mut(), keep_index) {
                        frame.last = frame.last.min(keep);
                    }
                    state.truncate_after(keep);
                }
                LogRecord::Purge(log_id) => {
                    // Only the writer gives up files; here they are just ignored.
                    let segments = std::mem::take(&mut state.segments);
                    state.purge(log_id);
                    state.segments = segments;
                }
            }
        }
        // Keeps memory use bounded, however long the log is.
        state.flushed = state.last;
        state.evict(16 << 20);
    }
}
