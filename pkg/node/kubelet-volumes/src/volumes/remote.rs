//! Recognises the volumes whose data may lie on another machine.

use std::path::Path;

use component_base::mountinfo;

use super::{VolumeError, VolumePlugin, VolumeSpec, io_error};

/// The types of file systems that a machine mounts from a server.
const SHARES: [&str; 8] = ["ceph", "cifs", "fuse.glusterfs", "fuse.rclone", "fuse.sshfs", "nfs", "nfs4", "smb3"];

/// Fails unless the volume's data is on this machine. Only a CSI driver knows where its volumes are, so they all fail.
pub fn refuse(spec: &VolumeSpec<'_>, plugin: &dyn VolumePlugin) -> Result<(), VolumeError> {
    let local = spec.persistent_spec().and_then(|spec| spec.local.as_ref()).map(|source| &source.path);
    let is_remote = match local.or(spec.host_path().map(|source| &source.path)) {
        Some(path) => has_share(&mountinfo::read().map_err(io_error("reading the table of mounts"))?, Path::new(path)),
        None => plugin.backing().is_shared(),
    };
    if is_remote { Err(VolumeError::Confined) } else { Ok(()) }
}

/// Whether the path lies in a share, or contains one.
fn has_share(table: &str, path: &Path) -> bool {
    let mut shares = mountinfo::mounts(table).filter(|mount| SHARES.contains(&mount.kind));
    shares.any(|share| path.starts_with(&share.at) || share.at.starts_with(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_path_may_lead_to_a_share_of_the_machine() {
        let table = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 0:50 / /mnt/nas rw - nfs4 nas:/ rw\n";
        let found = ["/mnt/nas/shop", "/mnt", "/mnt/disk"].map(|path| has_share(table, Path::new(path)));
        assert_eq!(found, [true, true, false]);
    }
}
