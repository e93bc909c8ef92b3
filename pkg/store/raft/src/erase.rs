//! Removes earlier versions of values from a member's files: from the log, its recycled segments, and the free pages of
//! the checkpoint. The files are replaced; their blocks on the disk are not overwritten.

use std::io;
use std::time::Duration;

use component_base::task::spawn_blocking;
use futures::future::BoxFuture;
use mvcc::Transaction;
use tokio::time::{Instant, sleep};

use crate::checkpoint;
use crate::disk::Disk;
use crate::errors::ProposeError;
use crate::node::Node;

/// No further attempt begins after this time.
const PATIENCE: Duration = Duration::from_secs(45);
/// How long an attempt waits for the purge.
const PURGE_PATIENCE: Duration = Duration::from_secs(10);
/// openraft keeps entries while it sends them to a member, and does not say when it has dropped them.
const PURGE_PAUSE: Duration = Duration::from_millis(50);
/// A search reads this much at a time, and the overlap again. No value is longer than the overlap.
const SEARCH_STEP: u64 = 6 << 20;
const SEARCH_OVERLAP: u64 = 2 << 20;
/// A search begins again if a file disappears, which happens when it gets another name.
const SEARCH_ATTEMPTS: usize = 5;

/// Why earlier versions may still be in the files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot erase the history of the store: {0}")]
pub struct EraseError(String);

fn failed(why: impl std::fmt::Display) -> EraseError {
    EraseError(why.to_string())
}

impl Node {
    /// Afterwards, this member's files have no value that was replaced or deleted before the call.
    pub fn erase_history(&self) -> BoxFuture<'_, Result<(), EraseError>> {
        Box::pin(async move {
            let give_up = Instant::now() + PATIENCE;
            loop {
                match self.try_to_erase().await {
                    Ok(()) => return Ok(()),
                    Err(EraseFailure::Passing(_)) if Instant::now() < give_up => sleep(PURGE_PAUSE).await,
                    Err(EraseFailure::Passing(error) | EraseFailure::Lasting(error)) => return Err(error),
                }
            }
        })
    }

    async fn try_to_erase(&self) -> Result<(), EraseFailure> {
        let core = &self.core;
        // The others can commit entries that this member has not written yet. After the barrier they are at least in
        // the writer's queue, and so they end up before the clean segment.
        self.read_barrier().await?;
        let segment = core.log.begin_clean_segment().await.map_err(failed)?;
        // Once this entry is applied, so is everything in the earlier segments.
        self.propose(&Transaction::default()).await?;
        let machine = core.machine.clone();
        let index = spawn_blocking(move || machine.rewrite_checkpoint()).await.map_err(failed)?.map_err(failed)?;
        let give_up = Instant::now() + PURGE_PATIENCE;
        while core.log.first_segment() < segment {
            if Instant::now() >= give_up {
                // A purge that a leader has put off is forgotten when it steps down, so the next attempt has a new index.
                return Err(EraseFailure::Passing(failed("another server has not caught up and still needs the log")));
            }
            core.raft.trigger().snapshot().await.map_err(failed)?;
            core.raft.trigger().purge_log(index).await.map_err(failed)?;
            sleep(PURGE_PAUSE).await;
        }
        Ok(core.log.remove_before(segment).await.map_err(failed)?)
    }

    /// Shows `visit` all bytes of this member's files, with their unused parts, in pieces that overlap so that each value
    /// is whole in one of them. Blocks on the disk.
    pub fn search_files(&self, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
        let mut attempts = 1;
        loop {
            match search(self.core.machine.disk(), &mut visit) {
                Err(error) if is_changing(&error) && attempts < SEARCH_ATTEMPTS => attempts += 1,
                result => return result,
            }
        }
    }
}

enum EraseFailure {
    /// An election or a slow member may be the cause.
    Passing(EraseError),
    Lasting(EraseError),
}

impl From<EraseError> for EraseFailure {
    fn from(error: EraseError) -> Self {
        Self::Lasting(error)
    }
}

impl From<ProposeError> for EraseFailure {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Timeout | ProposeError::NoQuorum(_) | ProposeError::NotLeader { .. } => {
                Self::Passing(failed(error))
            }
            _ => Self::Lasting(failed(error)),
        }
    }
}

fn is_changing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof)
}

fn search(disk: &dyn Disk, visit: &mut impl FnMut(&[u8])) -> io::Result<()> {
    let mut buffer = Vec::new();
    // The others are the marker, the lock, and what a file system keeps at its root.
    for name in disk.list()?.into_iter().filter(|name| name.contains(".log") || name.starts_with(checkpoint::FILE)) {
        let file = disk.open(&name, false)?;
        let length = file.len()?;
        for start in (0..length).step_by(SEARCH_STEP as usize) {
            buffer.resize((length - start).min(SEARCH_STEP + SEARCH_OVERLAP) as usize, 0);
            file.read_at(start, &mut buffer)?;
            visit(&buffer);
        }
    }
    Ok(())
}
