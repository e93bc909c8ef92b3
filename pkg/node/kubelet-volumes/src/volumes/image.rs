//! Images as read-only volumes. The runtime mounts them when it creates a container, so there is nothing to prepare.

use async_trait::async_trait;
use cri::v1;

use super::{MountedVolume, SetUpRequest, VolumeFailure, VolumePlugin, VolumeSpec};

pub struct ImagePlugin;

#[async_trait]
impl VolumePlugin for ImagePlugin {
    fn name(&self) -> &'static str {
        "image"
    }

    fn supports(&self, spec: &VolumeSpec<'_>) -> bool {
        spec.volume.image.is_some()
    }

    async fn set_up(&self, _request: &SetUpRequest<'_>) -> Result<MountedVolume, VolumeFailure> {
        Ok(MountedVolume { read_only: true, ..MountedVolume::default() })
    }
}

/// The first version of containerd that can mount images.
const CONTAINERD: (u32, u32) = (2, 1);
/// The first one that can mount a part of an image. The version before mounts all of it instead.
const CONTAINERD_FOR_PARTS: (u32, u32) = (2, 2);

/// An error message if the runtime is known not to support image volumes.
pub fn fault(runtime: &v1::VersionResponse, has_sub_path: bool) -> Option<String> {
    let version = &runtime.runtime_version;
    let mut numbers = version.trim_start_matches('v').split('.').map(|part| part.parse::<u32>().ok());
    let found = (numbers.next()??, numbers.next()??);
    let ((major, minor), what) =
        if has_sub_path { (CONTAINERD_FOR_PARTS, " with a subPath") } else { (CONTAINERD, "") };
    (runtime.runtime_name == "containerd" && found < (major, minor)).then(|| {
        format!("volumes of the type image{what} need containerd {major}.{minor} or later, and this node has {version}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runtimes_that_cannot_are_known_by_their_version() {
        let can = |name: &str, version: &str| {
            let runtime_name = name.to_owned();
            let runtime_version = version.to_owned();
            fault(&v1::VersionResponse { runtime_name, runtime_version, ..Default::default() }, false).is_none()
        };
        assert!(!can("containerd", "1.6.20~ds1") && !can("containerd", "v1.7.24") && !can("containerd", "v2.0.5"));
        assert!(can("containerd", "v2.1.0-rc.1") && can("containerd", "2.2.10") && can("containerd", "3.0.0"));
        assert!(can("cri-o", "1.33.0") && can("containerd", "unknown"));
    }

    #[test]
    fn a_runtime_that_would_ignore_the_sub_path_is_refused() {
        let fault = |version: &str| {
            let runtime_name = "containerd".to_owned();
            let runtime_version = version.to_owned();
            fault(&v1::VersionResponse { runtime_name, runtime_version, ..Default::default() }, true)
        };
        assert!(fault("2.1.9").is_some_and(|why| why.contains("with a subPath need containerd 2.2")));
        assert_eq!(fault("2.2.0"), None);
    }
}
