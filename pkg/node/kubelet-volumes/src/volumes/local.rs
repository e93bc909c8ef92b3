//! A directory or disk of this node as a PersistentVolume. The scheduler places its pods on this node.

use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use client::EventType::Warning;
use k8s_openapi::api::core::v1::LocalVolumeSource;
use kubelet_base::turns::KeyedMutex;
use serde::{Deserialize, Serialize};

use super::detached_mount::bind_for_pod;
use super::disks::{Disk, DiskPlugin, file_system};
use super::mount_table::{binds_of, is_mounted};
use super::ownership::FsGroup;
use super::tools::HostTools;
use super::{
    Directories, FailedStep, MountedVolume, ReconstructedVolume, SetUpRequest, VolumeBacking, VolumeError,
    VolumeFailure, VolumePlugin, VolumeSpec, growth, io_error, link_device,
};

pub struct LocalPlugin {
    directories: Directories,
    tools: Arc<dyn HostTools>,
    disks: DiskPlugin<LocalDevice>,
    /// By path, because the first pod that uses a volume decides its group.
    turns: KeyedMutex,
}

/// A disk of the node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct LocalDevice {
    path: PathBuf,
    volume: String,
}

#[async_trait]
impl Disk for LocalDevice {
    const TYPE: &'static str = "local-volume";

    fn place(&self) -> PathBuf {
        Path::new("mounts").join(&self.volume)
    }

    fn turn(&self) -> String {
        self.path.display().to_string()
    }

    async fn attach(&self, _tools: &dyn HostTools) -> Result<PathBuf, VolumeError> {
        Ok(self.path.clone())
    }

    async fn detach(&self, _tools: &dyn HostTools, _others: &[Self]) -> Result<(), VolumeError> {
        Ok(())
    }
}

fn source<'a>(spec: &'a VolumeSpec<'_>) -> Option<&'a LocalVolumeSource> {
    spec.persistent_spec()?.local.as_ref()
}

#[async_trait]
impl VolumePlugin for LocalPlugin {
    fn name(&self) -> &'static str {
        LocalDevice::TYPE
    }

    fn supports(&self, spec: &VolumeSpec<'_>) -> bool {
        source(spec).is_some()
    }

    fn backing(&self) -> VolumeBacking {
        VolumeBacking::Disk
    }

    async fn set_up(&self, request: &SetUpRequest<'_>) -> Result<MountedVolume, VolumeFailure> {
        let made = MountedVolume {
            path: request.directory.clone(),
            read_only: request.spec.is_read_only(),
            ..MountedVolume::default()
        };
        let from = PathBuf::from(source(request.spec).map(|source| source.path.as_str()).unwrap_or_default());
        check(&from)?;
        if request.spec.is_device() {
            let link = request.directory.clone();
            request.threads.run(move || link_to(&from, &link)).await?;
            return Ok(made);
        }
        let grown = growth::size(request.spec).filter(|_| !made.read_only);
        if !is_mounted(&made.path) {
            request.pass_gate(false).await?;
        } else if grown.is_none() {
            return Ok(made);
        }
        let place = from.clone();
        let is_disk = request.threads.run(move || is_disk(&place)).await?;
        let _turn = self.turns.of(&from.display().to_string()).await;
        // Held so that the file system cannot be unmounted before it is bound for the pod.
        let staged = if is_disk { Some(self.stage(request, &from, made.read_only).await?) } else { None };
        let shown = staged.as_ref().map_or(&from, |staged| &staged.path);
        if let Some(size) = grown {
            if is_disk {
                let grown = file_system::grow(&*self.tools, &from, shown).await;
                grown.map_err(VolumeFailure::at(FailedStep::NodeExpand))?;
            }
            growth::tell(request, &size).await?;
        }
        if !is_mounted(&made.path) {
            self.bind(request, shown, &made).await?;
        }
        Ok(made)
    }

    async fn tear_down(&self, reconstructed: &ReconstructedVolume<'_>) -> Result<(), VolumeError> {
        self.disks.let_go(reconstructed).await
    }
}

impl LocalPlugin {
    pub fn new(directories: Directories, tools: Arc<dyn HostTools>) -> Self {
        let disks = DiskPlugin::new(directories.clone(), tools.clone());
        Self { directories, tools, disks, turns: KeyedMutex::default() }
    }

    async fn stage(
        &self,
        request: &SetUpRequest<'_>,
        from: &Path,
        read_only: bool,
    ) -> Result<super::disks::StagedDisk, VolumeFailure> {
        let fs_type = source(request.spec).and_then(|source| source.fs_type.as_deref()).filter(|name| !name.is_empty());
        let disk = LocalDevice { path: from.to_owned(), volume: request.spec.name().to_owned() };
        let staged = self.disks.stage(request, &disk, fs_type.unwrap_or(file_system::TYPE_DEFAULT), read_only).await;
        staged.map_err(|VolumeFailure { step, why }| VolumeFailure { step, why: worded(step, why, &disk, fs_type) })
    }

