//! Scratch space with the lifetime of the pod.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kubelet_base::pod::PodExt as _;
use kubelet_base::resources;
use rustix::mount::MountFlags;

use super::mount_table::is_mounted;
use super::ownership::{self, FsGroup};
use super::{MountedVolume, SetUpRequest, VolumeError, VolumeFailure, VolumePlugin, VolumeSpec, io_error};

pub struct EmptyDir;

#[async_trait]
impl VolumePlugin for EmptyDir {
    fn name(&self) -> &'static str {
        "empty-dir"
    }

    fn supports(&self, spec: &VolumeSpec<'_>) -> bool {
        spec.volume.empty_dir.is_some()
    }

    async fn set_up(&self, request: &SetUpRequest<'_>) -> Result<MountedVolume, VolumeFailure> {
        let source = request.spec.volume.empty_dir.clone().unwrap_or_default();
        make(&request.directory, &source, request.context.pod, request.context.resources.memory)?;
        Ok(MountedVolume { path: request.directory.clone(), ..MountedVolume::default() })
    }
}

/// The storage behind the volume.
#[derive(Debug, PartialEq, Eq)]
enum EmptyDirMedium {
    Disk,
    Memory,
    /// Huge pages of this size in bytes.
    HugePages(i64),
}

/// An unusable `emptyDir.medium`. The messages are upstream's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MediumError {
    #[error("unknown storage medium {0:?}")]
    Unknown(String),
    #[error("hugePages storage requested, but there is no resource request for huge pages")]
    NoPageSize,
    #[error("medium HugePages can't be used if containers request multiple huge page sizes")]
    SeveralPageSizes,
}

impl EmptyDirMedium {
    fn of(source: &EmptyDirVolumeSource, pod: &Pod) -> Result<Self, MediumError> {
        let medium = source.medium.as_deref().unwrap_or_default();
        let unknown = || MediumError::Unknown(medium.to_owned());
        let size = match medium {
            "" => return Ok(Self::Disk),
            "Memory" => return Ok(Self::Memory),
            "HugePages" => page_size(pod)?,
            _ => medium.strip_prefix("HugePages-").ok_or_else(unknown)?.to_owned(),
        };
        let bytes = resources::whole(&Quantity(size));
        if bytes > 0 { Ok(Self::HugePages(bytes)) } else { Err(unknown()) }
    }
}

/// The one size of huge pages that the pod's containers request.
fn page_size(pod: &Pod) -> Result<String, MediumError> {
    let asked = pod.all_containers().flat_map(|container| resources::requests(container).into_keys());
    let sizes: BTreeSet<String> = asked.filter_map(|name| Some(name.strip_prefix("hugepages-")?.to_owned())).collect();
    let mut sizes = sizes.into_iter();
    match (sizes.next(), sizes.next()) {
        (Some(size), None) => Ok(size),
        (None, _) => Err(MediumError::NoPageSize),
        _ => Err(MediumError::SeveralPageSizes),
    }
}

/// `memory` is the total memory for pods on the node.
fn make(path: &Path, source: &EmptyDirVolumeSource, pod: &Pod, memory: i64) -> Result<(), VolumeError> {
    let group = FsGroup::of(pod, false);
    let (system, options) = match EmptyDirMedium::of(source, pod)? {
        EmptyDirMedium::Disk => return make_directory(path, group),
        EmptyDirMedium::Memory => ("tmpfs", memory_options(source, pod, memory, group)),
        EmptyDirMedium::HugePages(size) => ("hugetlbfs", format!("{},pagesize={size}", owner_options(0o777, group))),
    };
    mount_memory(path, system, options)
}

/// Mounts a file system that lives in memory, unless the directory is a mount point already.
pub(super) fn mount_memory(path: &Path, system: &str, options: String) -> Result<(), VolumeError> {
    std::fs::create_dir_all(path).map_err(io_error("making the directory"))?;
    if is_mounted(path) {
        return Ok(());
    }
    let mount = |options: String| {
        let options = std::ffi::CString::new(options).unwrap_or_default();
        // Without `NOSUID` and `NODEV`, as on disk: some pods build images in such volumes.
        rustix::mount::mount(system, path, system, MountFlags::empty(), Some(options.as_c_str()))
    };
    // The content may be secret, so keep it out of swap, which Linux supports for tmpfs since 6.4.
    let mounted = mount(format!("{options},noswap")).or_else(|_| mount(options));
    mounted.map_err(|e| io_error(format!("mounting a {system}"))(e.into()))
}

/// The directory gets its final name when it is complete.
fn make_directory(path: &Path, group: Option<FsGroup>) -> Result<(), VolumeError> {
    if path.is_dir() {
        return Ok(());
    }
    // Volume names cannot start with dots.
    let unfinished = path.with_file_name(format!("..{}", path.file_name().unwrap_or_default().display()));
    std::fs::create_dir_all(&unfinished).map_err(io_error("making the directory"))?;
    std::fs::set_permissions(&unfinished, std::fs::Permissions::from_mode(0o777))
        .map_err(io_error("setting its mode"))?;
    if let Some(group) = group {
        ownership::apply(&unfinished, group).map_err(io_error("giving it to the fsGroup"))?;
    }
    std::fs::rename(&unfinished, path).map_err(io_error("naming the directory"))
}

