//! Keeps Coracle out of a data directory of k3s, which a copied `config.yaml` may name. Both use the same names for
//! different files there, and the way back to k3s needs its own.

use std::path::Path;

use crate::error::DirectoryError;

/// One file of every k3s server, and one of every k3s node. `coracle-uninstall` looks for them too.
pub const K3S_FILES: [&str; 2] = ["server/cred/admin.kubeconfig", "agent/k3scontroller.kubeconfig"];
/// Earlier versions accepted the directory of a k3s agent, and their data must still open.
const OWN_FILES: [&str; 2] = ["server/db/FORMAT", "agent/cluster"];

pub(crate) fn refuse(data_dir: &Path) -> Result<(), DirectoryError> {
    let find = |files: [&'static str; 2]| files.into_iter().find(|file| data_dir.join(file).exists());
    match (find(K3S_FILES), find(OWN_FILES)) {
        (Some(file), None) => Err(DirectoryError::OfK3s { data_dir: data_dir.to_owned(), file }),
        _ => Ok(()),
    }
}
