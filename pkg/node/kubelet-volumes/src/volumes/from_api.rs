//! Volumes with files from the API: ConfigMaps, Secrets, fields of the pod, and projections of these.

use std::path::Path;

use async_trait::async_trait;
use component_base::cleanup::remove_tree;
use k8s_openapi::api::core::v1::Volume;

use super::empty_dir::mount_memory;
use super::ownership::FsGroup;
use super::{
    MountedVolume, SetUpRequest, VolumeError, VolumeFailure, VolumePlugin, VolumeSpec, atomic_writer, io_error, payload,
};

/// A type of volume with files from the API.
pub struct ApiVolumeType {
    pub name: &'static str,
    pub is: fn(&Volume) -> bool,
}

pub static TYPES: [ApiVolumeType; 4] = [
    ApiVolumeType { name: "configmap", is: |volume| volume.config_map.is_some() },
    ApiVolumeType { name: "secret", is: |volume| volume.secret.is_some() },
    ApiVolumeType { name: "projected", is: |volume| volume.projected.is_some() },
    ApiVolumeType { name: "downward-api", is: |volume| volume.downward_api.is_some() },
];

pub struct FromApi(pub &'static ApiVolumeType);

#[async_trait]
impl VolumePlugin for FromApi {
    fn name(&self) -> &'static str {
        self.0.name
    }

    fn supports(&self, spec: &VolumeSpec<'_>) -> bool {
        (self.0.is)(spec.volume)
    }

    async fn set_up(&self, request: &SetUpRequest<'_>) -> Result<MountedVolume, VolumeFailure> {
        let payload = payload::collect(request.context, request.spec.volume).await?;
        let group = FsGroup::of(request.context.pod, true);
        if request.context.plugins.has_secrets_in_memory && request.spec.volume.config_map.is_none() {
            hold_in_memory(&request.directory)?;
        }
        atomic_writer::write(&request.directory, &payload.files, group).map_err(io_error("writing the volume"))?;
        Ok(MountedVolume { path: request.directory.clone(), read_only: true, renew_at: payload.renew_at })
    }
}

/// Makes the directory a tmpfs, or fails. Files that are on the disk there are deleted, since a mount would only hide them.
fn hold_in_memory(directory: &Path) -> Result<(), VolumeError> {
    const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
    if !rustix::fs::statfs(directory).is_ok_and(|system| system.f_type == TMPFS_MAGIC) {
        remove_tree(directory).map_err(io_error("removing the volume's files from the disk"))?;
    } else if atomic_writer::is_whole(directory) {
        return Ok(());
    }
    mount_memory(directory, "tmpfs", "mode=1777".to_owned())
}
