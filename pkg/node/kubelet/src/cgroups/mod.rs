//! The cgroups above those of containers: `kubepods`, the QoS classes, and one for each pod. Supports versions 1 and 2.
//! They are created here, or by systemd if the runtime uses its cgroup driver.
//! Follows `k8s.io/kubernetes/pkg/kubelet/cm`.

mod counters;
mod files;
mod slices;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::{PodExt as _, QosClass};
use kubelet_base::resources;

use component_base::task;
use slices::SystemdSlices;

pub use counters::{CgroupCounters, CounterSet};

pub const ROOT: &str = "/sys/fs/cgroup";
/// The version 1 controllers that have pod groups; runc creates the directories of the others itself.
const V1_CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
const V2_CONTROLLERS: [&str; 4] = ["cpuset", "cpu", "memory", "pids"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CgroupVersion {
    V1,
    V2,
}

/// Creates and removes the cgroups.
#[derive(Clone, Debug)]
pub struct CgroupManager {
    root: PathBuf,
    version: CgroupVersion,
    /// Set if groups are slices created by systemd.
    systemd: Option<Arc<SystemdSlices>>,
    /// The group below the root that contains all others: `kubepods`.
    top: String,
    /// The sum of the burstable pods' requests, as last set.
    burstable_milli: Arc<AtomicI64>,
}

/// The limits of a group; `None` keeps the kernel's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CgroupLimits {
    pub cpu_shares: Option<i64>,
    pub cpu_quota: Option<(i64, i64)>,
    pub memory: Option<i64>,
    pub pids: Option<i64>,
}

impl CgroupManager {
    /// Detects the cgroups of this machine. `systemd` is true if the runtime uses the systemd driver.
    pub fn detect(systemd: bool) -> Self {
        let version =
            if Path::new(ROOT).join("cgroup.controllers").exists() { CgroupVersion::V2 } else { CgroupVersion::V1 };
        let systemd = systemd.then(|| Arc::new(SystemdSlices::new(version)));
        Self {
            root: PathBuf::from(ROOT),
            version,
            systemd,
            top: "kubepods".to_owned(),
            burstable_milli: Arc::new(AtomicI64::new(-1)),
        }
    }

    #[cfg(test)]
    pub fn below(root: &Path) -> Self {
        Self { root: root.to_owned(), version: CgroupVersion::V1, ..Self::detect(false) }
    }

    pub fn version(&self) -> CgroupVersion {
        self.version
    }

    fn class_path(&self, class: QosClass) -> String {
        match class {
            QosClass::Guaranteed => format!("/{}", self.top),
            QosClass::Burstable => format!("/{}/burstable", self.top),
            QosClass::BestEffort => format!("/{}/besteffort", self.top),
        }
    }

    /// The name of a slice is its place in the tree: `a-b.slice` is inside `a.slice`.
    fn class_slice(&self, class: QosClass) -> String {
        match class {
            QosClass::Guaranteed => self.top.clone(),
            QosClass::Burstable => format!("{}-burstable", self.top),
            QosClass::BestEffort => format!("{}-besteffort", self.top),
        }
    }

    /// The parent group of a pod's containers, for the runtime.
    pub fn pod_parent(&self, pod: &Pod) -> String {
        self.pod_group(pod.qos_class(), pod.uid())
    }

    /// The directories of the pod's group.
    pub fn pod_directories(&self, pod: &Pod) -> Vec<PathBuf> {
        self.paths(&self.pod_path(pod))
    }

    /// The directory that can freeze the pod. With version 1, the runtime creates it.
    pub fn freezer_directory(&self, pod: &Pod) -> PathBuf {
        let root = if self.version == CgroupVersion::V1 { self.root.join("freezer") } else { self.root.clone() };
        root.join(self.pod_path(pod).trim_start_matches('/'))
    }

