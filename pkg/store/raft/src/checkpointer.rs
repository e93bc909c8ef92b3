//! Writes checkpoints in the background.

use std::sync::Arc;
use std::time::Duration;

use component_base::backoff::Backoff;
use component_base::task::spawn_blocking;

use crate::core::MemberCore;

/// Delays after a failure, doubled each time.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// Writes every checkpoint that is due, for as long as it is polled.
pub(crate) async fn keep_checkpointing(core: Arc<MemberCore>) {
    loop {
        core.machine.checkpoint_due().await;
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        // The state machine logs the failure.
        while checkpoint(&core).await.is_err() {
            backoff.wait().await;
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) enum CheckpointTaskError {
    Interrupted(#[from] tokio::task::JoinError),
    Write(#[from] crate::checkpoint::CheckpointError),
    RaftStopped(#[from] openraft::errors::Fatal<crate::types::TypeConfig>),
}

/// Writes a checkpoint and lets openraft drop the log before it.
pub(crate) async fn checkpoint(core: &MemberCore) -> Result<(), CheckpointTaskError> {
    let machine = core.machine.clone();
    if spawn_blocking(move || machine.write_checkpoint()).await?? {
        core.raft.trigger().snapshot().await?;
        // openraft counts the entries that it keeps, whatever their size. It drops none that the checkpoint lacks.
        if let Some(index) = core.log.end_of_excess(core.log_bytes_kept) {
            core.raft.trigger().purge_log(index).await?;
        }
    }
    Ok(())
}
