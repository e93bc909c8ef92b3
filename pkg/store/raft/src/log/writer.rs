//! The only thread that writes the log.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use component_base::backoff::Backoff;
use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

use super::frame::{FrameBuilder, LogRecord};
use super::job::{WriteCompletions, WriterJob, add};
use super::recovery::WritePosition;
use super::segment::{self, SPARE};
use super::spare::{self, SpareSegments};
use super::{FrameIndex, LogCounters, LogSegment, SharedLog, closed, end};
use crate::disk::{Disk, DiskFile};
use crate::types::Vote;

/// A frame is closed at this size; the rest goes into the next one.
const FRAME_BYTES_MAX: usize = 4 << 20;
/// Space reserved for the log's own records when the disk is full.
const RESERVED_BYTES: u64 = 1 << 20;
const FIRST_SEGMENT_BYTES: u64 = 1 << 20;
/// The first frame of a segment is no larger.
const FIRST_FRAME_BYTES_MAX: u64 = 256;
/// After such a pause, the writer has time to spare the disk: it compresses the frame and keeps the next within a page.
const QUIET: Duration = Duration::from_millis(100);
const RETRY_FIRST: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// Handle of the writer thread.
pub(super) struct LogWriter {
    queue: Arc<WriterQueue>,
    spares: Arc<SpareSegments>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct WriterQueue {
    state: Mutex<QueueState>,
    changed: Condvar,
    /// Why writing currently fails.
    failure: watch::Sender<Option<(io::ErrorKind, String)>>,
    /// Free bytes in the current segment.
    remaining: AtomicU64,
    /// Since when a frame is being written.
    writing: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct QueueState {
    jobs: VecDeque<WriterJob>,
    stop: bool,
}

impl LogWriter {
    pub(super) fn start(shared: Arc<SharedLog>, disk: Arc<dyn Disk>, position: WritePosition) -> io::Result<Self> {
        let queue = Arc::new(WriterQueue::default());
        let spares = SpareSegments::new(disk.clone(), shared.config.segment_bytes);
        let (vote, newest) = {
            let state = shared.state.lock();
            (state.vote, state.segments.last().map(|segment| segment.file.clone()))
        };
        let capacity = newest.map_or(Ok(0), |file| file.len())?;
        let mut run = WriterThread {
            shared,
            disk,
            queue: queue.clone(),
            spares: spares.clone(),
            position,
            capacity,
            vote,
            begun: None,
            buffer: Vec::new(),
            written_at: Instant::now(),
        };
        run.publish_remaining();
        let thread = thread::Builder::new().name("log-writer".to_owned()).spawn(move || run.run())?;
        Ok(Self { queue, spares, thread: Mutex::new(Some(thread)) })
    }

    pub(super) fn queue(&self, job: WriterJob) {
        let mut state = self.queue.state.lock();
        if state.stop {
            drop(state);
            job.refuse();
            return;
        }
        let wake = !job.is_lazy();
        state.jobs.push_back(job);
        if wake {
            self.queue.changed.notify_one();
        }
    }

    pub(super) fn admit(&self, bytes: u64) -> Result<(), String> {
        if let Some((_, failure)) = &*self.queue.failure.borrow() {
            return Err(failure.clone());
        }
        let remaining = self.queue.remaining.load(Ordering::Relaxed);
        if remaining > bytes + RESERVED_BYTES {
            return Ok(());
        }
        self.spares.failure().map_or(Ok(()), Err)
    }

    /// How long the current frame has been on its way to disk.
    pub(super) fn stuck(&self) -> Option<Duration> {
        self.queue.writing.lock().map(|since| since.elapsed())
    }

    pub(super) async fn failure(&self) -> io::Error {
        match self.queue.failure.subscribe().wait_for(Option::is_some).await.as_deref() {
            Ok(Some((kind, text))) => io::Error::new(*kind, text.clone()),
            _ => closed(),
        }
    }

    pub(super) fn stop(&self) {
        self.queue.state.lock().stop = true;
        self.queue.changed.notify_all();
        if let Some(thread) = self.thread.lock().take() {
            // If the writer panicked, that has been reported already.
            let _ = thread.join();
        }
        self.spares.wait_idle();
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The scheduling priority of the writer, as a `nice` value.
const NICE: i32 = -10;

/// Raises the priority of the calling thread. It has little to do, but every write waits for it, and threads that
/// prepare the next writes could keep it from a CPU for milliseconds. On Linux, contrary to POSIX, niceness is
/// per thread.
fn go_first() {
    if let Err(error) = rustix::process::setpriority_process(None, NICE) {
        tracing::debug!(%error, "cannot raise the priority of the log's writer");
    }
}

struct WriterThread {
    shared: Arc<SharedLog>,
    disk: Arc<dyn Disk>,
    queue: Arc<WriterQueue>,
    spares: Arc<SpareSegments>,
    position: WritePosition,
    /// Length of the current segment.
    capacity: u64,
    /// The newest vote on disk. The shared one may be ahead of entries that are still queued before it.
    vote: Option<Vote>,
    /// A segment that has its name but no first frame yet.
    begun: Option<(u64, Arc<dyn DiskFile>)>,
    buffer: Vec<u8>,
    written_at: Instant,
}

impl WriterThread {
    fn run(&mut self) {
        go_first();
        if self.position.offset.is_some() {
            // The very first segment is small and created at once; meanwhile the second is prepared.
            self.spares.prepare_aside();
        }
        // If a write still fails when the log is closed, it is lost, and nothing may follow it, even if the disk has
        // recovered: retrying each queued job could leave a vote without the entries before it, or entries after a gap.
        while self.next_jobs().is_some_and(|jobs| self.write_all(jobs)) {}
        let rest = std::mem::take(&mut self.queue.state.lock().jobs);
        rest.into_iter().for_each(WriterJob::refuse);
    }

    /// Returns false if the log is closed before everything was written.
    fn write_all(&mut self, mut jobs: VecDeque<WriterJob>) -> bool {
        while let Some(job) = jobs.pop_front() {
            match job {
                WriterJob::BeginClean(done) => drop(done.send(self.begin_clean_segment())),
                WriterJob::RemoveBefore(id, done) => drop(done.send(segment::remove_before(&*self.disk, id))),
                job => {
                    jobs.push_front(job);
                    if !self.write_some(&mut jobs) {
                        jobs.into_iter().for_each(WriterJob::refuse);
                        return false;
                    }
                }
            }
        }
        true
    }

    /// If there is no space for the new file, the log goes on in its current segment.
    fn begin_clean_segment(&mut self) -> io::Result<u64> {
        if self.begun.is_some() {
            self.begin_segment(0)?;
        }
        let id = self.position.next_segment;
        self.spares.discard_before(id)?;
        self.begin_segment(0)?;
        self.publish_remaining();
        Ok(id)
    }

    /// Waits for jobs; `None` when none are left and the log is closed.
    fn next_jobs(&mut self) -> Option<VecDeque<WriterJob>> {
        loop {
            self.spares.retry();
            let has_spare = self.spares.is_ready();
            let mut state = self.queue.state.lock();
            if !state.jobs.iter().all(WriterJob::is_lazy) {
                return Some(std::mem::take(&mut state.jobs));
            }
            if state.stop {
                return None;
            }
            if has_spare {
                self.queue.changed.wait(&mut state);
            } else {
                // No event tells that a full disk has space again.
                let _ = self.queue.changed.wait_for(&mut state, spare::RETRY);
            }
        }
    }

    /// Writes the first jobs as one frame. Returns false if the log is closed before it could be written.
    fn write_some(&mut self, jobs: &mut VecDeque<WriterJob>) -> bool {
        let mut frame = FrameBuilder::new(std::mem::take(&mut self.buffer));
        let mut completions = WriteCompletions::default();
        while let Some(job) = jobs.pop_front() {
            // A truncation starts a new frame, because the entries of a frame must be one ascending run.
            if job.is_between_frames() || matches!(job, WriterJob::Truncate(..)) && completions.entries.is_some() {
                jobs.push_front(job);
                break;
            }
            add(job, &mut frame, &mut completions, &self.shared);
            if frame.len() >= FRAME_BYTES_MAX {
                break;
            }
        }
        if !completions.must_write {
            // Not worth a sync: the first record of the next segment repeats it.
            self.spares.offer(std::mem::take(&mut completions.unused));
            self.buffer = Vec::new();
            return true;
        }
        if let Some((committed, (_, last))) = self.shared.state.lock().committed.zip(completions.entries) {
            frame.set_committed(committed.index(), last);
        }
        let is_quiet = self.written_at.elapsed() > QUIET;
        if is_quiet {
            frame.compress();
            frame.pad_page(self.position.offset.unwrap_or(0), self.capacity);
        }
        *self.queue.writing.lock() = Some(Instant::now());
        let written = self.write_until_durable(frame);
        self.written_at = Instant::now();
        if is_quiet {
            self.buffer = Vec::new();
        }
        *self.queue.writing.lock() = None;
        match written {
            Some(offset) => self.complete(completions, offset),
            None => {
                completions.flushed.into_iter().for_each(|callback| callback.io_completed(Err(closed())));
                completions.done.into_iter().for_each(|done| {
                    let _ = done.send(Err(closed()));
                });
                return false;
            }
        }
        true
    }

    fn complete(&mut self, completions: WriteCompletions, offset: u64) {
        self.vote = completions.vote.or(self.vote);
        {
            let mut state = self.shared.state.lock();
            if let Some((first, last)) = completions.entries {
                if let Some(segment) = state.segments.last_mut() {
                    segment.frames.push(FrameIndex { first, last, offset });
                }
                state.flushed = state.flushed.max(completions.last);
                state.evict(self.shared.config.cache_bytes);
            }
        }
        completions.flushed.into_iter().for_each(|callback| callback.io_completed(Ok(())));
        for done in completions.done {
            let _ = done.send(Ok(()));
        }
        self.spares.offer(completions.unused);
        self.publish_remaining();
    }

    /// Retries until the frame is on disk. After a failed sync nobody knows what was written, so the whole frame is
    /// written again. Returns `None` if the log is closed meanwhile.
    fn write_until_durable(&mut self, frame: FrameBuilder) -> Option<u64> {
        let mut frame = Some(frame);
        let mut bytes = Vec::new();
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            let result = self.write(&mut frame, &mut bytes);
            let error = match result {
                Ok(offset) => {
                    if self.queue.failure.send_replace(None).is_some() {
                        tracing::info!("writing the log works again");
                    }
                    bytes.clear();
                    self.buffer = bytes;
                    return Some(offset);
                }
                Err(error) => error,
            };
            LogCounters::add(&self.shared.counters.failures, 1);
            if self.queue.failure.send_replace(Some((error.kind(), error.to_string()))).is_none() {
                tracing::error!(%error, "cannot write the log; refusing writes until that works again");
            }
            let mut state = self.queue.state.lock();
            if state.stop {
                return None;
            }
            let _ = self.queue.changed.wait_for(&mut state, backoff.next_delay());
        }
    }

    fn write(&mut self, frame: &mut Option<FrameBuilder>, bytes: &mut Vec<u8>) -> io::Result<u64> {
        if let Some(builder) = frame.as_ref() {
            let size = (builder.len() as u64).next_multiple_of(8);
            if self.begun.is_some() || self.position.offset.is_none_or(|offset| offset + size > self.capacity) {
                self.begin_segment(size)?;
            }
        }
        let (segment, file) = self.current().ok_or_else(|| io::Error::other("the log has no segment"))?;
        if let Some(builder) = frame.take() {
            *bytes = builder.finish(segment, self.position.number);
        }
        let offset = self.position.offset.unwrap_or(0);
        let begun = Instant::now();
        file.write_at(offset, bytes)?;
        file.sync_data()?;
        self.shared.counters.sync_times.record(begun.elapsed());
        self.position.offset = Some(offset + bytes.len() as u64);
        self.position.number += 1;
        LogCounters::add(&self.shared.counters.fsyncs, 1);
        LogCounters::add(&self.shared.counters.frames, 1);
        LogCounters::add(&self.shared.counters.bytes, bytes.len() as u64);
        Ok(offset)
    }

    fn current(&self) -> Option<(u64, Arc<dyn DiskFile>)> {
        self.shared.state.lock().segments.last().map(|segment| (segment.id, segment.file.clone()))
    }

    /// Makes the spare file the newest segment and writes its first frame. May be called again after a failure.
    fn begin_segment(&mut self, frame_bytes: u64) -> io::Result<()> {
        let (id, file) = match self.begun.take() {
            Some(begun) => begun,
            None => self.name_segment(frame_bytes)?,
        };
        self.begun = Some((id, file.clone()));
        self.disk.sync()?;
        // No frame may extend the file, or a cut could not be told from an interrupted write.
        let needed = FIRST_FRAME_BYTES_MAX + frame_bytes;
        if needed >= file.len()? {
            file.write_at(needed - 1, &[0])?;
            file.sync_data()?;
        }
        let capacity = file.len()?;
        let start = {
            let state = self.shared.state.lock();
            // Entries that are queued but not written are not included.
            LogRecord::Start { vote: self.vote, purged: state.purged, last: state.flushed }
        };
        let mut frame = FrameBuilder::first_in(capacity);
        frame.push(&start);
        let bytes = frame.finish(id, self.position.number);
        file.write_at(0, &bytes)?;
        file.sync_data()?;
        LogCounters::add(&self.shared.counters.fsyncs, 1);
        end::mark_segment(&*self.disk, id);
        self.begun = None;
        self.capacity = capacity;
        self.position.number += 1;
        self.position.offset = Some(bytes.len() as u64);
        self.shared.state.lock().segments.push(LogSegment { id, file, frames: Vec::new() });
        self.spares.prepare_aside();
        Ok(())
    }

    fn name_segment(&mut self, frame_bytes: u64) -> io::Result<(u64, Arc<dyn DiskFile>)> {
        // Keeps the very first start short.
        let first = self.position.next_segment == 1 && frame_bytes < FIRST_SEGMENT_BYTES / 2;
        let bytes = if first { FIRST_SEGMENT_BYTES } else { self.shared.config.segment_bytes };
        let file = self.spares.take(bytes.min(self.shared.config.segment_bytes))?;
        let id = self.position.next_segment;
        self.disk.rename(SPARE, &segment::name(id))?;
        self.position.next_segment += 1;
        Ok((id, file))
    }

    fn publish_remaining(&self) {
        let remaining = self.capacity.saturating_sub(self.position.offset.unwrap_or(0));
        self.queue.remaining.store(remaining, Ordering::Relaxed);
    }
}