    /// The place of the pod's group in a hierarchy.
    pub fn pod_path(&self, pod: &Pod) -> String {
        let group = self.pod_parent(pod);
        if self.systemd.is_none() {
            return group;
        }
        let parents: String = group.match_indices('-').map(|(at, _)| format!("{}.slice/", &group[..at])).collect();
        format!("/{parents}{group}")
    }

    /// The place of the group that the runtime makes for a container or a sandbox.
    pub fn container_path(&self, pod: &Pod, id: &str) -> String {
        let parent = self.pod_path(pod);
        if self.systemd.is_some() { format!("{parent}/cri-containerd-{id}.scope") } else { format!("{parent}/{id}") }
    }

    /// The place of the group that contains all pods.
    pub fn top_path(&self) -> String {
        format!("/{}", self.class_group(QosClass::Guaranteed).trim_start_matches('/'))
    }

    pub fn counters(&self, path: &str, wanted: CounterSet) -> CgroupCounters {
        CgroupCounters::read(&self.root, path, wanted)
    }

    /// The counters of a container or a sandbox.
    pub fn container_counters(&self, pod: &Pod, id: &str, wanted: CounterSet) -> CgroupCounters {
        CgroupCounters::read_container(&self.root, &self.container_path(pod, id), wanted)
    }

    fn pod_group(&self, class: QosClass, uid: &str) -> String {
        match self.systemd {
            None => format!("{}/pod{uid}", self.class_path(class)),
            Some(_) => format!("{}-pod{}.slice", self.class_slice(class), uid.replace('-', "_")),
        }
    }

    fn class_group(&self, class: QosClass) -> String {
        match self.systemd {
            None => self.class_path(class),
            Some(_) => format!("{}.slice", self.class_slice(class)),
        }
    }

    /// Sets the limits of all pods together.
    pub async fn limit_pods(&self, limits: CgroupLimits) -> io::Result<()> {
        self.make(self.class_group(QosClass::Guaranteed), limits).await
    }

    /// Whether a group exists, given by its path: `/system.slice`.
    pub fn exists(&self, group: &str) -> bool {
        self.paths(group).iter().any(|path| path.is_dir())
    }

    /// Sets the limits of a group that somebody else has made.
    pub async fn limit_existing(&self, group: &str, limits: CgroupLimits) -> io::Result<()> {
        if !self.exists(group) {
            return Err(io::Error::other(format!("the cgroup {group} does not exist")));
        }
        let unit = group.rsplit('/').next().filter(|name| name.ends_with(".slice") || name.ends_with(".service"));
        match unit.filter(|_| self.systemd.is_some()) {
            Some(unit) => self.make(unit.to_owned(), limits).await,
            None => self.make_files(group, &limits),
        }
    }

    /// The memory of all pods that the kernel cannot simply take back.
    pub fn working_set_of_pods(&self) -> Option<u64> {
        self.counters(&self.top_path(), CounterSet::Usage).working_set
    }

    /// Creates the top-level groups.
    pub async fn setup(&self) -> io::Result<()> {
        self.limit_pods(CgroupLimits::default()).await?;
        // Pods that are already running have a weight, which stays until the next sum is set.
        self.make(self.class_group(QosClass::Burstable), CgroupLimits::default()).await?;
        let least = CgroupLimits { cpu_shares: Some(resources::cpu_shares(0)), ..CgroupLimits::default() };
        self.make(self.class_group(QosClass::BestEffort), least).await
    }

    /// Sets the weight of all burstable pods together from the sum of their requests.
    pub fn set_burstable_request(&self, milli: i64) -> io::Result<()> {
        let group = self.class_group(QosClass::Burstable);
        let shares = |milli| CgroupLimits { cpu_shares: Some(resources::cpu_shares(milli)), ..CgroupLimits::default() };
        let Some(slices) = self.systemd.clone() else {
            return self.make_files(&group, &shares(milli));
        };
        if self.burstable_milli.swap(milli, Ordering::AcqRel) == milli {
            return Ok(());
        }
        // Several runs may overlap; the last one finds the newest sum.
        let newest = self.burstable_milli.clone();
        task::spawn(async move {
            let turn = slices.turn().await;
            if let Err(error) = turn.set(&group, &shares(newest.load(Ordering::Acquire))).await {
                tracing::warn!(%error, "cannot set the CPU weight of burstable pods");
            }
        });
        Ok(())
    }

