//! The volumes of one pod, owned by its worker.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::EventType::Warning;
use component_base::cleanup::{Unmount, remove_tree, unmount_below};
use component_base::{files, task};
use cri::v1;
use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, ImageVolumeSource, Pod, Volume};
use kubelet_base::pod::{PodExt as _, is_safe_name};
use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::time::Instant;

use super::container::VolumeImages;
use super::mount_table::{self, is_mounted};
use super::spec::{ResolveError, VolumeUses, resolve};
use super::{
    FailedStep, MountedVolume, Plugins, ReconstructedVolume, SetUpContext, SetUpRequest, VolumeError, VolumeFailure,
    VolumePlugin, VolumeSpec, atomic_writer, container, has_selinux, io_error,
};

/// Runs work that may hang with its storage. That blocks only this pod.
#[derive(Clone, Debug, Default)]
pub struct BlockingThreads(Arc<RwLock<()>>);

impl BlockingThreads {
    /// Runs `work` on a thread, to its end even if the caller is gone.
    pub async fn run<T, E>(&self, work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<VolumeError> + Send + 'static,
    {
        let at_work = self.0.clone().read_owned().await;
        let thread = task::spawn_blocking(move || {
            let outcome = work();
            drop(at_work);
            outcome
        });
        thread.await.unwrap_or_else(|error| Err(VolumeError::Refused(error.to_string()).into()))
    }

    /// Like [`Self::run`], for async work, which needs no thread of its own.
    pub async fn finish<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, VolumeError>> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let at_work = self.0.clone().read_owned().await;
        let task = task::spawn_returning(async move {
            let outcome = work.await;
            drop(at_work);
            outcome
        });
        task.await.unwrap_or_else(|error| Err(VolumeError::Refused(error.to_string())))
    }

    /// Waits until no work is running, and blocks new work until the guard is dropped.
    async fn idle(&self) -> OwnedRwLockWriteGuard<()> {
        self.0.clone().write_owned().await
    }
}

/// How long to wait before reporting that a volume is not attached, or that its storage does not respond. Upstream's
/// value.
const PATIENCE: Duration = Duration::from_secs(123);

/// A message about a pod's volumes.
#[derive(Debug, PartialEq, Eq)]
pub struct VolumeMessage {
    pub step: FailedStep,
    pub text: String,
    /// The volume is expected to become ready soon, so this is not worth an Event yet.
    pub is_early: bool,
}

/// The problems with a pod's volumes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PodVolumeErrors(pub Vec<VolumeMessage>);

impl fmt::Display for PodVolumeErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts: Vec<&str> = self.0.iter().map(|message| message.text.as_str()).collect();
        f.write_str(&texts.join("; "))
    }
}

/// The reason why a volume is not ready.
enum VolumeNotReady {
    /// It is unknown what to mount.
    Unprocessed(ResolveError),
    Failed(VolumeMessage),
}

/// Which volumes to release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TearDownScope {
    /// Only volumes that other pods may use too.
    Shared,
    /// All volumes.
    Volumes,
    /// All volumes, with the pod's directory.
    All,
}

#[derive(Debug, Default)]
pub struct PodVolumes {
    made: BTreeMap<String, MountedVolume>,
    /// The resolved images, so that all containers of the pod get the same one even if a tag moves.
    images: Mutex<VolumeImages>,
    /// The volumes whose files get the pod's SELinux label.
    labelled: BTreeSet<String>,
    /// When the pod started waiting for its volumes.
    waits_since: Option<Instant>,
    threads: BlockingThreads,
}

impl PodVolumes {
    /// Sets up or updates all volumes that containers use. Returns when content must be renewed (such as tokens), if
    /// ever.
    #[tracing::instrument(level = "debug", name = "set_up_volumes", skip_all)]
    pub async fn set_up(&mut self, context: &SetUpContext<'_>) -> Result<Option<Timestamp>, PodVolumeErrors> {
        let missing = self.missing(context.pod).join(" ");
        let late = format!(
            "Unable to attach or mount volumes: unmounted volumes=[{missing}], unattached volumes=[], failed to process volumes=[]: timed out waiting for the condition"
        );
        let mut work = std::pin::pin!(self.set_up_all(context));
        loop {
            match tokio::time::timeout(PATIENCE, &mut work).await {
                Ok(outcome) => return outcome,
                // The storage does not respond. Keep waiting, because a second attempt would hang as well.
                Err(_) => context.events.pod(context.pod, Warning, "FailedMount", &late),
            }
        }
    }

