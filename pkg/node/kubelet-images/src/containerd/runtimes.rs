//! Finds the container runtimes that are installed besides runc.

use std::path::{Path, PathBuf};

/// A node has the label `<prefix><name>=true` for each of them.
pub const LABEL_PREFIX: &str = "runtime.coracle.io/";
pub const RUNC_SHIM: &str = "io.containerd.runc.v2";

/// (name of the handler and its RuntimeClass, the program that shows that it is installed, containerd's type)
pub const KNOWN: [(&str, &str, &str); 3] = [
    ("crun", "crun", RUNC_SHIM),
    ("nvidia", "nvidia-container-runtime", RUNC_SHIM),
    ("runsc", "containerd-shim-runsc-v1", "io.containerd.runsc.v1"),
];
/// Debian's directories, which a service's PATH may lack, and that of NVIDIA's operator.
const DIRECTORIES: [&str; 7] =
    ["/usr/local/bin", "/usr/bin", "/usr/local/sbin", "/usr/sbin", "/sbin", "/bin", "/usr/local/nvidia/toolkit"];

#[derive(Clone, Debug)]
pub struct RuntimeHandler {
    pub name: &'static str,
    pub program: PathBuf,
    pub kind: &'static str,
}

pub fn installed() -> Vec<RuntimeHandler> {
    KNOWN
        .into_iter()
        .filter_map(|(name, program, kind)| Some(RuntimeHandler { name, program: find(program)?, kind }))
        .collect()
}

/// Finds a program on PATH, or in the usual directories.
pub(super) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories =
        std::env::split_paths(&path).chain(DIRECTORIES.iter().map(|directory| Path::new(directory).to_owned()));
    directories.map(|directory| directory.join(program)).find(|file| file.is_file())
}