    pub async fn make_pod(&self, pod: &Pod, pids_max: Option<i64>) -> io::Result<()> {
        let mut limits = pod_limits(pod);
        limits.pids = pids_max;
        let begun = std::time::Instant::now();
        let made = self.make(self.pod_parent(pod), limits).await;
        crate::metrics::cgroup_change("update", begun.elapsed());
        made
    }

    /// Gives the pod the higher limits of two versions, so that its containers can change from one to the other.
    pub async fn widen_pod(&self, before: &Pod, pod: &Pod, pids: Option<i64>) -> io::Result<()> {
        let old = pod_limits(before);
        let new = pod_limits(pod);
        // A pod that has no limit yet gets it last.
        let cpu_quota = old.cpu_quota.zip(new.cpu_quota).map(|(old, new)| old.max(new));
        let memory = old.memory.zip(new.memory).map(|(old, new)| old.max(new));
        self.make(self.pod_parent(pod), CgroupLimits { cpu_quota, memory, pids, ..new }).await
    }

    /// Removes a pod's group with the empty groups of its dead containers.
    pub fn remove_pod(&self, pod: &Pod) {
        self.remove(self.pod_parent(pod));
    }

    /// The same for a pod of which only the uid is known.
    pub fn remove_orphan(&self, uid: &str) {
        for class in [QosClass::Guaranteed, QosClass::Burstable, QosClass::BestEffort] {
            self.remove(self.pod_group(class, uid));
        }
    }

    fn remove(&self, group: String) {
        if let Some(slices) = self.systemd.clone() {
            task::spawn(async move {
                if let Err(error) = slices.turn().await.remove(&group).await {
                    tracing::warn!(group, %error, "cannot remove the slice of a pod");
                }
            });
            return;
        }
        let hierarchies = match self.version {
            CgroupVersion::V2 => vec![self.root.clone()],
            // runc has made the group in every hierarchy, not only in those with limits.
            CgroupVersion::V1 => {
                fs::read_dir(&self.root).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
            }
        };
        for hierarchy in hierarchies {
            remove_tree(&hierarchy.join(group.trim_start_matches('/')));
        }
    }

    /// The directories of a group: one per controller with version 1, a single one with version 2.
    fn paths(&self, group: &str) -> Vec<PathBuf> {
        let below = group.trim_start_matches('/');
        match self.version {
            CgroupVersion::V2 => vec![self.root.join(below)],
            CgroupVersion::V1 => self.controller_roots().into_iter().map(|root| root.join(below)).collect(),
        }
    }

    fn controller_roots(&self) -> Vec<PathBuf> {
        V1_CONTROLLERS.iter().map(|c| self.root.join(c)).filter(|p| p.is_dir()).collect()
    }

    async fn make(&self, group: String, limits: CgroupLimits) -> io::Result<()> {
        let Some(slices) = self.systemd.clone() else {
            return self.make_files(&group, &limits);
        };
        let made = slices.turn().await.set(&group, &limits).await;
        made.map_err(|error| io::Error::other(format!("systemd: {error}")))
    }

    fn make_files(&self, group: &str, limits: &CgroupLimits) -> io::Result<()> {
        for path in self.paths(group) {
            fs::create_dir_all(&path)?;
        }
        match self.version {
            CgroupVersion::V1 => self.write_v1(group, limits),
            CgroupVersion::V2 => self.write_v2(group, limits),
        }
    }

