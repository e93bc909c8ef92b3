//! The verdicts on disk. Without them, a node that starts while a peer is dead would take the silence for a firewall.

use std::path::Path;
use std::time::Duration;

use apimachinery::json;
use component_base::durable;
use component_base::task::spawn_blocking;
use tokio::sync::watch;

use crate::detector::Verdicts;

/// The shortest interval between two writes.
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns no verdicts if there is no readable file.
pub fn read(file: &Path) -> Verdicts {
    std::fs::read(file).ok().and_then(|bytes| json::from_slice(&bytes).ok()).unwrap_or_default()
}

/// Writes the newest verdicts whenever they change. A slow disk delays no check.
pub async fn keep(file: &Path, mut verdicts: watch::Receiver<Verdicts>) {
    while verdicts.changed().await.is_ok() {
        let bytes = serde_json::to_vec(&*verdicts.borrow_and_update()).unwrap_or_default();
        let path = file.to_owned();
        if let Ok(Err(error)) = spawn_blocking(move || durable::write_private(&path, &bytes)).await {
            if client::should_log(file) {
                tracing::warn!(error = &error as &dyn std::error::Error, "cannot save the state of the peers");
            }
            verdicts.mark_changed();
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
