//! The volumes of pods: mounted before the containers start, kept up to date, and removed with the pod.
//!
//! Start reading at [`PodVolumes`], which each pod's worker owns, and at [`VolumePlugin`], which each volume type
//! implements.

pub mod atomic_writer;
mod certificates;
mod container;
mod csi;
mod detached_mount;
mod directories;
mod directory_size;
mod disks;
mod downward;
mod empty_dir;
mod error;
mod from_api;
mod growth;
mod host_path;
mod image;
mod local;
mod metrics;
pub mod mount_table;
mod nfs;
mod ownership;
mod payload;
mod pod;
mod remote;
mod selinux;
mod spec;
mod subpath;
pub mod tokens;
mod tools;
mod trust;
mod usage;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kubelet_base::checkpoint::PodObjectCheckpoint;
use kubelet_base::events::KubeletEventRecorder;
use kubelet_base::fields::NodeResources;
use kubelet_base::machine::FileSystem;
use kubelet_base::machine::NodeView;
use kubelet_base::objects::PodObjects;
use parking_lot::Mutex;

pub use self::csi::CsiPlugin;
pub use container::{mount_statuses, wants_recursive_read_only};
pub use directories::Directories;
pub use directory_size::DirectorySize;
pub use error::gone_is_fine;
pub(crate) use error::io_error;
pub use error::{FailedStep, VolumeError, VolumeFailure};
pub use image::fault as image_fault;
pub use pod::{PodVolumeErrors, PodVolumes, TearDownScope};
pub use selinux::has_selinux;
pub use spec::VolumeSpec;
pub use subpath::open_file_inside;
pub use usage::{ClaimedVolume, VolumeUsage};

/// The inputs for setting up a pod's volumes.
pub struct SetUpContext<'a> {
    pub pod: &'a Pod,
    /// For the files of all its volumes. Most of them stay in memory.
    pub budget: kubelet_base::budget::ByteBudget,
    pub plugins: &'a Plugins,
    pub objects: &'a PodObjects,
    pub tokens: &'a tokens::TokenManager,
    pub events: &'a KubeletEventRecorder,
    /// Objects stored from earlier responses, for when no server responds.
    pub given: Option<&'a PodObjectCheckpoint>,
    pub resources: &'a NodeResources,
    /// `None` until the server has sent the Node.
    pub node: &'a (dyn Fn() -> Option<NodeView> + Sync),
    pub gate: &'a dyn MountGate,
    /// Only volumes on this machine may be set up.
    pub is_confined: bool,
    pub pod_ips: &'a [String],
    pub host_ips: &'a [String],
}

/// Decides whether the directory of a `local` or `hostPath` volume has the right data for the pod.
pub trait MountGate: Sync {
    /// Nobody may create the directory of such a volume.
    fn guards(&self, volume: &PersistentVolume) -> bool;

    /// `was_admitted`: the pod has got the volume before.
    fn admit<'a>(&'a self, volume: &'a PersistentVolume, was_admitted: bool) -> BoxFuture<'a, Result<(), VolumeError>>;
}

/// A volume that is ready for containers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MountedVolume {
    pub path: PathBuf,
    /// Overrides the containers' own setting.
    pub read_only: bool,
    /// The time at which the content must be renewed, if ever.
    pub renew_at: Option<Timestamp>,
}

/// A request to a plugin to set up one volume of one pod.
pub struct SetUpRequest<'a> {
    pub context: &'a SetUpContext<'a>,
    pub spec: &'a VolumeSpec<'a>,
    /// The volume's own directory, which may not exist yet. For a block device, the link to it.
    pub directory: PathBuf,
    /// The result of the previous call, if there is one since the kubelet's start and nothing has failed since.
    pub made: Option<&'a MountedVolume>,
    pub threads: &'a pod::BlockingThreads,
}

impl SetUpRequest<'_> {
    /// Returns false if the gate does not guard this volume.
    async fn pass_gate(&self, was_admitted: bool) -> Result<bool, VolumeFailure> {
        let gate = self.context.gate;
        let Some(bound) = self.spec.persistent.as_ref() else {
            return Ok(false);
        };
        gate.admit(&bound.volume, was_admitted).await.map_err(VolumeFailure::at(FailedStep::DataCheck))?;
        Ok(gate.guards(&bound.volume))
    }
}

/// A pod's volume as found on disk.
pub struct ReconstructedVolume<'a> {
    pub uid: &'a str,
    /// Equals [`VolumeSpec::name`].
    pub name: String,
    pub directory: PathBuf,
    pub is_device: bool,
}

/// The place where the content of a volume lives. It decides how the volume can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeBacking {
    /// This node: the pod's own files, or existing files of the node.
    Node,
    /// A file system that other pods may use too.
    FileSystem,
    /// A disk that other pods may use too, and that containers can also get as a bare device.
    Disk,
}

impl VolumeBacking {
    pub fn takes_mount_options(self) -> bool {
        self != Self::Node
    }

    pub fn has_devices(self) -> bool {
        self == Self::Disk
    }

    /// A pod that stops and may start again releases only its shared volumes.
    pub fn is_shared(self) -> bool {
        self != Self::Node
    }
}

