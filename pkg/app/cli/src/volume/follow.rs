//! Follows the requests in the records of volumes.

use client::{Client, Informers, ObjectKey, WatchScope};
use component_base::Shutdown;
use k8s_openapi::api::core::v1::PersistentVolume;
use volume_api::volume::LocalVolume;

use super::progress::{ProgressLine, Tally, record_activity};

/// Waits until `end` has a result for each of these volumes. Call it after the requests are written.
pub async fn until_ended(
    client: &Client,
    mut waiting: Vec<String>,
    tally: &mut Tally,
    end: &dyn Fn(&LocalVolume) -> Option<Result<String, String>>,
) -> anyhow::Result<()> {
    let volumes = Informers::new(client.clone(), Shutdown::new()).get::<PersistentVolume>(WatchScope::all());
    let mut changes = volumes.subscribe();
    let mut line = ProgressLine::new();
    let mut activity = "waiting for the controller".to_owned();
    while !waiting.is_empty() {
        line.show(&activity);
        let mut changed = None;
        line.wait_for(async { changed = changes.next().await }).await?;

        if volumes.is_synced() {
            for name in waiting.extract_if(.., |name| volumes.store().get("", name).is_none()) {
                tally.add(&ObjectKey::new("", &name), Err("the volume was deleted".to_owned()));
            }
        }

        let awaited = changed.filter(|change| waiting.iter().any(|name| *name == change.key.name));
        let Some(object) = awaited.and_then(|change| change.new) else { continue };
        let volume = LocalVolume::of((*object).clone())?;
        if let Some(result) = end(&volume) {
            waiting.retain(|name| *name != volume.name);
            line.suspend(|| tally.add(&volume.claim, result));
        } else if let Some(doing) = record_activity(&volume) {
            activity = format!("{}: {doing}", volume.claim);
        }
    }
    Ok(())
}
