//! A path on the node, checked according to its type.

use std::fs;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use k8s_openapi::api::core::v1::HostPathVolumeSource;

use super::{MountedVolume, SetUpRequest, VolumeError, VolumeFailure, VolumePlugin, VolumeSpec, io_error};

pub struct HostPath;

#[async_trait]
impl VolumePlugin for HostPath {
    fn name(&self) -> &'static str {
        "host-path"
    }

    fn supports(&self, spec: &VolumeSpec<'_>) -> bool {
        spec.host_path().is_some()
    }

    fn can_be_labelled(&self, _made: &MountedVolume) -> bool {
        false
    }

    async fn set_up(&self, request: &SetUpRequest<'_>) -> Result<MountedVolume, VolumeFailure> {
        let source = request.spec.host_path().cloned().unwrap_or_default();
        let path = PathBuf::from(&source.path);
        if !request.pass_gate(request.made.is_some()).await? {
            request.threads.run(move || check(&source)).await?;
        }
        Ok(MountedVolume { path, read_only: request.spec.is_read_only(), renew_at: None })
    }
}

fn check(source: &HostPathVolumeSource) -> Result<(), VolumeError> {
    let path = Path::new(&source.path);
    let kind = source.type_.as_deref().unwrap_or_default();
    match kind {
        // The runtime creates a missing directory.
        "" => return Ok(()),
        "DirectoryOrCreate" if !path.exists() => {
            fs::create_dir_all(path).map_err(io_error("making the directory"))?;
            let mode = fs::Permissions::from_mode(0o755);
            return fs::set_permissions(path, mode).map_err(io_error("setting its mode"));
        }
        "FileOrCreate" if !path.exists() => {
            fs::write(path, "").map_err(io_error("making the file"))?;
            let mode = fs::Permissions::from_mode(0o644);
            return fs::set_permissions(path, mode).map_err(io_error("setting its mode"));
        }
        _ => {}
    }
    let found = fs::metadata(path).map(|m| m.file_type()).ok();
    let fits = found.is_some_and(|found| match kind {
        "Directory" | "DirectoryOrCreate" => found.is_dir(),
        "File" | "FileOrCreate" => found.is_file(),
        "Socket" => found.is_socket(),
        "CharDevice" => found.is_char_device(),
        "BlockDevice" => found.is_block_device(),
        _ => false,
    });
    if fits {
        Ok(())
    } else {
        Err(VolumeError::Refused(format!("hostPath type check failed: {} {}", source.path, complaint(kind))))
    }
}

fn complaint(kind: &str) -> &'static str {
    match kind {
        "Directory" | "DirectoryOrCreate" => "is not a directory",
        "File" | "FileOrCreate" => "is not a file",
        "Socket" => "is not a socket file",
        "CharDevice" => "is not a character device",
        "BlockDevice" => "is not a block device",
        _ => "has an unknown type",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_are_checked() {
        let cases = [
            ("/dev/null", "CharDevice", true),
            ("/dev/null", "File", false),
            ("/proc/self", "Directory", true),
            ("/nonexistent", "Directory", false),
            ("/nonexistent", "", true),
            ("/proc/version", "File", true),
        ];
        for (path, kind, fine) in cases {
            let source = HostPathVolumeSource { path: path.into(), type_: Some(kind.into()) };
            assert_eq!(check(&source).is_ok(), fine, "{path} {kind}");
        }
    }
}
