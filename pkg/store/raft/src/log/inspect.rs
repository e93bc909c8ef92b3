//! Checks a segment file of a stopped server.

use bytes::Bytes;

use super::frame::LogRecord;
use super::recovery::walk;
use super::segment;

/// What a segment contains.
#[derive(Debug, Default)]
pub(crate) struct SegmentContents {
    pub(crate) frames: u64,
    pub(crate) entries: u64,
    /// Its last write was interrupted.
    pub(crate) torn: bool,
    /// The expected number of the next segment's first frame; none if unknown.
    pub(crate) next: Option<u64>,
    /// What is wrong, and at which offset.
    pub(crate) problem: Option<(u64, String)>,
}

/// The number of a segment according to its file name; none for other files.
pub(crate) fn segment_id(name: &str) -> Option<u64> {
    segment::id_of(name)
}

/// Checks a segment's content. `expected` is the number of its first frame, if known; `newest` marks the last segment.
pub(crate) fn inspect(name: &str, content: &Bytes, expected: Option<u64>, newest: bool) -> SegmentContents {
    let Some(id) = segment_id(name) else { return SegmentContents::default() };
    let mut frames = 0;
    let mut entries = 0;
    let walked = walk(content, id, expected, newest, |records, _| {
        frames += 1;
        entries += records.iter().filter(|record| matches!(record, LogRecord::Entry(_))).count() as u64;
    });
    let mut contents = SegmentContents { frames, entries, ..SegmentContents::default() };
    match walked {
        Ok(walked) => (contents.torn, contents.next) = (walked.torn, walked.number),
        Err(found) => contents.problem = Some((found.offset as u64, found.to_string())),
    }
    contents
}
