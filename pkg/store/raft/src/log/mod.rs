//! The Raft log: segment files of frames, a writer thread that makes them durable, and the newest entries in memory.
//!
//! `append` only queues. The writer takes everything queued, writes it as one frame, syncs once, and then calls
//! openraft back; whatever was queued meanwhile becomes the next frame. Entries are visible to readers as soon as they
//! are queued.

mod end;
mod flip;
mod frame;
mod inspect;
mod job;
mod recovery;
mod segment;
mod spare;
mod sync_times;
mod writer;

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::storage::{LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::disk::{Disk, DiskFile};
use crate::types::{Entry, IoFlushed, LogId, TypeConfig, Vote};

pub(crate) use end::accept_lost_end;
pub(crate) use frame::{get_entry, put_entry};
pub(crate) use inspect::{SegmentContents, inspect, segment_id};
use job::WriterJob;
pub(crate) use recovery::LogDamage;
pub use sync_times::SyncHistogram;
use sync_times::SyncTimes;
use writer::LogWriter;

/// Sizes of the log.
#[derive(Clone, Debug)]
pub(crate) struct LogConfig {
    /// Length of a segment file. The largest entry has to fit.
    pub(crate) segment_bytes: u64,
    /// Size of the cache for the newest entries.
    pub(crate) cache_bytes: usize,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { segment_bytes: 16 << 20, cache_bytes: 2 << 20 }
    }
}

/// Counters since startup.
#[derive(Debug, Default)]
pub(crate) struct LogCounters {
    pub(crate) fsyncs: AtomicU64,
    pub(crate) frames: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) failures: AtomicU64,
    pub(crate) sync_times: SyncTimes,
}

/// Limit for entries sent to a peer in one message, unless a single one is larger.
const MESSAGE_BYTES: usize = 512 << 10;

/// A handle of the log; clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<SharedLog>,
    writer: Arc<LogWriter>,
}

/// State shared by readers and the writer.
struct SharedLog {
    state: Mutex<InMemoryLog>,
    counters: LogCounters,
    config: LogConfig,
}

#[derive(Default)]
struct InMemoryLog {
    vote: Option<Vote>,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// The newest entry that is known to be committed.
    committed: Option<LogId>,
    /// The newest entries, without a gap up to `last`.
    cache: VecDeque<Entry>,
    cache_bytes: usize,
    /// Entries up to this one are in segment files.
    flushed: Option<LogId>,
    /// In order; the last one is being written.
    segments: Vec<LogSegment>,
}

struct LogSegment {
    id: u64,
    file: Arc<dyn DiskFile>,
    frames: Vec<FrameIndex>,
}

/// Locates entries on disk.
#[derive(Clone, Copy, Debug)]
struct FrameIndex {
    first: u64,
    last: u64,
    offset: u64,
}

impl LogSegment {
    fn last_index(&self) -> Option<u64> {
        self.frames.last().map(|frame| frame.last)
    }
}

/// Approximate memory use of an entry.
fn weight(entry: &Entry) -> usize {
    64 + match &entry.payload {
        EntryPayload::Normal(command) => command.0.len(),
        _ => 64,
    }
}

impl InMemoryLog {
    fn push(&mut self, entry: Entry) {
        self.last = Some(entry.log_id());
        self.cache_bytes += weight(&entry);
        self.cache.push_back(entry);
    }

    fn pop_front(&mut self) {
        if let Some(entry) = self.cache.pop_front() {
            self.cache_bytes -= weight(&entry);
        }
    }

    /// Evicts entries that can be read from disk again.
    fn evict(&mut self, bytes_max: usize) {
        while self.cache_bytes > bytes_max
            && self.cache.front().is_some_and(|entry| Some(entry.index()) <= self.flushed.map(|log_id| log_id.index()))
        {
            self.pop_front();
        }
    }

    fn truncate_after(&mut self, keep: Option<LogId>) {
        if keep >= self.last {
            return;
        }
        let keep_index = keep.map(|log_id| log_id.index());
        while self.cache.back().is_some_and(|entry| Some(entry.index()) > keep_index) {
            if let Some(entry) = self.cache.pop_back() {
                self.cache_bytes -= weight(&entry);
            }
        }
        for segment in &mut self.segments {
            segment.frames.retain(|frame| Some(frame.first) <= keep_index);
            if let (Some(frame), Some(keep)) = (segment.frames.last_mut(), keep_index) {
                frame.last = frame.last.min(keep);
            }
        }
        if self.flushed.map(|log_id| log_id.index()) > keep_index {
            self.flushed = keep;
        }
        self.last = keep;
        self.purged = self.purged.min(keep);
    }

    /// Forgets entries up to `log_id` and returns the segments that contained nothing else.
    fn purge(&mut self, log_id: LogId) -> Vec<LogSegment> {
        if self.purged >= Some(log_id) {
            return Vec::new();
        }
        self.purged = Some(log_id);
        while self.cache.front().is_some_and(|entry| entry.index() <= log_id.index()) {
            self.pop_front();
        }
        self.flushed = self.flushed.max(Some(log_id));
        if self.last < Some(log_id) {
            self.last = Some(log_id);
            self.cache.clear();
            self.cache_bytes = 0;
        }
        let sealed = self.segments.len().saturating_sub(1);
        let done =
            self.segments[..sealed].iter().take_while(|segment| segment.last_index() <= Some(log_id.index())).count();
        self.segments.drain(..done).collect()
    }
}