    async fn set_up_all(&mut self, context: &SetUpContext<'_>) -> Result<Option<Timestamp>, PodVolumeErrors> {
        let uses = VolumeUses::of(context.pod);
        let used: Vec<&Volume> =
            context.pod.pod_spec().volumes.iter().flatten().filter(|v| uses.contains(&v.name)).collect();
        let one = |volume: &&Volume| {
            let made = self.made.get(&volume.name);
            set_up(context, &uses, (*volume).clone(), made.cloned(), &self.threads)
        };
        let outcomes = join_all(used.iter().map(one)).await;
        let mut volume_errors = BTreeMap::new();
        for (volume, outcome) in used.iter().zip(outcomes) {
            match outcome {
                Ok((made, can_be_labelled)) => {
                    if can_be_labelled && has_selinux() {
                        self.labelled.insert(volume.name.clone());
                    }
                    self.made.insert(volume.name.clone(), made);
                }
                Err(trouble) => {
                    // The runtime would create a missing `hostPath` for the next container.
                    if matches!(&trouble, VolumeNotReady::Failed(message) if message.step == FailedStep::DataCheck) {
                        self.made.remove(&volume.name);
                    }
                    volume_errors.insert(volume.name.as_str(), trouble);
                }
            }
        }
        if volume_errors.is_empty() {
            self.waits_since = None;
            return Ok(self.made.values().filter_map(|made| made.renew_at).min());
        }
        let mut volume_errors = tell(volume_errors);
        if self.waits_since.get_or_insert_with(Instant::now).elapsed() > PATIENCE {
            volume_errors.0.iter_mut().for_each(|message| message.is_early = false);
        }
        Err(volume_errors)
    }

    /// The mounts of a container. `recursive` is true if the runtime can make a read-only mount apply to all mounts
    /// below it.
    pub async fn mounts(
        &self,
        plugins: &Plugins,
        pod: &Arc<Pod>,
        container: &Container,
        environment: &[(String, String)],
        recursive: bool,
    ) -> Result<Vec<v1::Mount>, VolumeError> {
        let mut made = self.made.clone();
        // After a restart of the kubelet, a running pod keeps its existing volumes, even if they cannot be updated now.
        for volume in pod.pod_spec().volumes.iter().flatten().filter(|volume| !self.made.contains_key(&volume.name)) {
            if let Some(path) = plugins.directories.own_volume(pod.uid(), volume).filter(|path| is_whole(volume, path))
            {
                let read_only = volume.empty_dir.is_none();
                made.insert(volume.name.clone(), MountedVolume { path, read_only, renew_at: None });
            }
        }
        let pod = pod.clone();
        let container = container.clone();
        let environment = environment.to_vec();
        let images = self.images.lock().clone();
        let labelled = self.labelled.clone();
        let directories = plugins.directories.clone();
        let mounts = move || {
            let mounts = container::mounts(&container::MountInputs {
                made: &made,
                images: &images,
                labelled: &labelled,
                sub_paths: &directories.sub_paths(pod.uid()),
                pod: &pod,
                container: &container,
                environment: &environment,
                recursive,
            })?;
            share(&mounts, directories.all_pods()).map_err(io_error("sharing mounts with the container"))?;
            Ok::<_, VolumeError>(mounts)
        };
        self.threads.run(mounts).await
    }

    /// The container's image volumes that are not resolved yet, with their sources.
    pub fn missing_images(&self, pod: &Pod, container: &Container) -> Vec<(String, ImageVolumeSource)> {
        let images = self.images.lock();
        let is_used = |name: &String| container.volume_mounts.iter().flatten().any(|mount| mount.name == *name);
        let wanted = pod.pod_spec().volumes.iter().flatten().filter_map(|v| Some((v.name.clone(), v.image.clone()?)));
        wanted.filter(|(name, _)| is_used(name) && !images.contains_key(name)).collect()
    }

    pub fn keep_image(&self, volume: &str, image: v1::ImageSpec) {
        self.images.lock().insert(volume.to_owned(), image);
    }

