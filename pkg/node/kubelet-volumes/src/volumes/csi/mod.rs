//! Volumes of CSI drivers: staged once per node, then published for each pod, and undone in reverse.
//!
//! Each volume has a record beside it on disk (see [`places`]), written before the driver is called and removed once
//! the driver has released everything. So cleaning up needs no memory: it works the same after a crash, an upgrade or a
//! normal end. A pod disappears from the API only when its volumes are unpublished.

mod attached;
mod expand;
mod job;
mod places;
mod source;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use client::WatchScope;
use client::informer::Informer;
use component_base::files;
use csi::v1;
use csi::v1::volume_usage::Unit;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::storage::v1::CSIDriver;
use kubelet_base::machine::FileSystem;
use kubelet_base::pod::PodExt as _;
use kubelet_base::turns::KeyedMutex;
use kubelet_base::warn_once;

use self::attached::VolumesInUse;
use self::expand::must_expand;
use self::job::CsiMounter;
use self::places::{CsiVolumeRecord, PluginDirectory, published};
use self::source::CsiSource;
use super::{
    Directories, FailedStep, MountedVolume, ReconstructedVolume, SetUpRequest, VolumeBacking, VolumeError,
    VolumeFailure, VolumePlugin, VolumeSpec, gone_is_fine, io_error, selinux,
};
use crate::drivers::{CsiHost, RegisteredDriver, RegisteredDrivers};

pub use attached::AttachError;
pub use source::LifecycleError;

/// How often volumes are published again, for drivers that request it.
const REPUBLISH: Duration = Duration::from_secs(60);
const FIRST_ANSWER: Duration = Duration::from_secs(10);

pub struct CsiPlugin {
    drivers: Arc<RegisteredDrivers>,
    client: Option<client::Client>,
    informers: Option<client::Informers>,
    objects: OnceLock<Informer<CSIDriver>>,
    directories: Directories,
    places: PluginDirectory,
    node: String,
    /// Allows one call at a time for each volume.
    turns: KeyedMutex,
    announced: VolumesInUse,
}