impl LogStore {
    /// Opens the log on `disk`, or creates an empty one.
    pub(crate) fn open(disk: Arc<dyn Disk>, config: LogConfig) -> Result<Self, LogDamage> {
        let recovered = recovery::recover(&*disk, &config)?;
        let position = recovered.position;
        let shared =
            Arc::new(SharedLog { state: Mutex::new(recovered.state), counters: LogCounters::default(), config });
        let writer = LogWriter::start(shared.clone(), disk, position).map_err(LogDamage::Io)?;
        let log = Self { shared, writer: Arc::new(writer) };
        let committed = recovered.committed.map(|index| log.entry(index)).transpose()?.flatten();
        log.note_committed(committed.map(|entry| entry.log_id()));
        Ok(log)
    }

    pub(crate) fn counters(&self) -> &LogCounters {
        &self.shared.counters
    }

    /// Size of all segment files in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.shared.state.lock().segments.iter().map(|segment| segment.file.len().unwrap_or(0)).sum()
    }

    /// The last entry before the newest segments that have `bytes` together.
    pub(crate) fn end_of_excess(&self, bytes: u64) -> Option<u64> {
        let kept = usize::try_from(bytes.div_ceil(self.shared.config.segment_bytes)).ok()?;
        self.shared.state.lock().segments.iter().rev().skip(kept.max(1)).find_map(LogSegment::last_index)
    }

    /// Writes what is queued, and then begins a segment in a new file. The earlier ones are not recycled. Returns its
    /// number.
    pub(crate) async fn begin_clean_segment(&self) -> io::Result<u64> {
        let (done, begun) = oneshot::channel();
        self.writer.queue(WriterJob::BeginClean(done));
        begun.await.unwrap_or_else(|_| Err(closed()))
    }

    /// Returns when the files of the segments before `segment` are gone for good. They must have been purged.
    pub(crate) async fn remove_before(&self, segment: u64) -> io::Result<()> {
        let (done, removed) = oneshot::channel();
        self.writer.queue(WriterJob::RemoveBefore(segment, done));
        removed.await.unwrap_or_else(|_| Err(closed()))
    }

    pub(crate) fn first_segment(&self) -> u64 {
        self.shared.state.lock().segments.first().map_or(0, |segment| segment.id)
    }

    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.shared.state.lock().last
    }

    /// The term of the newest vote. Unlike openraft's metrics, it changes before any other member can learn of that vote.
    pub(crate) fn term(&self) -> u64 {
        self.shared.state.lock().vote.map_or(0, |vote| vote.leader_id.term)
    }

    pub(crate) fn committed(&self) -> Option<LogId> {
        self.shared.state.lock().committed
    }

    pub(crate) fn note_committed(&self, committed: Option<LogId>) {
        let mut state = self.shared.state.lock();
        state.committed = state.committed.max(committed);
    }

    /// `None` if the entry is purged, or beyond the end.
    pub(crate) fn entry(&self, index: u64) -> io::Result<Option<Entry>> {
        Ok(self.read(index, index.saturating_add(1), 0)?.into_iter().find(|entry| entry.index() == index))
    }

    /// Shows `visit` the entries after `after` and up to `last`, some at a time. A missing entry is invalid data.
    pub(crate) fn visit(
        &self,
        after: Option<LogId>,
        last: Option<LogId>,
        mut visit: impl FnMut(&[Entry]),
    ) -> io::Result<()> {
        let [mut next, end] = [after, last].map(|id| id.map_or(0, |id| id.index() + 1));
        while next < end {
            let entries = self.read(next, end, MESSAGE_BYTES)?;
            if entries.first().is_none_or(|first| first.index() != next) {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("entry {next} is missing from the log"),
                ));
            }
            next += entries.len() as u64;
            visit(&entries);
        }
        Ok(())
    }

    pub(crate) fn purged_log_id(&self) -> Option<LogId> {
        self.shared.state.lock().purged
    }

    /// Checks whether the log can accept `bytes` more; the error says why not.
    pub(crate) fn admit(&self, bytes: u64) -> Result<(), String> {
        self.writer.admit(bytes)
    }

    /// Why the log cannot grow at present. Its current segment may still have room.
    pub(crate) fn problem(&self) -> Option<String> {
        self.admit(self.shared.config.segment_bytes).err()
    }

    /// The index of the newest entry on disk.
    pub(crate) fn flushed(&self) -> Option<u64> {
        self.shared.state.lock().flushed.map(|log_id| log_id.index())
    }

    /// How long the disk has been busy with the current write, failed attempts included; none if nothing is being
    /// written.
    pub(crate) fn stuck(&self) -> Option<Duration> {
        self.writer.stuck()
    }

    /// Returns the reason as soon as writing fails. The writer keeps retrying anyway.
    pub(crate) async fn failure(&self) -> io::Error {
        self.writer.failure().await
    }

    /// Writes what is queued and stops the writer.
    pub(crate) fn close(&self) {
        self.writer.stop();
    }

    /// The entries of a range: at least the first, and more up to this many bytes.
    fn read(&self, mut start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let mut places = Vec::new();
        let mut entries = Vec::new();
        {
            let state = self.shared.state.lock();
            start = start.max(state.purged.map_or(0, |log_id| log_id.index() + 1));
            let cached = state.cache.front().map_or(u64::MAX, RaftEntry::index);
            if start < cached {
                let wanted = |frame: &&FrameIndex| frame.last >= start && frame.first < end.min(cached);
                for segment in &state.segments {
                    let frames = segment.frames.iter().filter(wanted);
                    places.extend(frames.map(|frame| (segment.id, segment.file.clone(), *frame)));
                }
            }
            if end > cached {
                let skip = start.saturating_sub(cached) as usize;
                let take = end.saturating_sub(start.max(cached)) as usize;
                // Entries on disk precede those in memory, and may be enough.
                let room = if places.is_empty() { bytes_max } else { usize::MAX };
                entries.extend(within(state.cache.iter().skip(skip).take(take), room).cloned());
            }
        }
        if places.is_empty() {
            return Ok(entries);
        }
        let until = entries.first().map_or(end, RaftEntry::index);
        let mut older = Vec::new();
        let mut bytes = 0;
        for (segment, file, frame) in places {
            if bytes > bytes_max {
                break;
            }
            let range = start.max(frame.first)..until.min(frame.last + 1);
            let read = read_frame(&*file, segment, frame)?.into_iter();
            for entry in read.filter(|entry| range.contains(&entry.index())) {
                bytes += weight(&entry);
                older.push(entry);
            }
        }
        older.append(&mut entries);
        let enough = within(older.iter(), bytes_max).count();
        older.truncate(enough);
        Ok(older)
    }
}