/// One type of volume.
#[async_trait]
pub trait VolumePlugin: Send + Sync {
    /// Upstream's name without `kubernetes.io/`. It is part of paths.
    fn name(&self) -> &'static str;

    fn supports(&self, spec: &VolumeSpec<'_>) -> bool;

    fn backing(&self) -> VolumeBacking {
        VolumeBacking::Node
    }

    /// Whether the files may get the pod's SELinux label.
    fn can_be_labelled(&self, made: &MountedVolume) -> bool {
        !(self.backing().is_shared() && made.read_only)
    }

    /// Sets up or updates the volume. Called on every sync of the pod.
    async fn set_up(&self, request: &SetUpRequest<'_>) -> Result<MountedVolume, VolumeFailure>;

    /// Releases everything except the volume's directory, which the caller unmounts and removes afterwards.
    async fn tear_down(&self, _remains: &ReconstructedVolume<'_>) -> Result<(), VolumeError> {
        Ok(())
    }

    /// The usage of the volume at `path`, if the kernel's numbers do not apply.
    async fn usage(&self, _path: &Path) -> Option<FileSystem> {
        None
    }

    /// The volumes that must stay attached to the node, as named in its status.
    fn in_use(&self) -> Vec<String> {
        Vec::new()
    }

    /// Releases the volumes of a driver that are staged although no pod uses them.
    async fn undo_rests(&self, _driver: &str) {}
}

/// All volume types of this node.
pub struct Plugins {
    pub directories: Directories,
    has_secrets_in_memory: bool,
    certificates: certificates::PodCertificates,
    all: Vec<Box<dyn VolumePlugin>>,
    /// Volumes that only a single pod may use, with that pod's uid.
    taken: Mutex<HashMap<String, String>>,
    known: usage::ClaimedVolumes,
}

impl Plugins {
    pub fn new(directories: Directories) -> Self {
        let tools: Arc<dyn tools::HostTools> = Arc::new(tools::InstalledTools);
        let mut all: Vec<Box<dyn VolumePlugin>> = vec![
            Box::new(empty_dir::EmptyDir),
            Box::new(host_path::HostPath),
            Box::new(image::ImagePlugin),
            Box::new(local::LocalPlugin::new(directories.clone(), tools.clone())),
            Box::new(disks::DiskPlugin::<disks::iscsi::IscsiDisk>::new(directories.clone(), tools.clone())),
            Box::new(disks::DiskPlugin::<disks::fc::FibreChannelDisk>::new(directories.clone(), tools.clone())),
            Box::new(nfs::NfsPlugin(tools.clone())),
        ];
        all.extend(from_api::TYPES.iter().map(|of| Box::new(from_api::FromApi(of)) as Box<dyn VolumePlugin>));
        let certificates = certificates::PodCertificates::new(tools);
        Self {
            directories,
            has_secrets_in_memory: false,
            certificates,
            all,
            taken: Mutex::default(),
            known: usage::ClaimedVolumes::default(),
        }
    }

    /// Whether secret, projected and downwardAPI volumes are tmpfs mounts.
    #[must_use]
    pub fn with_secrets_in_memory(self, has_secrets_in_memory: bool) -> Self {
        Self { has_secrets_in_memory, ..self }
    }

    #[must_use]
    pub fn with(mut self, plugin: impl VolumePlugin + 'static) -> Self {
        self.all.push(Box::new(plugin));
        self
    }

    /// Releases the volumes of a driver that are staged although no pod uses them.
    pub async fn undo_rests(&self, driver: &str) {
        for plugin in &self.all {
            plugin.undo_rests(driver).await;
        }
    }

    /// The volumes that must stay attached to the node, without duplicates.
    pub fn in_use(&self) -> BTreeSet<String> {
        self.all.iter().flat_map(|plugin| plugin.in_use()).collect()
    }

    /// Reserves a volume that only a single pod may use. Returns false if another pod has it.
    fn take(&self, volume: &str, uid: &str) -> bool {
        self.taken.lock().entry(volume.to_owned()).or_insert_with(|| uid.to_owned()) == uid
    }

    fn give_back(&self, uid: &str) {
        self.taken.lock().retain(|_, holder| holder != uid);
        self.known.forget(uid);
        self.certificates.forget(uid);
    }

    fn find(&self, spec: &VolumeSpec<'_>) -> Option<&dyn VolumePlugin> {
        self.all.iter().map(AsRef::as_ref).find(|plugin| plugin.supports(spec))
    }

    fn named(&self, name: &str) -> Option<&dyn VolumePlugin> {
        self.all.iter().map(AsRef::as_ref).find(|plugin| plugin.name() == name)
    }
}

/// Points `link` at a device, which may not exist yet.
fn link_device(device: &Path, link: &Path) -> io::Result<()> {
    if std::fs::read_link(link).is_ok_and(|target| target == device) {
        return Ok(());
    }
    if let Some(parent) = link.parent() {
        std::fs::create_dir_all(parent)?;
    }
    let _ = std::fs::remove_file(link);
    std::os::unix::fs::symlink(device, link)
}

/// The files of a volume: relative path → content and mode.
pub type Files = BTreeMap<String, atomic_writer::ProjectedFile>;
