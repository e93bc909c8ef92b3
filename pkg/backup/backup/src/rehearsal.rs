//! The data of a rehearsal: a copy of a cluster that may run beside the original.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use component_base::durable;

use crate::{Archive, Error};

const EXPLANATION: &str =
    "This data is a copy for a rehearsal. While this file exists, its server only reads the bucket.\n";
/// The objects by which a server would find the original's machines.
const OF_NODES: [&str; 3] = [
    "/registry/core/nodes/",
    "/registry/coordination.k8s.io/leases/kube-node-lease/",
    "/registry/storage.k8s.io/csinodes/",
];

/// The mark lies outside of the server's directory, so a later restore or reset keeps it.
pub fn mark_path(data_dir: &Path) -> PathBuf {
    data_dir.join("rehearsal")
}

/// A user who may not read the directory cannot run its server either. Any other error counts as a mark.
pub fn is_marked(data_dir: &Path) -> bool {
    let is_absent = |kind| matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied);
    !mark_path(data_dir).symlink_metadata().is_err_and(|error| is_absent(error.kind()))
}

/// Call it before the restore, so that no crash leaves the data without the mark.
pub fn mark(data_dir: &Path) -> Result<(), Error> {
    DirBuilder::new().recursive(true).mode(0o700).create(data_dir).map_err(Error::io(data_dir))?;
    Ok(durable::write_private(&mark_path(data_dir), EXPLANATION.as_bytes())?)
}

pub(crate) fn drop_nodes(Archive { state, .. }: &mut Archive) {
    let records = OF_NODES.iter().flat_map(|prefix| state.range(prefix.as_bytes(), None));
    let keys: Vec<_> = records.map(|record| record.key_bytes()).collect();
    *state = state.moved_on(0, &keys);
}
