//! The content of segment files: frames of records. Each frame is written and synced as a unit.
//!
//! A frame is `magic, crc, payload length, hint, segment, number` (the crc covers everything after itself) and its
//! payload, padded to eight bytes.
//! Numbers continue across segments. Frame n+1 is written only when frame n is on disk,
//! so a bad frame n with a good one after it is damage; without one it is an interrupted write. The segment's number
//! invalidates frames that a recycled file still holds from its previous use.
//!
//! The hint of a segment's first frame is the length of the file. That of a frame with entries counts back to the newest
//! committed one, with 1 for its last entry, so that a member knows after a power cut which entries it must keep. Version
//! 0.5.0 ignores hints, and writes 0, which means "unknown".
//!
//! The records of a frame may be compressed as a whole, and may be followed by padding. Version 0.5.0 reads neither.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;

use crate::types::{Command, Entry, LogId, Membership, Vote};

pub(super) const HEADER: usize = 32;
pub(super) const MAGIC: u32 = 0x4c47_4352;
const ALIGNMENT: usize = 8;
/// No counter gets this far, so a larger number is damage. Arithmetic with smaller ones cannot overflow.
const NUMBER_MAX: u64 = 1 << 62;
/// The kernel writes whole pages.
const PAGE: u64 = 4096;
/// In place of a record's type: the rest of the payload means nothing.
const PADDING: u8 = 0;
/// In place of the first record's type: two lengths follow, before and after compression, and then a block of LZ4.
const COMPRESSED: u8 = 6;
/// Smaller payloads gain nothing from compression, and larger ones would delay their answers.
const COMPRESSIBLE_BYTES: RangeInclusive<usize> = 1 << 10..=64 << 10;

/// An event in the log.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum LogRecord {
    /// The first record of each segment: a summary of the segments before it.
    Start { vote: Option<Vote>, purged: Option<LogId>, last: Option<LogId> },
    /// An entry was appended.
    Entry(Entry),
    /// A vote was saved.
    Vote(Vote),
    /// The entries after this one were removed.
    Truncate(Option<LogId>),
    /// The entries up to this one are no longer needed.
    Purge(LogId),
}

/// Builds a frame.
pub(super) struct FrameBuilder {
    bytes: Vec<u8>,
    hint: u32,
}

impl FrameBuilder {
    pub(super) fn new(mut bytes: Vec<u8>) -> Self {
        bytes.clear();
        bytes.resize(HEADER, 0);
        Self { bytes, hint: 0 }
    }

    /// The first frame of a segment whose file has this length on disk.
    pub(super) fn first_in(file_bytes: u64) -> Self {
        Self { hint: u32::try_from(file_bytes).unwrap_or(u32::MAX), ..Self::new(Vec::new()) }
    }

    pub(super) fn push(&mut self, record: &LogRecord) {
        let out = &mut self.bytes;
        match record {
            LogRecord::Start { vote, purged, last } => {
                out.put_u8(1);
                put_option(out, vote.as_ref(), put_vote);
                put_option(out, purged.as_ref(), put_log_id);
                put_option(out, last.as_ref(), put_log_id);
            }
            LogRecord::Entry(entry) => self.push_entry(entry),
            LogRecord::Vote(vote) => {
                out.put_u8(3);
                put_vote(out, vote);
            }
            LogRecord::Truncate(log_id) => {
                out.put_u8(4);
                put_option(out, log_id.as_ref(), put_log_id);
            }
            LogRecord::Purge(log_id) => {
                out.put_u8(5);
                put_log_id(out, log_id);
            }
        }
    }

    pub(super) fn push_entry(&mut self, entry: &Entry) {
        self.bytes.put_u8(2);
        put_entry(&mut self.bytes, entry);
    }