#[async_trait]
impl VolumePlugin for CsiPlugin {
    fn name(&self) -> &'static str {
        "csi"
    }

    fn supports(&self, spec: &VolumeSpec<'_>) -> bool {
        CsiSource::of(spec, &Pod::default()).is_some()
    }

    /// A volume that is mounted with a label cannot get another.
    fn can_be_labelled(&self, made: &MountedVolume) -> bool {
        !made.read_only
            && made.path.parent().and_then(CsiVolumeRecord::load).is_none_or(|data| data.selinux_context.is_empty())
    }

    fn backing(&self) -> VolumeBacking {
        VolumeBacking::Disk
    }

    async fn set_up(&self, request: &SetUpRequest<'_>) -> Result<MountedVolume, VolumeFailure> {
        let pod = request.context.pod;
        let mut source = CsiSource::of(request.spec, pod).unwrap_or_default();
        let object = self.object(&source.driver).await?;
        source.check_lifecycle(object.as_deref()).map_err(VolumeFailure::at(FailedStep::NewMounter))?;
        let again = object.as_ref().and_then(|object| object.spec.requires_republish) == Some(true);
        // A time beyond the period comes from before the clock was set back.
        let now = Timestamp::now();
        let made =
            request.made.filter(|made| !again || made.renew_at.is_some_and(|at| at > now && at <= now + REPUBLISH));
        let driver = self.drivers.get(&source.driver);
        let grows = driver.as_ref().is_ok_and(|driver| must_expand(&source, request.spec, driver));
        if let Some(made) = made.filter(|_| !grows) {
            return Ok(made.clone());
        }
        let step = if source.is_ephemeral { FailedStep::SetUp } else { FailedStep::MountDevice };
        let driver = driver.map_err(VolumeFailure::at(step))?;
        // Held until the end, because it prevents the volume from being detached.
        let attached = self.attached(request, &source, object.as_deref()).await?;
        let publish_context = attached.context.clone();
        let group = pod.pod_spec().security_context.as_ref().and_then(|context| context.fs_group);
        let group = group.filter(|_| driver.capabilities.mounts_for_group);
        let _turn = self.turns.of(&csi::in_use(&source.driver, &source.handle)).await;
        if object.as_ref().is_some_and(|object| object.spec.se_linux_mount == Some(true)) && !source.is_device {
            let staged = CsiVolumeRecord::load(&self.places.staged(&source.driver, &source.handle));
            let wanted = selinux::mount_context(pod, &request.spec.volume.name);
            source.mount_with(selinux::agree(wanted, staged.map(|data| data.selinux_context))?);
        }
        let job = CsiMounter { request, source, object, driver, publish_context, group };
        let staging = self.stage(&job).await?;
        let path = match made {
            Some(made) => made.path.clone(),
            None => self.publish(&job, staging.as_deref()).await?,
        };
        self.expand(&job, staging.as_deref(), &path).await?;
        let renew_at = again.then(|| Timestamp::now() + REPUBLISH);
        Ok(MountedVolume { path, read_only: job.source.read_only, renew_at })
    }

    async fn tear_down(&self, reconstructed: &ReconstructedVolume<'_>) -> Result<(), VolumeError> {
        let data_directory = if reconstructed.is_device {
            self.places.device_data(&reconstructed.name)
        } else {
            reconstructed.directory.clone()
        };
        // Only the pod's own record is left.
        let record = CsiVolumeRecord::try_load(&data_directory).map_err(io_error("releasing the volume"))?;
        let Some(data) = record else { return forget(reconstructed) };
        let _turn = self.turns.of(&csi::in_use(&data.driver_name, &data.volume_handle)).await;
        let driver = self.drivers.get(&data.driver_name)?;
        let target =
            self.target(reconstructed.is_device, &reconstructed.directory, &reconstructed.name, reconstructed.uid);
        let request =
            v1::NodeUnpublishVolumeRequest { volume_id: data.volume_handle.clone(), target_path: driver.path(&target) };
        driver.node.unpublish(request).await?;
        if data.volume_lifecycle_mode != "Ephemeral"
            && !self.is_used(reconstructed, &data).map_err(io_error("looking for other users of the volume"))?
        {
            let staged = if reconstructed.is_device {
                self.places.staged_device(&reconstructed.name)
            } else {
                self.places.staged(&data.driver_name, &data.volume_handle)
            };
            match unstage(&driver, &data, &staged, reconstructed.is_device).await {
                // The pod may go. The record keeps the volume attached until a later call succeeds.
                Err(_) if !reconstructed.is_device => self.drivers.retry_unstaging(),
                outcome => outcome?,
            }
            if reconstructed.is_device {
                CsiVolumeRecord::remove(&data_directory).map_err(io_error("forgetting the volume"))?;
            }
        }
        // The last step, so that everything before it is retried after a failure.
        forget(reconstructed)?;
        self.drivers.in_use.change();
        Ok(())
    }

    async fn usage(&self, path: &Path) -> Option<FileSystem> {
        let data = CsiVolumeRecord::load(path.parent()?)?;
        let driver = self.drivers.get(&data.driver_name).ok().filter(|driver| driver.capabilities.has_stats)?;
        let request = v1::NodeGetVolumeStatsRequest {
            volume_id: data.volume_handle,
            volume_path: driver.path(path),
            staging_target_path: String::new(),
        };
        let told = driver.node.stats(request).await.ok()?;
        let of = |unit: Unit| told.usage.iter().find(|usage| usage.unit() == unit).copied().unwrap_or_default();
        let bytes = of(Unit::Bytes);
        let inodes = of(Unit::Inodes);
        let count = |number: i64| u64::try_from(number).unwrap_or(0);
        Some(FileSystem {
            capacity: count(bytes.total),
            available: count(bytes.available),
            inodes: count(inodes.total),
            inodes_free: count(inodes.available),
        })
    }

    fn in_use(&self) -> Vec<String> {
        let published = published(self.directories.all_pods(), None).into_values();
        let all = published
            .chain(self.places.all_staged().into_iter().map(|(_, data)| data))
            .chain(self.places.all_devices());
        let lasting = all.filter(|data| data.volume_lifecycle_mode != "Ephemeral");
        let names = lasting.map(|data| csi::in_use(&data.driver_name, &data.volume_handle));
        names.chain(self.announced.names()).collect()
    }

    /// A crash or a failed call may have left volumes staged that no pod uses any more.
    async fn undo_rests(&self, name: &str) {
        let Ok(driver) = self.drivers.get(name) else { return };
        for (directory, data) in self.places.staged_by(name) {
            let _turn = self.turns.of(&csi::in_use(&data.driver_name, &data.volume_handle)).await;
            // In doubt, a pod uses it.
            let is_used = data.is_published(self.directories.all_pods(), &directory).unwrap_or(true);
            // The last pod may have released the volume while this waited for its turn.
            if CsiVolumeRecord::load(&directory).is_none() || is_used {
                continue;
            }
            if let Err(error) = unstage(&driver, &data, &directory, false).await {
                warn_once!(
                    &data.volume_handle,
                    error,
                    driver = name,
                    volume = data.volume_handle,
                    "cannot unstage volume, retrying"
                );
                self.drivers.retry_unstaging();
            }
            self.drivers.in_use.change();
        }
    }
}

