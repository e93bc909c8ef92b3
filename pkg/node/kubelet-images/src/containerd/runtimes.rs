//! Finds the container runtimes that are installed besides runc.

use std::path::PathBuf;

use component_base::programs::find;

/// A node has the label `<prefix><name>=true` for each of them.
pub const LABEL_PREFIX: &str = "runtime.coracle.io/";
pub const RUNC_SHIM: &str = "io.containerd.runc.v2";

/// (name of the handler and its RuntimeClass, the program that shows that it is installed, containerd's type)
pub const KNOWN: [(&str, &str, &str); 3] = [
    ("crun", "crun", RUNC_SHIM),
    ("nvidia", "nvidia-container-runtime", RUNC_SHIM),
    ("runsc", "containerd-shim-runsc-v1", "io.containerd.runsc.v1"),
];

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