/// The first entry, and as many of the following ones as fit.
fn within<'a>(entries: impl Iterator<Item = &'a Entry>, bytes_max: usize) -> impl Iterator<Item = &'a Entry> {
    let mut bytes = 0_usize;
    entries.take_while(move |entry| {
        let first = bytes == 0;
        bytes = bytes.saturating_add(weight(entry));
        first || bytes <= bytes_max
    })
}

fn read_frame(file: &dyn DiskFile, segment: u64, index: FrameIndex) -> io::Result<Vec<Entry>> {
    let mut header = [0; frame::HEADER];
    file.read_at(index.offset, &mut header)?;
    let mut content = vec![0; frame::claimed_length(&header)];
    file.read_at(index.offset, &mut content)?;
    let damaged = || {
        io::Error::new(io::ErrorKind::InvalidData, format!("log segment {segment} was damaged or changed while in use"))
    };
    let frame = frame::frame_at(&Bytes::from(content), 0, segment).ok_or_else(damaged)?;
    let records = frame::records(frame.payload).ok_or_else(damaged)?;
    Ok(records
        .into_iter()
        .filter_map(|record| match record {
            frame::LogRecord::Entry(entry) => Some(entry),
            _ => None,
        })
        .collect())
}

/// Converts any range to a half-open one.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, MESSAGE_BYTES)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.state.lock().vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.shared.state.lock();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let last = self.shared.state.lock().vote.replace(*vote).map_or(0, |last| last.leader_id.term);
        assert!(last <= vote.leader_id.term, "a vote of term {} follows one of term {last}", vote.leader_id.term);

        let (done, saved) = oneshot::channel();
        self.writer.queue(WriterJob::Vote(*vote, done));
        saved.await.unwrap_or_else(|_| Err(closed()))
    }

    /// The next frame takes it to the disk. A start does not apply up to it, so `read_committed` keeps its default.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.note_committed(committed);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IoFlushed) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        {
            let mut state = self.shared.state.lock();
            for entry in &entries {
                let last = state.last.map(|log_id| log_id.index());
                assert!(last < Some(entry.index()), "entry {} is appended after entry {last:?}", entry.index());
                state.push(entry.clone());
            }
        }
        self.writer.queue(WriterJob::Append(entries, callback));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        // The writer keeps the order: this happens after what was queued before, and before what is queued later.
        let (done, truncated) = oneshot::channel();
        self.writer.queue(WriterJob::Truncate(last_log_id, done));
        truncated.await.unwrap_or_else(|_| Err(closed()))
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let mut state = self.shared.state.lock();
        let jump = state.last < Some(log_id);
        let unused = state.purge(log_id);
        // Under the lock, so that the job is in the queue when others see that the segments are gone.
        self.writer.queue(WriterJob::Purge { log_id, unused, jump });
        Ok(())
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the log is closed")
}

impl LogCounters {
    fn add(counter: &AtomicU64, amount: u64) {
        counter.fetch_add(amount, Ordering::Relaxed);
    }
}
