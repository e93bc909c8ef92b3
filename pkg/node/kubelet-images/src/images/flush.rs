//! Brings unpacked images to the disk. containerd syncs its records of a layer but not the layer's files, so after a power
//! cut it would start containers from empty files, for ever.

use std::fs::File;
use std::path::PathBuf;

use component_base::task::spawn_blocking;
use kubelet_base::warn_once;

use super::ImageManager;

impl ImageManager {
    /// Syncs the file system of `directory` once for each image. Call it after creating a container, because containerd
    /// unpacks an imported image only then. The sync goes on if the caller stops waiting.
    pub async fn flush(&self, id: &str, directory: PathBuf) {
        if self.sources.containerd.is_none() {
            return;
        }
        let flushed = self.flushed.lock().entry(id.to_owned()).or_default().clone();
        let mut is_flushed = flushed.lock_owned().await;
        if *is_flushed {
            return;
        }
        let sync = move || match File::open(directory).and_then(|opened| Ok(rustix::fs::syncfs(opened)?)) {
            Ok(()) => *is_flushed = true,
            Err(error) => warn_once!((), error, "cannot flush images to the disk; a power cut could damage new ones"),
        };
        // It fails only while the process ends.
        let _ = spawn_blocking(sync).await;
    }
}