    /// Bind-mounts the volume for the pod, and applies the pod's fsGroup unless other pods already use the volume.
    async fn bind(&self, request: &SetUpRequest<'_>, from: &Path, made: &MountedVolume) -> Result<(), VolumeFailure> {
        let wanted = FsGroup::of(request.context.pod, false).filter(|_| !made.read_only);
        let pods = self.directories.all_pods().to_owned();
        let from = from.to_owned();
        let at = made.path.clone();
        let bound = request.threads.run(move || {
            let others = wanted.map_or(Ok(Vec::new()), |_| binds_of(&from, &pods));
            let is_first = others.map_err(io_error("looking for other pods with the volume"))?.is_empty();
            bind_for_pod(&from, &at, wanted.filter(|_| is_first))?;
            let found = std::fs::metadata(&at).map_err(io_error("looking at the volume"))?.gid();
            Ok::<_, VolumeError>(found)
        });
        let found = bound.await?;
        if let Some(group) = wanted.filter(|group| group.id != i64::from(found)) {
            let text = format!(
                "The requested fsGroup is {}, but the volume {} has GID {found}. The volume may not be shareable.",
                group.id,
                request.spec.name()
            );
            let context = request.context;
            context.events.pod(context.pod, Warning, "AlreadyMountedVolume", &text);
        }
        Ok(())
    }
}

/// Adds upstream's wording to a failed mount.
fn worded(step: FailedStep, why: VolumeError, disk: &LocalDevice, fs_type: Option<&str>) -> VolumeError {
    if step != FailedStep::MountDevice {
        return why;
    }
    let fs_type = fs_type.unwrap_or(file_system::TYPE_DEFAULT);
    let device = disk.path.display();
    let at = disk.place();
    VolumeError::Refused(format!(
        "local: failed to mount device {device} at {} (fstype: {fs_type}), error {why}",
        at.display()
    ))
}

fn check(path: &Path) -> Result<(), VolumeError> {
    let plain = path.is_absolute() && !path.components().any(|part| part == Component::ParentDir);
    if plain {
        Ok(())
    } else {
        Err(VolumeError::Refused(format!("invalid path: {} must not contain '..'", path.display())))
    }
}

fn missing(path: &Path) -> VolumeError {
    VolumeError::Refused(format!("path {:?} does not exist", path.display().to_string()))
}

fn link_to(device: &Path, link: &Path) -> Result<(), VolumeFailure> {
    let failed = |why| Err(VolumeFailure { step: FailedStep::NewMapper, why });
    match std::fs::metadata(device) {
        Err(_) => failed(missing(device)),
        Ok(found) if found.file_type().is_block_device() => {
            Ok(link_device(device, link).map_err(io_error("linking the device"))?)
        }
        Ok(_) => failed(VolumeError::Refused(format!("{} is not a block device", device.display()))),
    }
}

/// Whether the path is a block device; false for a directory.
fn is_disk(path: &Path) -> Result<bool, VolumeFailure> {
    match std::fs::metadata(path).map(|found| found.file_type()) {
        Err(_) => Err(VolumeFailure { step: FailedStep::NewMounter, why: missing(path) }),
        Ok(found) if found.is_dir() => Ok(false),
        Ok(found) if found.is_block_device() => Ok(true),
        Ok(_) => {
            let why = "only directory and block device are supported".to_owned();
            Err(VolumeFailure { step: FailedStep::MountDevice, why: VolumeError::Refused(why) })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_lead_where_they_say() {
        assert!(check(Path::new("/mnt/disk")).is_ok());
        assert!(check(Path::new("/mnt/../etc")).is_err() && check(Path::new("disk")).is_err());
    }

    #[test]
    fn a_volume_is_a_directory_or_a_disk() {
        let root = tempfile::tempdir().expect("a directory");
        assert!(!is_disk(root.path()).expect("a directory"));
        let missing = root.path().join("missing");
        let why = format!("path \"{}\" does not exist", missing.display());
        for (path, step, why) in [
            (missing.as_path(), FailedStep::NewMounter, why.as_str()),
            (Path::new("/dev/null"), FailedStep::MountDevice, "only directory and block device are supported"),
        ] {
            let failure = is_disk(path).expect_err("it is neither");
            assert_eq!((failure.step, failure.why.to_string().as_str()), (step, why));
        }
    }

    #[test]
    fn a_device_must_be_one() {
        let root = tempfile::tempdir().expect("a directory");
        let link = root.path().join("devices/pv");
        for (path, why) in
            [("/nonexistent", "path \"/nonexistent\" does not exist"), ("/dev/null", "/dev/null is not a block device")]
        {
            let failure = link_to(Path::new(path), &link).expect_err("it is none");
            assert_eq!((failure.step, failure.why.to_string().as_str()), (FailedStep::NewMapper, why));
        }
        for device in ["/dev/first", "/dev/second", "/dev/second"] {
            link_device(Path::new(device), &link).expect("a link");
            assert_eq!(std::fs::read_link(&link).expect("a link"), Path::new(device));
        }
    }
}
