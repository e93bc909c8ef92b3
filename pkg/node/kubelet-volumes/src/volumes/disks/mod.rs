//! Volumes on separate disks: attached and mounted once per node, then bind-mounted for each pod.
//!
//! A pod's disk is recorded before anything is done with it, and the record is removed after everything is undone. So
//! cleaning up also works after a crash.

pub mod fc;
pub mod file_system;
pub mod iscsi;
mod scsi;

use std::io;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use component_base::cleanup::{Unmount, unmount_below};
use component_base::files;
use component_base::task::spawn_blocking;
use kubelet_base::checkpoint::{try_read, write_changed};
use kubelet_base::pod::PodExt as _;
use kubelet_base::turns::{KeyedMutex, Turn};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::file_system::DeviceMount;
use super::detached_mount::bind_for_pod;
use super::mount_table::is_mounted;
use super::ownership::FsGroup;
use super::tools::HostTools;
use super::{
    Directories, FailedStep, MountedVolume, ReconstructedVolume, SetUpRequest, VolumeBacking, VolumeError,
    VolumeFailure, VolumePlugin, VolumeSpec, gone_is_fine, io_error, link_device,
};

/// A disk as identified by a volume.
#[async_trait]
pub trait Disk: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Upstream's name of the volume type, without `kubernetes.io/`.
    const TYPE: &'static str;

    /// The mount point on the node, below the directory of the volume type.
    fn place(&self) -> PathBuf;

    /// Operations on disks with the same key run one at a time.
    fn turn(&self) -> String;

    /// Attaches the disk, if necessary, and returns its device.
    async fn attach(&self, tools: &dyn HostTools) -> Result<PathBuf, VolumeError>;

    /// Detaches the disk. `others` are the disks of this type that pods still use.
    async fn detach(&self, tools: &dyn HostTools, others: &[Self]) -> Result<(), VolumeError>;
}

/// The plugin for one type of disk.
pub struct DiskPlugin<D> {
    directories: Directories,
    tools: Arc<dyn HostTools>,
    turns: KeyedMutex,
    of: PhantomData<fn(D)>,
}

/// A disk's file system, mounted on the node. It cannot be unmounted before this is dropped.
pub struct StagedDisk {
    pub path: PathBuf,
    _turn: Turn,
}

impl<D: Disk> DiskPlugin<D> {
    pub fn new(directories: Directories, tools: Arc<dyn HostTools>) -> Self {
        Self { directories, tools, turns: KeyedMutex::default(), of: PhantomData }
    }

    fn record(&self, uid: &str, volume: &str) -> PathBuf {
        self.directories.plugin(D::TYPE).join("pods").join(uid).join(format!("{volume}.json"))
    }

    /// Mounts the disk on the node for the pod of the request, unless it is already mounted.
    pub async fn stage(
        &self,
        request: &SetUpRequest<'_>,
        disk: &D,
        fs_type: &str,
        read_only: bool,
    ) -> Result<StagedDisk, VolumeFailure> {
        let turn = self.turns.of(&disk.turn()).await;
        std::fs::create_dir_all(&request.directory).map_err(io_error("making the mount point"))?;
        self.write_down(request, disk)?;
        let path = self.directories.plugin(D::TYPE).join(disk.place());
        if is_mounted(&path) {
            return Ok(StagedDisk { path, _turn: turn });
        }
        let device = disk.attach(&*self.tools).await.map_err(VolumeFailure::at(FailedStep::Attach))?;
        std::fs::create_dir_all(&path).map_err(io_error("making the mount point"))?;
        let mut options = request.spec.mount_options().to_vec();
        options.extend(read_only.then(|| "ro".to_owned()));
        let mounting = DeviceMount { device, at: path.clone(), fs_type: fs_type.to_owned(), options };
        let tools = self.tools.clone();
        // Run this to the end even if the pod is gone, because an interrupted mkfs leaves a broken file system.
        let mounted = request.threads.finish(async move { mounting.run(&*tools).await.map(|()| turn) });
        let turn = mounted.await.map_err(VolumeFailure::at(FailedStep::MountDevice))?;
        Ok(StagedDisk { path, _turn: turn })
    }

    /// Links the block device at the path of the request.
    async fn link(&self, request: &SetUpRequest<'_>, disk: &D) -> Result<(), VolumeFailure> {
        let _turn = self.turns.of(&disk.turn()).await;
        // After a crash the link leads to the record, so it must be created first.
        if !request.directory.is_symlink() {
            link_device(Path::new("pending"), &request.directory).map_err(io_error("linking the device"))?;
        }
        self.write_down(request, disk)?;
        let device = disk.attach(&*self.tools).await.map_err(VolumeFailure::at(FailedStep::SetUpDevice))?;
        Ok(link_device(&device, &request.directory).map_err(io_error("linking the device"))?)
    }

