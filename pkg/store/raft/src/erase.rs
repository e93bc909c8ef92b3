//! Removes earlier versions of values from a member's files: from the log, its recycled segments, and the free pages of
//! the checkpoint. The files are replaced; their blocks on the disk are not overwritten.

use std::time::Duration;

use mvcc::Transaction;

use crate::complete::complete;
use crate::node::Node;

/// openraft keeps entries while it sends them to a member, and does not say when it has dropped them.
const PURGE_PAUSE: Duration = Duration::from_millis(50);
const PURGE_ATTEMPTS: u32 = 600;

/// Why earlier versions may still be in the files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot erase the history of the store: {0}")]
pub struct EraseError(String);

fn failed(why: impl std::fmt::Display) -> EraseError {
    EraseError(why.to_string())
}

impl Node {
    /// Afterwards, this member's files have no value that was replaced or deleted before the call.
    pub async fn erase_history(&self) -> Result<(), EraseError> {
        let core = &self.core;
        self.read_barrier().await.map_err(failed)?;
        let segment = core.log.begin_clean_segment();
        // An entry for that segment. Once it is applied, so is everything in the earlier ones.
        self.propose(&Transaction::default()).await.map_err(failed)?;
        let machine = core.machine.clone();
        let index =
            tokio::task::spawn_blocking(move || machine.rewrite_checkpoint()).await.map_err(failed)?.map_err(failed)?;
        for _ in 0..PURGE_ATTEMPTS {
            let raft = core.raft.clone();
            let purging = async move {
                raft.trigger().snapshot().await?;
                raft.trigger().purge_log(index).await
            };
            complete(purging).await.map_err(failed)?;
            tokio::time::sleep(PURGE_PAUSE).await;
            if core.log.first_segment() >= segment {
                // The writer removes the files before it writes anything else.
                return self.propose(&Transaction::default()).await.map(drop).map_err(failed);
            }
        }
        Err(failed("another server still needs the log"))
    }
}