    /// The names of the volumes that containers use but that are not ready.
    pub fn missing(&self, pod: &Pod) -> Vec<String> {
        let uses = VolumeUses::of(pod);
        let all = uses.mounts.union(&uses.devices);
        all.filter(|name| !self.made.contains_key(*name)).cloned().collect()
    }

    /// The block devices of a container.
    pub fn devices(&self, pod: &Pod, container: &Container) -> Result<Vec<v1::Device>, VolumeError> {
        container::devices(&self.made, pod, container)
    }

    /// Releases the volumes, including those from before a restart of the kubelet. Can be repeated after a failure, or
    /// if there is nothing left.
    pub async fn tear_down(&mut self, plugins: &Plugins, uid: &str, part: TearDownScope) -> Result<(), VolumeError> {
        let directory = plugins.directories.pod(uid);
        if !is_safe_name(uid) || !directory.exists() {
            return Ok(());
        }
        let _idle = self.threads.idle().await;
        remove(plugins.directories.sub_paths(uid)).await?;
        for (plugin, reconstructed) in on_disk(plugins, uid).map_err(io_error("listing the volumes"))? {
            if part != TearDownScope::Shared || plugin.backing().is_shared() {
                plugin.tear_down(&reconstructed).await?;
                remove(reconstructed.directory).await?;
            }
        }
        plugins.give_back(uid);
        self.made.clear();
        self.images.get_mut().clear();
        if part == TearDownScope::All { remove(directory).await } else { Ok(()) }
    }
}

/// Makes the kubelet's mounts shared if a container needs that: CSI drivers in containers mount volumes there for other
/// pods.
fn share(mounts: &[v1::Mount], pods: &Path) -> std::io::Result<()> {
    let both_ways = |mount: &&v1::Mount| mount.propagation() == v1::MountPropagation::PropagationBidirectional;
    let mut paths = mounts.iter().filter(both_ways).map(|mount| Path::new(&mount.host_path));
    if paths.any(|path| is_ours(path, pods)) { mount_table::share(pods) } else { Ok(()) }
}

/// Whether a path on the node overlaps the kubelet's directory.
fn is_ours(path: &Path, pods: &Path) -> bool {
    // The charts of drivers use the default path, which is a link here.
    let Ok(path) = path.canonicalize() else { return false };
    pods.starts_with(&path) || pods.parent().is_some_and(|root| path.starts_with(root))
}

/// Whether the setup of a volume on this node was completed.
fn is_whole(volume: &Volume, path: &Path) -> bool {
    match &volume.empty_dir {
        Some(source) if source.medium.as_deref().is_some_and(|medium| !medium.is_empty()) => is_mounted(path),
        Some(_) => path.is_dir(),
        None => atomic_writer::is_whole(path),
    }
}

/// Unmounts everything in the directory and removes it. Fails if something cannot be unmounted.
async fn remove(directory: PathBuf) -> Result<(), VolumeError> {
    let what = format!("removing {}", directory.display());
    let work =
        task::spawn_blocking(move || unmount_below(&directory, Unmount::Lazily).and_then(|()| remove_tree(&directory)));
    work.await.unwrap_or_else(|error| Err(std::io::Error::other(error))).map_err(io_error(what))
}

/// The pod's volumes that have directories on disk, with their plugins.
fn on_disk<'a>(
    plugins: &'a Plugins,
    uid: &'a str,
) -> std::io::Result<Vec<(&'a dyn VolumePlugin, ReconstructedVolume<'a>)>> {
    let mut found = Vec::new();
    for (all, is_device) in [(plugins.directories.volumes(uid), false), (plugins.directories.devices(uid), true)] {
        for kind in files::entries(&all)? {
            let name = kind.file_name();
            let plugin = name.to_str().and_then(|name| plugins.named(name.strip_prefix("kubernetes.io~")?));
            let Some(plugin) = plugin else { continue };
            for volume in files::entries(kind.path())? {
                let name = volume.file_name().to_string_lossy().into_owned();
                found.push((plugin, ReconstructedVolume { uid, name, directory: volume.path(), is_device }));
            }
        }
    }
    Ok(found)
}