    /// Notes the committed index in a frame whose entries end at `last`.
    pub(super) fn set_committed(&mut self, committed: u64, last: u64) {
        self.hint = last.checked_sub(committed).and_then(|behind| u32::try_from(behind + 1).ok()).unwrap_or(0);
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Compresses the records if that halves them, as it does for the renewals of several Leases. No record may follow.
    pub(super) fn compress(&mut self) {
        let plain = &self.bytes[HEADER..];
        if !COMPRESSIBLE_BYTES.contains(&plain.len()) {
            return;
        }
        let (plain_bytes, block) = (plain.len(), lz4_flex::block::compress(plain));
        if block.len() <= plain_bytes / 2 {
            self.bytes.truncate(HEADER);
            self.bytes.put_u8(COMPRESSED);
            self.bytes.put_u32_le(plain_bytes as u32);
            self.bytes.put_u32_le(block.len() as u32);
            self.bytes.put_slice(&block);
        }
    }

    /// Fills the page in which the frame at `offset` ends, if another such frame would not fit there and so cost two pages.
    pub(super) fn pad_page(&mut self, offset: u64, file_bytes: u64) {
        let size = self.bytes.len() as u64;
        let page_end = (offset + size).next_multiple_of(PAGE);
        if size <= PAGE && offset + 2 * size > page_end && page_end <= file_bytes {
            self.bytes.resize((page_end - offset) as usize, PADDING);
        }
    }

    /// Finishes the frame.
    pub(super) fn finish(mut self, segment: u64, number: u64) -> Vec<u8> {
        let payload = (self.bytes.len() - HEADER) as u32;
        let mut header = Vec::with_capacity(HEADER);
        header.put_u32_le(MAGIC);
        header.put_u32_le(0);
        header.put_u32_le(payload);
        header.put_u32_le(self.hint);
        header.put_u64_le(segment);
        header.put_u64_le(number);
        self.bytes[..HEADER].copy_from_slice(&header);
        let crc = crc32fast::hash(&self.bytes[8..]);
        self.bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        self.bytes.resize(self.bytes.len().next_multiple_of(ALIGNMENT), 0);
        self.bytes
    }
}

/// A valid frame that was read.
pub(super) struct LogFrame {
    pub(super) number: u64,
    /// Distance in bytes from its start to the start of the next frame.
    pub(super) size: usize,
    pub(super) hint: u32,
    pub(super) payload: Bytes,
}

/// The frame at `offset` of a segment's content, if it is valid.
pub(super) fn frame_at(content: &Bytes, offset: usize, segment: u64) -> Option<LogFrame> {
    let mut header = content.get(offset..offset + HEADER)?;
    if header.get_u32_le() != MAGIC {
        return None;
    }
    let crc = header.get_u32_le();
    let payload = header.get_u32_le() as usize;
    let hint = header.get_u32_le();
    if header.get_u64_le() != segment {
        return None;
    }
    let number = header.get_u64_le();
    let end = offset + HEADER + payload;
    if number > NUMBER_MAX || crc32fast::hash(content.get(offset + 8..end)?) != crc {
        return None;
    }
    let size = (HEADER + payload).next_multiple_of(ALIGNMENT);
    Some(LogFrame { number, size, hint, payload: content.slice(offset + HEADER..end) })
}

/// The payload length according to a frame header.
pub(super) fn claimed_length(header: &[u8; HEADER]) -> usize {
    HEADER + (&header[8..12]).get_u32_le() as usize
}

/// The committed index according to a frame's hint and records.
pub(super) fn committed_index(hint: u32, records: &[LogRecord]) -> Option<u64> {
    let last = records.iter().rev().find_map(|record| match record {
        LogRecord::Entry(entry) => Some(entry.index()),
        _ => None,
    });
    last?.checked_sub(hint.checked_sub(1)?.into())
}

/// Finds a valid frame of this segment that starts anywhere after `offset`.
pub(super) fn any_frame_after(content: &Bytes, offset: usize, segment: u64) -> Option<LogFrame> {
    let magic = MAGIC.to_le_bytes();
    (offset.next_multiple_of(ALIGNMENT)..content.len())
        .step_by(ALIGNMENT)
        .filter(|at| content[*at..].starts_with(&magic))
        .find_map(|at| frame_at(content, at, segment))
}

/// The records of a frame; `None` if this version does not write such records.
pub(super) fn records(mut payload: Bytes) -> Option<Vec<LogRecord>> {
    if payload.first() == Some(&COMPRESSED) {
        payload = decompress(&payload[1..])?.into();
    }
    let mut records = Vec::new();
    while payload.has_remaining() {
        records.push(match payload.get_u8() {
            PADDING => break,
            1 => LogRecord::Start {
                vote: get_option(&mut payload, get_vote)?,
                purged: get_option(&mut payload, get_log_id)?,
                last: get_option(&mut payload, get_log_id)?,
            },
            2 => LogRecord::Entry(get_entry(&mut payload)?),
            3 => LogRecord::Vote(get_vote(&mut payload)?),
            4 => LogRecord::Truncate(get_option(&mut payload, get_log_id)?),
            5 => LogRecord::Purge(get_log_id(&mut payload)?),
            _ => return None,
        });
    }
    Some(records)
}

fn decompress(mut input: &[u8]) -> Option<Vec<u8>> {
    let plain_bytes = Some(input.try_get_u32_le().ok()? as usize).filter(|bytes| COMPRESSIBLE_BYTES.contains(bytes))?;
    let block_bytes = input.try_get_u32_le().ok()? as usize;
    lz4_flex::block::decompress(input.get(..block_bytes)?, plain_bytes).ok()
}

fn put_option<T>(out: &mut Vec<u8>, value: Option<&T>, put: fn(&mut Vec<u8>, &T)) {
    out.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        put(out, value);
    }
}

