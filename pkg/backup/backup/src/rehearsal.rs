//! The data of a rehearsal: a copy of a cluster that may run beside the original.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use component_base::durable;
use component_base::programs::shell_word;

use crate::{Archive, Error};

const EXPLANATION: &str =
    "This data is a copy for a rehearsal. While this file exists, its server only reads the bucket.\n";
/// As the whole content of the mark, it lets the pods out. A new mark replaces it.
const OPEN: &str = "open";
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

/// Whether the pods must reach nothing outside the cluster.
pub fn is_confined(data_dir: &Path) -> bool {
    is_marked(data_dir) && !std::fs::read_to_string(mark_path(data_dir)).is_ok_and(|text| text.trim() == OPEN)
}

/// Tells the user what the pods cannot do, and how to change that.
pub fn describe_confinement(data_dir: &Path) -> String {
    format!(
        "Its pods reach nothing outside its cluster. Those with hostNetwork or a network volume wait, and under another \
         network plugin all do.\nTo open it, run `echo {OPEN} >{}` as root. The pods then act with production's Secrets.",
        shell_word(&mark_path(data_dir).to_string_lossy())
    )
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_word_opens_a_rehearsal_and_the_next_one_is_closed_again() {
        let data = tempfile::tempdir().unwrap();
        assert!(!is_confined(data.path()));
        for (text, is_open) in [("", false), ("do not open", false), ("open\n", true)] {
            std::fs::write(mark_path(data.path()), text).unwrap();
            assert_eq!(is_confined(data.path()), !is_open, "{text}");
        }
        mark(data.path()).unwrap();
        assert!(is_confined(data.path()));
    }
}
