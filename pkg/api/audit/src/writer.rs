//! The thread that writes the log file, and its queue. A stalled disk or a full pipe holds only this thread.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::file::{LogRotation, RotatingFile};
use crate::{ERRORS, QUEUE_BYTES_MAX};

/// The longest wait for the writer. While one write takes longer than this, nobody waits at all.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Probes of health wait for a retry.
const RETRY_WAIT_MAX: Duration = Duration::from_secs(1);

/// An event on its way to the file. It counts as an error wherever it is dropped before it gets there.
struct PendingEvent {
    text: String,
    is_written: bool,
}

impl PendingEvent {
    fn new(text: String) -> Self {
        Self { text, is_written: false }
    }

    /// An event that is larger than the queue takes all of it.
    fn permits(&self) -> u32 {
        self.text.len().min(QUEUE_BYTES_MAX) as u32
    }
}

impl Drop for PendingEvent {
    fn drop(&mut self) {
        if !self.is_written {
            ERRORS.inc();
        }
    }
}

enum WriterCommand {
    Append(PendingEvent, OwnedSemaphorePermit, Option<oneshot::Sender<bool>>),
    /// Writes the last event that the file has refused, and tells whether none is left.
    Retry(oneshot::Sender<bool>),
    /// Runs when all earlier events have left the queue.
    Notify(Box<dyn FnOnce() + Send>),
}

/// The log file. Its events are written in the order in which they enter the queue.
pub struct LogFile {
    commands: mpsc::Sender<WriterCommand>,
    /// Limits the queue.
    free_bytes: Arc<Semaphore>,
    /// The start of the write that is running.
    busy_since: Arc<Mutex<Option<Instant>>>,
    has_failed_request: AtomicBool,
}

impl LogFile {
    /// Opens the file, or standard output for `-`, and starts the writer.
    pub fn open(path: &Path, rotation: LogRotation) -> io::Result<Self> {
        let mut file = RotatingFile::open(path, rotation)?;
        Self::start(move |event| file.append(event))
    }

    fn start(mut write: impl FnMut(&str) -> bool + Send + 'static) -> io::Result<Self> {
        let (commands, queue) = mpsc::channel();
        let log = Self {
            commands,
            free_bytes: Arc::new(Semaphore::new(QUEUE_BYTES_MAX)),
            busy_since: Arc::default(),
            has_failed_request: AtomicBool::new(false),
        };
        let busy_since = log.busy_since.clone();
        let mut timed_write = move |text: &str| {
            *busy_since.lock() = Some(Instant::now());
            let is_written = write(text);
            *busy_since.lock() = None;
            is_written
        };
        let mut refused: Option<String> = None;
        let execute = move |command| match command {
            WriterCommand::Append(mut event, _permit, result) => {
                event.is_written = timed_write(&event.text);
                if !event.is_written {
                    refused = Some(std::mem::take(&mut event.text));
                }
                let _ = result.map(|result| result.send(event.is_written));
            }
            WriterCommand::Retry(result) => {
                refused.take_if(|text| timed_write(text));
                let _ = result.send(refused.is_none());
            }
            WriterCommand::Notify(notify) => notify(),
        };
        std::thread::Builder::new().name("audit-log".to_owned()).spawn(move || queue.into_iter().for_each(execute))?;
        Ok(log)
    }

    fn wait_limit(&self) -> Duration {
        self.busy_since.lock().map_or(WAIT_MAX, |since| WAIT_MAX.saturating_sub(since.elapsed()))
    }

    /// Returns true when the event is in the file. After a timeout, it keeps its place in the queue if it has one.
    pub(crate) async fn append(&self, event: String) -> bool {
        let event = PendingEvent::new(event);
        let written = async {
            // To yield although there is room would lose the event of a client that leaves just then.
            let permit = tokio::task::unconstrained(self.free_bytes.clone().acquire_many_owned(event.permits()));
            let permit = permit.await.ok()?;
            let (result, written) = oneshot::channel();
            self.commands.send(WriterCommand::Append(event, permit, Some(result))).ok()?;
            written.await.ok()
        };
        tokio::time::timeout(self.wait_limit(), written).await == Ok(Some(true))
    }

    pub(crate) fn note_failed_request(&self) {
        self.has_failed_request.store(true, Ordering::Relaxed);
    }

    /// Only the refused event proves a repair: a smaller one may fit on a full disk, and an unready server may get no other.
    pub(crate) async fn fails_requests(&self) -> bool {
        let limit = self.wait_limit().min(RETRY_WAIT_MAX);
        if self.has_failed_request.load(Ordering::Relaxed) && !limit.is_zero() {
            let (result, written) = oneshot::channel();
            let _ = self.commands.send(WriterCommand::Retry(result));
            if matches!(tokio::time::timeout(limit, written).await, Ok(Ok(true))) {
                self.has_failed_request.store(false, Ordering::Relaxed);
            }
        }
        self.has_failed_request.load(Ordering::Relaxed)
    }

    /// Queues the event if there is room.
    pub(crate) fn append_detached(&self, event: String) {
        let event = PendingEvent::new(event);
        if let Ok(permit) = self.free_bytes.clone().try_acquire_many_owned(event.permits()) {
            let _ = self.commands.send(WriterCommand::Append(event, permit, None));
        }
    }

    /// Waits for the events that are in the queue.
    pub(crate) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        let _ = self.commands.send(WriterCommand::Notify(Box::new(move || _ = done.send(()))));
        if tokio::time::timeout(self.wait_limit(), flushed).await.is_err() {
            let bytes = QUEUE_BYTES_MAX - self.free_bytes.available_permits();
            tracing::error!(bytes, "the audit log did not take its last events in time");
        }
    }
}

/// Requests that end only with the process queue their events after the flush.
impl Drop for LogFile {
    fn drop(&mut self) {
        let (done, flushed) = mpsc::channel();
        let _ = self.commands.send(WriterCommand::Notify(Box::new(move || _ = done.send(()))));
        let _ = flushed.recv_timeout(self.wait_limit());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn events_are_in_the_file_after_an_append_a_flush_and_a_drop() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = || std::fs::read_to_string(file.path()).unwrap();
        let log = LogFile::open(file.path(), LogRotation { bytes_max: 0, backups_max: 0, days_max: 0 }).unwrap();
        assert!(log.append("1".to_owned()).await);
        assert_eq!(read(), "1\n");
        log.append_detached("2".to_owned());
        log.flush().await;
        assert_eq!(read(), "1\n2\n");
        log.append_detached("3".to_owned());
        drop(log);
        assert_eq!(read(), "1\n2\n3\n");
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_disk_holds_no_caller_and_each_lost_event_is_counted() {
        let (stall, stalled) = mpsc::channel::<()>();
        let log = LogFile::start(move |event| stalled.recv().is_err() && event != "refused").unwrap();
        assert!(!log.append("x".repeat(QUEUE_BYTES_MAX + 1)).await);
        assert_eq!(ERRORS.get(), 0, "a late event is not lost");
        assert!(!log.append("no room".to_owned()).await);
        log.append_detached("no room".to_owned());
        assert_eq!(ERRORS.get(), 2);

        tokio::time::resume();
        drop(stall);
        assert!(!log.append("refused".to_owned()).await);
        assert!(log.append("taken".to_owned()).await);
        assert_eq!(ERRORS.get(), 3);

        assert!(!log.fails_requests().await);
        log.note_failed_request();
        assert!(log.fails_requests().await, "another event proves no repair");
    }
}
