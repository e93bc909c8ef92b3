//! Shares of NFS servers, mounted with the node's own tools.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::NFSVolumeSource;

use super::disks::file_system::run_mount;
use super::mount_table::is_mounted;
use super::tools::HostTools;
use super::{MountedVolume, SetUpRequest, VolumeBacking, VolumeFailure, VolumePlugin, VolumeSpec, io_error};

pub struct NfsPlugin(pub Arc<dyn HostTools>);

fn source<'a>(spec: &'a VolumeSpec<'_>) -> Option<&'a NFSVolumeSource> {
    match spec.persistent_spec() {
        Some(persistent) => persistent.nfs.as_ref(),
        None => spec.volume.nfs.as_ref(),
    }
}

#[async_trait]
impl VolumePlugin for NfsPlugin {
    fn name(&self) -> &'static str {
        "nfs"
    }

    fn supports(&self, spec: &VolumeSpec<'_>) -> bool {
        source(spec).is_some()
    }

    fn backing(&self) -> VolumeBacking {
        VolumeBacking::FileSystem
    }

    fn can_be_labelled(&self, _made: &MountedVolume) -> bool {
        false
    }

    async fn set_up(&self, request: &SetUpRequest<'_>) -> Result<MountedVolume, VolumeFailure> {
        let source = source(request.spec).cloned().unwrap_or_default();
        let read_only = source.read_only.unwrap_or(false) || request.spec.is_read_only();
        let made = MountedVolume { path: request.directory.clone(), read_only, renew_at: None };
        if !is_mounted(&made.path) {
            std::fs::create_dir_all(&made.path).map_err(io_error("making the mount point"))?;
            let arguments = arguments(&source, request.spec.mount_options(), read_only, &made.path);
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            run_mount(&*self.0, &arguments).await?;
        }
        Ok(made)
    }
}

fn arguments(source: &NFSVolumeSource, options: &[String], read_only: bool, at: &Path) -> Vec<String> {
    let mut options: Vec<&str> = options.iter().map(String::as_str).collect();
    options.extend(read_only.then_some("ro"));
    options.sort();
    options.dedup();
    let server = if source.server.contains(':') { format!("[{}]", source.server) } else { source.server.clone() };
    let mut arguments = vec!["-t".to_owned(), "nfs".to_owned()];
    if !options.is_empty() {
        arguments.extend(["-o".to_owned(), options.join(",")]);
    }
    // `--` keeps values that the API accepts from being parsed as options.
    arguments.extend(["--".to_owned(), format!("{server}:{}", source.path), at.display().to_string()]);
    arguments
}

#[cfg(test)]
mod tests {
    use super::super::tools::InstalledTools;
    use super::*;

    #[test]
    fn the_tool_gets_what_the_volume_says() {
        let source = |server: &str| NFSVolumeSource { path: "/share".into(), server: server.into(), read_only: None };
        let line = |server: &str, options: &[&str], read_only| {
            let options: Vec<String> = options.iter().map(|option| (*option).to_owned()).collect();
            arguments(&source(server), &options, read_only, Path::new("/at")).join(" ")
        };
        assert_eq!(line("192.0.2.1", &[], false), "-t nfs -- 192.0.2.1:/share /at");
        assert_eq!(
            line("2001:db8::1", &["vers=4.1", "hard"], true),
            "-t nfs -o hard,ro,vers=4.1 -- [2001:db8::1]:/share /at"
        );
        assert_eq!(line("-o", &["ro"], true), "-t nfs -o ro -- -o:/share /at");
    }

    #[tokio::test]
    async fn a_failed_mount_tells_what_the_tool_said() {
        let arguments = ["-t", "no-such-file-system", "--", "none", "/nonexistent"];
        let failure = run_mount(&InstalledTools, &arguments).await.expect_err("there is no such type").to_string();
        assert!(
            failure.contains("Mounting arguments: -t no-such-file-system") && failure.contains("Output: "),
            "{failure}"
        );
    }
}
