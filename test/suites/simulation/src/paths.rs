//! The place of the files of one run.

use std::path::{Path, PathBuf};

use simulated_kernel::ROOT;

pub fn path(name: &str) -> PathBuf {
    Path::new(ROOT).join(name)
}