    fn write_v1(&self, group: &str, limits: &CgroupLimits) -> io::Result<()> {
        let below = group.trim_start_matches('/');
        for (controller, file, value) in files::v1(limits) {
            let path = self.root.join(controller).join(below).join(file);
            if path.exists() {
                fs::write(path, value)?;
            }
        }
        Ok(())
    }

    fn write_v2(&self, group: &str, limits: &CgroupLimits) -> io::Result<()> {
        // A controller works in a group only if every group above enables it.
        let mut path = self.root.clone();
        for part in group.trim_start_matches('/').split('/') {
            for controller in V2_CONTROLLERS {
                // A kernel without the controller rejects this, and its files will be missing below too.
                let _ = fs::write(path.join("cgroup.subtree_control"), format!("+{controller}"));
            }
            path.push(part);
        }
        for (file, value) in files::v2(limits) {
            let file = path.join(file);
            if file.exists() {
                fs::write(file, value)?;
            }
        }
        Ok(())
    }
}

/// The limits of the whole pod.
fn pod_limits(pod: &Pod) -> CgroupLimits {
    let spec = pod.pod_spec();
    match pod.qos_class() {
        QosClass::BestEffort => CgroupLimits { cpu_shares: Some(resources::cpu_shares(0)), ..CgroupLimits::default() },
        _ => CgroupLimits {
            cpu_shares: Some(resources::cpu_shares(resources::pod_request_milli(spec, "cpu"))),
            cpu_quota: resources::pod_limit_milli(spec, "cpu").map(resources::cpu_quota),
            memory: resources::pod_limit_milli(spec, "memory").map(|m| m / 1000),
            pids: None,
        },
    }
}

/// Only empty groups can be removed, so the deepest directories go first.
fn remove_tree(path: &Path) {
    let children = fs::read_dir(path).into_iter().flatten().flatten();
    for child in children.filter(|c| c.file_type().is_ok_and(|t| t.is_dir())) {
        remove_tree(&child.path());
    }
    if let Err(error) = fs::remove_dir(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::debug!(path = %path.display(), %error, "cgroup is still in use");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parents_by_class_and_driver() {
        let pod: Pod = serde_json::from_value(serde_json::json!({"metadata": {"uid": "a-b"},
            "spec": {"containers": [{"name": "c"}]}}))
        .expect("a pod");
        assert_eq!(CgroupManager::detect(false).pod_parent(&pod), "/kubepods/besteffort/poda-b");
        let systemd = CgroupManager::detect(true);
        assert_eq!(systemd.pod_parent(&pod), "kubepods-besteffort-poda_b.slice");
        let directory = "kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-poda_b.slice";
        assert_eq!(
            CgroupManager { version: CgroupVersion::V2, ..systemd.clone() }.pod_directories(&pod),
            [Path::new(ROOT).join(directory)]
        );
        assert_eq!(systemd.class_group(QosClass::Guaranteed), "kubepods.slice");
    }

    #[test]
    fn a_pod_leaves_no_group_in_any_hierarchy() {
        let root = tempfile::tempdir().expect("a directory");
        let groups = ["cpu", "freezer", "systemd"].map(|name| root.path().join(name).join("kubepods/burstable/podu"));
        groups.iter().for_each(|group| fs::create_dir_all(group.join("container")).expect("folders"));
        CgroupManager::below(root.path()).remove_orphan("u");
        assert!(groups.iter().all(|group| !group.exists()));
    }

    #[test]
    fn the_groups_of_containers_are_named_as_the_runtime_names_them() {
        let pod = serde_json::from_value(serde_json::json!({"metadata": {"uid": "u-1"}})).unwrap();
        assert_eq!(CgroupManager::detect(false).container_path(&pod, "c"), "/kubepods/besteffort/podu-1/c");
        assert_eq!(
            CgroupManager::detect(true).container_path(&pod, "c"),
            "/kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-podu_1.slice/cri-containerd-c.scope"
        );
    }
}
