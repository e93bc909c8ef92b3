//! Keeps Coracle out of a data directory of k3s, which a copied `config.yaml` may name. Both use the same names for
//! different files there, and the way back to k3s needs its own.

use std::path::Path;

use anyhow::bail;

/// One file of every k3s server, and one of every k3s node. `coracle-uninstall` looks for them too.
pub const K3S_FILES: [&str; 2] = ["server/cred/admin.kubeconfig", "agent/k3scontroller.kubeconfig"];
/// Earlier versions accepted the directory of a k3s agent, and their data must still open.
const OWN_FILES: [&str; 2] = ["server/db/FORMAT", "agent/cluster"];

/// Call it before the first write to `data_dir`.
pub fn refuse(data_dir: &Path) -> anyhow::Result<()> {
    let find = |files: [&'static str; 2]| files.into_iter().find(|file| data_dir.join(file).exists());
    if let (Some(file), None) = (find(K3S_FILES), find(OWN_FILES)) {
        bail!(
            "--data-dir {} belongs to k3s: it has {file}. Give Coracle a directory of its own; `coracle import` copies the data",
            data_dir.display()
        );
    }
    Ok(())
}