impl CsiPlugin {
    pub fn new(host: &CsiHost, directories: Directories) -> Self {
        Self {
            drivers: host.drivers.clone(),
            client: host.client.clone(),
            informers: host.informers.clone(),
            objects: OnceLock::new(),
            directories,
            places: PluginDirectory::new(&host.root_dir),
            node: host.node_name.clone(),
            turns: KeyedMutex::default(),
            announced: VolumesInUse::default(),
        }
    }

    /// The driver's CSIDriver object, which is optional.
    async fn object(&self, driver: &str) -> Result<Option<Arc<CSIDriver>>, VolumeFailure> {
        let Some(informers) = &self.informers else { return Ok(None) };
        let objects = self.objects.get_or_init(|| informers.get(WatchScope::all()));
        let synced = tokio::time::timeout(FIRST_ANSWER, objects.synced()).await;
        synced.map_err(|_| VolumeError::DriversNotSynced)?;
        Ok(objects.store().get("", driver))
    }

    fn target(&self, is_device: bool, directory: &Path, volume: &str, uid: &str) -> PathBuf {
        if is_device { self.places.published_device(volume, uid) } else { directory.join("mount") }
    }

    /// Whether another pod on the node uses the volume.
    fn is_used(&self, reconstructed: &ReconstructedVolume<'_>, data: &CsiVolumeRecord) -> std::io::Result<bool> {
        if !reconstructed.is_device {
            return data.is_published(self.directories.all_pods(), &reconstructed.directory);
        }
        let pods = files::entries(self.directories.all_pods())?.into_iter();
        let mut links =
            pods.map(|pod| self.directories.device(&pod.file_name().to_string_lossy(), "csi", &reconstructed.name));
        Ok(links.any(|link| link != reconstructed.directory && link.is_symlink()))
    }
}

/// Removes the record that the pod uses the volume.
fn forget(reconstructed: &ReconstructedVolume<'_>) -> Result<(), VolumeError> {
    let forgotten = if reconstructed.is_device {
        gone_is_fine(std::fs::remove_file(&reconstructed.directory))
    } else {
        CsiVolumeRecord::remove(&reconstructed.directory)
    };
    forgotten.map_err(io_error("forgetting the volume"))
}

async fn unstage(
    driver: &RegisteredDriver,
    data: &CsiVolumeRecord,
    directory: &Path,
    is_device: bool,
) -> Result<(), VolumeError> {
    let path = if is_device { directory.to_owned() } else { directory.join("globalmount") };
    if driver.capabilities.stages {
        let volume_id = data.volume_handle.clone();
        let request = v1::NodeUnstageVolumeRequest { volume_id, staging_target_path: driver.path(&path) };
        driver.node.unstage(request).await?;
    }
    forget_staged(&path, directory)
}

/// Removes a staging path and the `directory` with its record. For a device, both are the same.
fn forget_staged(path: &Path, directory: &Path) -> Result<(), VolumeError> {
    // Fails if the directory is not empty, because the driver may have left its mount.
    gone_is_fine(std::fs::remove_dir(path)).map_err(io_error(format!("removing {}", path.display())))?;
    let forgotten = CsiVolumeRecord::remove(directory).and_then(|()| gone_is_fine(std::fs::remove_dir(directory)));
    forgotten.map_err(io_error("forgetting the volume"))
}