fn get_option<T>(input: &mut Bytes, get: fn(&mut Bytes) -> Option<T>) -> Option<Option<T>> {
    match input.try_get_u8().ok()? {
        0 => Some(None),
        _ => get(input).map(Some),
    }
}

fn put_log_id(out: &mut Vec<u8>, log_id: &LogId) {
    out.put_u64_le(log_id.committed_leader_id().term);
    out.put_u64_le(log_id.index());
}

fn get_log_id(input: &mut Bytes) -> Option<LogId> {
    let term = input.try_get_u64_le().ok()?;
    let index = input.try_get_u64_le().ok().filter(|index| *index <= NUMBER_MAX)?;
    Some(LogId::new_term_index(term, index))
}

fn put_vote(out: &mut Vec<u8>, vote: &Vote) {
    out.put_u64_le(vote.leader_id.term);
    out.put_u64_le(vote.leader_id.voted_for);
    out.put_u8(u8::from(vote.committed));
}

fn get_vote(input: &mut Bytes) -> Option<Vote> {
    let term = input.try_get_u64_le().ok()?;
    let node = input.try_get_u64_le().ok()?;
    let committed = input.try_get_u8().ok()? != 0;
    Some(if committed { Vote::new_committed(term, node) } else { Vote::new(term, node) })
}

/// Appends an entry as it is stored in the log and sent to other members.
pub(crate) fn put_entry(out: &mut Vec<u8>, entry: &Entry) {
    put_log_id(out, &entry.log_id());
    match &entry.payload {
        EntryPayload::Blank => out.put_u8(0),
        EntryPayload::Normal(command) => {
            out.put_u8(1);
            out.put_u32_le(command.0.len() as u32);
            out.put_slice(&command.0);
        }
        EntryPayload::Membership(membership) => {
            out.put_u8(2);
            // Maps and sets of numbers and strings can always be serialized.
            let bytes = postcard::to_vec(membership).unwrap_or_default();
            out.put_u32_le(bytes.len() as u32);
            out.put_slice(&bytes);
        }
    }
}