async fn set_up(
    context: &SetUpContext<'_>,
    uses: &VolumeUses,
    volume: Volume,
    made: Option<MountedVolume>,
    threads: &BlockingThreads,
) -> Result<(MountedVolume, bool), VolumeNotReady> {
    let spec = resolve(context, uses, &volume).await.map_err(VolumeNotReady::Unprocessed)?;
    let plugin = context.plugins.find(&spec).ok_or_else(|| {
        VolumeNotReady::Unprocessed(ResolveError::NoPlugin { volume: spec.name().to_owned(), kind: spec.kind() })
    })?;
    let made = make(context, &spec, plugin, made.as_ref(), threads).await;
    let made = made.map(|made| (made.clone(), plugin.can_be_labelled(&made)));
    made.map_err(|VolumeFailure { step, why }| {
        let text = format!("{} failed for volume \"{}\" : {why}", step.as_str(), spec.name());
        VolumeNotReady::Failed(VolumeMessage { step, text, is_early: step == FailedStep::WaitForAttach })
    })
}

async fn make(
    context: &SetUpContext<'_>,
    spec: &VolumeSpec<'_>,
    plugin: &dyn VolumePlugin,
    made: Option<&MountedVolume>,
    threads: &BlockingThreads,
) -> Result<MountedVolume, VolumeFailure> {
    let refused = |step, why: &str| Err(VolumeFailure { step, why: VolumeError::Refused(why.to_owned()) });
    if !is_safe_name(spec.name()) {
        return Err(VolumeError::BadPath(spec.name().to_owned()).into());
    }
    if context.is_confined {
        super::remote::refuse(spec, plugin)?;
    }
    if spec.persistent.is_some()
        && let Some(node) = (context.node)()
        && !spec.is_reachable(&node.name, &|key| node.labels.get(key).map(String::as_str))
    {
        return refused(FailedStep::NodeAffinity, "no matching NodeSelectorTerms");
    }
    if !spec.mount_options().is_empty() && !plugin.backing().takes_mount_options() {
        return refused(FailedStep::MountOptions, "Mount options are not supported for this volume type");
    }
    let directories = &context.plugins.directories;
    let uid = context.pod.uid();
    let directory = if !spec.is_device() {
        directories.volume(uid, plugin.name(), spec.name())
    } else if plugin.backing().has_devices() {
        directories.device(uid, plugin.name(), spec.name())
    } else {
        return refused(FailedStep::FindMapper, "no volume plugin matched");
    };
    let modes = spec.persistent_spec().and_then(|persistent| persistent.access_modes.as_deref()).unwrap_or_default();
    if modes == ["ReadWriteOncePod"] && !context.plugins.take(spec.name(), uid) {
        let why = "volume uses the ReadWriteOncePod access mode and is already in use by another pod";
        return refused(FailedStep::SetUp, why);
    }
    let is_first = made.is_none();
    let begun = std::time::Instant::now();
    let made = plugin.set_up(&SetUpRequest { context, spec, directory, made, threads }).await;
    if is_first {
        super::metrics::mount(plugin.name(), made.is_ok(), begun.elapsed());
    }
    let made = made?;
    context.plugins.known.note(uid, spec, plugin, &made, context.events);
    Ok(made)
}

/// Like upstream, reports each failed mount separately, and all volumes that were not attempted in one message.
fn tell(volume_errors: BTreeMap<&str, VolumeNotReady>) -> PodVolumeErrors {
    let go = |names: &BTreeSet<&str>| format!("[{}]", names.iter().copied().collect::<Vec<_>>().join(" "));
    let unmounted: BTreeSet<&str> = volume_errors.keys().copied().collect();
    let mut unprocessed = BTreeSet::new();
    let mut reasons = Vec::new();
    let mut messages = Vec::new();
    for (name, trouble) in volume_errors {
        match trouble {
            VolumeNotReady::Failed(message) => messages.push(message),
            VolumeNotReady::Unprocessed(why) => {
                unprocessed.insert(name);
                reasons.push(why.to_string());
            }
        }
    }
    if !unprocessed.is_empty() {
        let text = format!(
            "Unable to attach or mount volumes: unmounted volumes={}, unattached volumes=[], failed to process volumes={}: {}",
            go(&unmounted),
            go(&unprocessed),
            reasons.join("; ")
        );
        messages.push(VolumeMessage { step: FailedStep::SetUp, text, is_early: false });
    }
    PodVolumeErrors(messages)
}

#[cfg(test)]
mod tests;
