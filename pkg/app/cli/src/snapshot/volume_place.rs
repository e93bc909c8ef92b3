//! Opens the backups of volumes, which lie beside the snapshots.

use std::path::PathBuf;

use component_base::task::spawn_blocking;
use config::offsite::BucketOptions;
use volume_api::files::RepositoryName;
use volume_api::keys::Password;
use volume_copy::VolumeRepository;
use volume_relay::BackupPlace;

use super::source::open_bucket;

/// `snapshots` counts if no bucket is set.
pub fn place(bucket: &BucketOptions, snapshots: PathBuf) -> anyhow::Result<BackupPlace> {
    Ok(BackupPlace::new(open_bucket(bucket)?.map(Into::into), snapshots))
}

/// Runs `read` on a thread. `None` if the repository does not exist.
pub async fn in_repository<T: Send + 'static>(
    place: &BackupPlace,
    name: &RepositoryName,
    password: Password,
    read: impl FnOnce(VolumeRepository) -> Result<T, volume_copy::Error> + Send + 'static,
) -> anyhow::Result<Option<T>> {
    let files = place.blocking();
    let name = name.to_string();
    let open_and_read = move || VolumeRepository::open(files, &name, &password)?.map(read).transpose();
    Ok(spawn_blocking(open_and_read).await??)
}
