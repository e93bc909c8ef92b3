//! The part of a recovery that `coracle snapshot restore` needs too.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use backup::Archive;
use config::offsite::{SourceOptions, read_recovery_key};
use recovery::facts::hand_written::{has_candidates, note_in_state};
use recovery::{RecoveryContext, RecoveryObserver};

use super::source::open_bucket;

const PATIENCE: Duration = Duration::from_secs(20);

/// A restore from a file must work without the bucket, so it only warns.
pub async fn note_backups(
    archive: &mut Archive,
    source: &SourceOptions,
    snapshots: PathBuf,
    secret_key_file: Option<PathBuf>,
    observer: Box<dyn RecoveryObserver>,
) {
    if !has_candidates(archive) {
        return;
    }

    let noting = async {
        let context = RecoveryContext {
            snapshots,
            bucket: open_bucket(&source.bucket)?,
            key: source.recovery_key.as_deref().map(read_recovery_key).transpose()?,
            timeline: source.line,
            secret_key_file,
            machine_is_off: false,
            observer,
        };
        Ok(tokio::time::timeout(PATIENCE, note_in_state(&context, archive)).await.context("no answer")??)
    };

    let outcome: anyhow::Result<()> = noting.await;
    if let Err(error) = outcome {
        eprintln!(
            "warning: cannot look for later backups of hand-written volumes, so their pods do not wait: {error:#}"
        );
    }
}