    fn write_down(&self, request: &SetUpRequest<'_>, disk: &D) -> Result<(), VolumeError> {
        let record = self.record(request.context.pod.uid(), request.spec.name());
        let directory = record.parent().map_or(Ok(()), std::fs::create_dir_all);
        directory.and_then(|()| write_changed(&record, disk)).map_err(io_error("writing down the volume"))
    }

    /// Releases the disk for one pod, and detaches it if no other pod uses it.
    pub async fn let_go(&self, reconstructed: &ReconstructedVolume<'_>) -> Result<(), VolumeError> {
        let record = self.record(reconstructed.uid, &reconstructed.name);
        let Some(disk) = try_read::<D>(&record).map_err(io_error("releasing the disk"))? else { return Ok(()) };
        let _turn = self.turns.of(&disk.turn()).await;
        let directory = reconstructed.directory.clone();
        let is_device = reconstructed.is_device;
        blocking("letting go of the volume", move || {
            if is_device {
                gone_is_fine(std::fs::remove_file(directory))
            } else {
                unmount_below(&directory, Unmount::Lazily)
            }
        })
        .await?;
        let others = self.others(&record).map_err(io_error("looking for other users of the disk"))?;
        if !others.iter().any(|other| other.place() == disk.place()) {
            let staged = self.directories.plugin(D::TYPE).join(disk.place());
            blocking("unmounting the disk", move || unstage(&staged)).await?;
            disk.detach(&*self.tools, &others).await?;
        }
        gone_is_fine(std::fs::remove_file(&record)).map_err(io_error("forgetting the volume"))?;
        // Fails if the pod still has other disks.
        let _ = record.parent().map(std::fs::remove_dir);
        Ok(())
    }

    /// The disks in all records except this one.
    fn others(&self, record: &Path) -> io::Result<Vec<D>> {
        let mut others = Vec::new();
        for pod in files::subdirectories(self.directories.plugin(D::TYPE).join("pods"))? {
            for path in files::entries(pod)?.into_iter().map(|entry| entry.path()).filter(|path| path != record) {
                others.extend(try_read::<D>(&path)?);
            }
        }
        Ok(others)
    }
}

/// Returns when all data is written, because the device disappears next.
fn unstage(path: &Path) -> io::Result<()> {
    unmount_below(path, Unmount::Completely)?;
    gone_is_fine(std::fs::remove_dir(path))
}

/// Runs on a blocking thread, which may hang with the storage.
async fn blocking(what: &str, work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<(), VolumeError> {
    let thread = spawn_blocking(work);
    thread.await.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(io_error(what))
}

/// A network disk, with the parameters of its volume.
pub struct RemoteDisk<D> {
    pub disk: D,
    pub fs_type: Option<String>,
    pub read_only: bool,
}

/// Disk types that are accessed over a network.
#[async_trait]
pub trait FromNetwork: Disk {
    fn is_meant(spec: &VolumeSpec<'_>) -> bool;

    async fn find(request: &SetUpRequest<'_>) -> Result<RemoteDisk<Self>, VolumeError>;
}

#[async_trait]
impl<D: FromNetwork> VolumePlugin for DiskPlugin<D> {
    fn name(&self) -> &'static str {
        D::TYPE
    }

    fn supports(&self, spec: &VolumeSpec<'_>) -> bool {
        D::is_meant(spec)
    }

    fn backing(&self) -> VolumeBacking {
        VolumeBacking::Disk
    }

    async fn set_up(&self, request: &SetUpRequest<'_>) -> Result<MountedVolume, VolumeFailure> {
        if let Some(made) = request.made {
            return Ok(made.clone());
        }
        let RemoteDisk { disk, fs_type, read_only } =
            D::find(request).await.map_err(VolumeFailure::at(FailedStep::NewMounter))?;
        let made = MountedVolume { path: request.directory.clone(), read_only, ..MountedVolume::default() };
        if request.spec.is_device() {
            self.link(request, &disk).await?;
            return Ok(made);
        }
        if is_mounted(&made.path) {
            return Ok(made);
        }
        let fs_type = fs_type.filter(|name| !name.is_empty());
        let fs_type = fs_type.as_deref().unwrap_or(file_system::TYPE_DEFAULT);
        let staged = self.stage(request, &disk, fs_type, read_only).await?;
        let group = FsGroup::of(request.context.pod, false).filter(|_| !read_only);
        let from = staged.path.clone();
        let at = made.path.clone();
        request.threads.run(move || bind_for_pod(&from, &at, group)).await?;
        Ok(made)
    }

    async fn tear_down(&self, reconstructed: &ReconstructedVolume<'_>) -> Result<(), VolumeError> {
        self.let_go(reconstructed).await
    }
}

#[cfg(test)]
mod tests;