/// Mount options for owner and mode, so that they are correct from the start.
fn owner_options(mode: u32, group: Option<FsGroup>) -> String {
    match group {
        Some(group) => format!("mode={:o},gid={}", mode | 0o2000, group.id),
        None => format!("mode={mode:o}"),
    }
}

/// The size is the minimum of the volume's limit, the pod's memory limit, and the node's memory for pods.
fn memory_options(source: &EmptyDirVolumeSource, pod: &Pod, memory: i64, group: Option<FsGroup>) -> String {
    let asked = source.size_limit.as_ref().map(resources::whole).filter(|s| *s > 0);
    let limit = resources::pod_limit_milli(pod.pod_spec(), "memory").map(|m| m / 1000).filter(|m| *m > 0);
    let size = [asked, limit, Some(memory).filter(|m| *m > 0)].into_iter().flatten().min();
    // Like upstream, keep the kernel's default mode of tmpfs: users cannot delete each other's files.
    let owner = owner_options(0o1777, group);
    size.map_or(owner.clone(), |size| format!("{owner},size={size}"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use serde_json::{Value, json};

    use super::*;

    fn pod(context: Value, memory: Option<&str>) -> Pod {
        let limits = memory.map_or(json!({}), |memory| json!({"limits": {"memory": memory}}));
        serde_json::from_value(json!({"spec": {"securityContext": context,
            "containers": [{"name": "a", "resources": limits}]}}))
        .expect("a pod")
    }

    #[test]
    fn a_directory_that_its_group_did_not_get_is_not_there() {
        let root = tempfile::tempdir().expect("a directory");
        let path = root.path().join("volumes/scratch");
        let source = EmptyDirVolumeSource::default();
        for _ in 0..2 {
            make(&path, &source, &pod(json!({"fsGroup": -1}), None), 0).expect_err("there is no such group");
            assert!(!path.exists());
        }
        // A group of the test's user, because only root may assign files to other groups.
        let group = std::fs::metadata(root.path()).expect("it is there").gid();
        let pod = pod(json!({"fsGroup": group}), None);
        make(&path, &source, &pod, 0).expect("made");
        let found = || std::fs::metadata(&path).expect("it is there").mode() & 0o7777;
        assert_eq!(found(), 0o2777);
        // Changes by containers are preserved.
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o750)).expect("set");
        make(&path, &source, &pod, 0).expect("there already");
        assert_eq!(found(), 0o750);
    }

    #[test]
    fn huge_pages_are_of_the_size_that_containers_ask_for() {
        let medium = |medium: &str, requests: Value| {
            let source = serde_json::from_value(json!({"medium": medium})).expect("a source");
            let pod = json!({"spec": {"containers": [{"name": "a", "resources": {"requests": requests}}]}});
            let pod = serde_json::from_value(pod).expect("a pod");
            EmptyDirMedium::of(&source, &pod).map_err(|error| error.to_string())
        };
        let small = json!({"hugepages-2Mi": "4Mi"});
        let both = json!({"hugepages-2Mi": "4Mi", "hugepages-1Gi": "1Gi", "cpu": "1"});
        assert_eq!(medium("", json!({})), Ok(EmptyDirMedium::Disk));
        assert_eq!(medium("HugePages", small), Ok(EmptyDirMedium::HugePages(2 << 20)));
        assert_eq!(medium("HugePages-1Gi", both.clone()), Ok(EmptyDirMedium::HugePages(1 << 30)));
        let several = "medium HugePages can't be used if containers request multiple huge page sizes";
        assert_eq!(medium("HugePages", both), Err(several.to_owned()));
        let none = "hugePages storage requested, but there is no resource request for huge pages";
        assert_eq!(medium("HugePages", json!({})), Err(none.to_owned()));
        assert_eq!(medium("Tape", json!({})), Err("unknown storage medium \"Tape\"".to_owned()));
    }

    #[test]
    fn memory_is_as_large_as_the_smaller_limit() {
        let cases = [
            // (the volume's size limit, the pod's limit, the node's memory)
            (json!({}), None, None, 0, "mode=1777"),
            (json!({}), None, None, 5000, "mode=1777,size=5000"),
            (json!({"fsGroup": 5}), Some("1Mi"), None, 1 << 30, "mode=3777,gid=5,size=1048576"),
            (json!({}), Some("2Mi"), Some("1Mi"), 1 << 30, "mode=1777,size=1048576"),
            (json!({}), Some("1Mi"), Some("2Mi"), 1 << 30, "mode=1777,size=1048576"),
            (json!({}), None, Some("2Mi"), 1 << 30, "mode=1777,size=2097152"),
        ];
        for (context, size, limit, memory, options) in cases {
            let source: EmptyDirVolumeSource = serde_json::from_value(json!({"sizeLimit": size})).expect("a source");
            let pod = pod(context, limit);
            assert_eq!(memory_options(&source, &pod, memory, FsGroup::of(&pod, false)), options);
        }
    }
}