/// Reads an entry written by [`put_entry`]; it shares the input's memory.
pub(crate) fn get_entry(input: &mut Bytes) -> Option<Entry> {
    let log_id = get_log_id(input)?;
    let kind = input.try_get_u8().ok()?;
    if kind == 0 {
        return Some(Entry { log_id, payload: EntryPayload::Blank });
    }
    let length = input.try_get_u32_le().ok()? as usize;
    if input.len() < length {
        return None;
    }
    let bytes = input.split_to(length);
    let payload = match kind {
        1 => EntryPayload::Normal(Command(bytes)),
        2 => EntryPayload::Membership(postcard::from_bytes::<Membership>(&bytes).ok()?),
        _ => return None,
    };
    Some(Entry { log_id, payload })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_read_whole_or_not_at_all() {
        let entry = |index, bytes: &'static [u8]| Entry {
            log_id: LogId::new_term_index(3, index),
            payload: EntryPayload::Normal(Command(Bytes::from_static(bytes))),
        };
        let all = vec![
            LogRecord::Start {
                vote: Some(Vote::new_committed(3, 7)),
                purged: None,
                last: Some(LogId::new_term_index(2, 9)),
            },
            LogRecord::Entry(entry(10, b"ten")),
            LogRecord::Entry(Entry { log_id: LogId::new_term_index(3, 11), payload: EntryPayload::Blank }),
            LogRecord::Vote(Vote::new(4, 8)),
            LogRecord::Truncate(None),
            LogRecord::Purge(LogId::new_term_index(3, 10)),
        ];
        let mut builder = FrameBuilder::new(Vec::new());
        all.iter().for_each(|record| builder.push(record));
        let bytes = Bytes::from(builder.finish(5, 77));
        let frame = frame_at(&bytes, 0, 5).unwrap();
        assert_eq!((frame.number, frame.size), (77, bytes.len()));
        assert_eq!(records(frame.payload).unwrap(), all);
        assert!(frame_at(&bytes, 0, 6).is_none(), "another segment's frame");
        for at in 0..bytes.len() - 8 {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 1;
            assert!(frame_at(&damaged.into(), 0, 5).is_none(), "byte {at}");
        }
        let mut later = vec![0; 64];
        later.extend_from_slice(&bytes);
        assert_eq!(any_frame_after(&later.into(), 0, 5).unwrap().number, 77);
    }

    #[test]
    fn similar_entries_take_one_page_for_each_frame() {
        let mut offset = 0;
        for number in 0..100 {
            let lease = |index| format!("{:?} renewed at {index}", Vec::from_iter(0..200));
            let all = Vec::from_iter((5 * number..5 * number + 5).map(|index| {
                let payload = EntryPayload::Normal(Command(lease(index).into()));
                LogRecord::Entry(Entry { log_id: LogId::new_term_index(1, index), payload })
            }));
            let mut builder = FrameBuilder::new(Vec::new());
            all.iter().for_each(|record| builder.push(record));
            builder.compress();
            builder.pad_page(offset, u64::MAX);
            let bytes = Bytes::from(builder.finish(1, number));

            let end = offset + bytes.len() as u64;
            assert_eq!(offset / PAGE, (end - 1) / PAGE, "frame {number}");
            assert_eq!(records(frame_at(&bytes, 0, 1).unwrap().payload).unwrap(), all);
            offset = end;
        }
    }

    #[test]
    fn numbers_that_would_overflow_are_damage() {
        let last = FrameBuilder::new(Vec::new()).finish(5, u64::MAX);
        assert!(frame_at(&last.into(), 0, 5).is_none());
        let mut builder = FrameBuilder::new(Vec::new());
        builder.push_entry(&Entry { log_id: LogId::new_term_index(1, u64::MAX), payload: EntryPayload::Blank });
        assert_eq!(records(frame_at(&builder.finish(5, 1).into(), 0, 5).unwrap().payload), None);
    }
}
