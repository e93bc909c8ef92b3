//! Jobs of the writer, and their translation into the records of a frame.

use std::io;

use openraft::entry::RaftEntry;
use tokio::sync::oneshot;

use super::frame::{FrameBuilder, LogRecord};
use super::{LogSegment, SharedLog, closed};
use crate::types::{Entry, IoFlushed, LogId, Vote};

/// Work for the writer, done in order.
pub(super) enum WriterJob {
    Append(Vec<Entry>, IoFlushed),
    Vote(Vote, oneshot::Sender<io::Result<()>>),
    Truncate(Option<LogId>, oneshot::Sender<io::Result<()>>),
    Purge {
        log_id: LogId,
        /// Segments that are no longer needed.
        unused: Vec<LogSegment>,
        /// The log continues after entries that it never had.
        jump: bool,
    },
    /// Begins a segment in a file that has never held entries, and recycles none of the earlier ones. Answers with its
    /// number.
    BeginClean(oneshot::Sender<io::Result<u64>>),
    /// Makes sure that the files of the purged segments before this one are gone, also after a power loss.
    RemoveBefore(u64, oneshot::Sender<io::Result<()>>),
}

impl WriterJob {
    /// Whether nobody waits for it, so that it can be written together with the next job.
    pub(super) fn is_lazy(&self) -> bool {
        matches!(self, Self::Purge { unused, jump: false, .. } if unused.is_empty())
    }

    /// Whether it works on whole files, so that the jobs before it must be on disk.
    pub(super) fn is_between_frames(&self) -> bool {
        matches!(self, Self::BeginClean(_) | Self::RemoveBefore(..))
    }

    /// Reports that the job will not be done.
    pub(super) fn refuse(self) {
        match self {
            WriterJob::Append(_, callback) => callback.io_completed(Err(closed())),
            WriterJob::Vote(_, done) | WriterJob::Truncate(_, done) | WriterJob::RemoveBefore(_, done) => {
                let _ = done.send(Err(closed()));
            }
            WriterJob::BeginClean(done) => {
                let _ = done.send(Err(closed()));
            }
            WriterJob::Purge { .. } => {}
        }
    }
}

/// What to do once a frame is on disk.
#[derive(Default)]
pub(super) struct WriteCompletions {
    pub(super) flushed: Vec<IoFlushed>,
    pub(super) done: Vec<oneshot::Sender<io::Result<()>>>,
    /// First and last index of the frame's entries.
    pub(super) entries: Option<(u64, u64)>,
    pub(super) last: Option<LogId>,
    pub(super) vote: Option<Vote>,
    pub(super) unused: Vec<LogSegment>,
    /// Whether something in it has to be durable.
    pub(super) must_write: bool,
}

/// Adds a job's records to a frame and notes who waits for them.
pub(super) fn add(job: WriterJob, frame: &mut FrameBuilder, completions: &mut WriteCompletions, shared: &SharedLog) {
    completions.must_write |= !matches!(job, WriterJob::Purge { jump: false, .. });
    match job {
        WriterJob::Append(entries, callback) => {
            for entry in &entries {
                frame.push_entry(entry);
                let first = completions.entries.map_or(entry.index(), |(first, _)| first);
                completions.entries = Some((first, entry.index()));
                completions.last = Some(entry.log_id());
            }
            completions.flushed.push(callback);
        }
        WriterJob::Vote(vote, done) => {
            frame.push(&LogRecord::Vote(vote));
            completions.vote = Some(vote);
            completions.done.push(done);
        }
        WriterJob::Truncate(keep, done) => {
            frame.push(&LogRecord::Truncate(keep));
            shared.state.lock().truncate_after(keep);
            completions.done.push(done);
        }
        WriterJob::Purge { log_id, unused, .. } => {
            frame.push(&LogRecord::Purge(log_id));
            completions.unused.extend(unused);
        }
        // The writer does these between two frames.
        WriterJob::BeginClean(_) | WriterJob::RemoveBefore(..) => job.refuse(),
    }
}
