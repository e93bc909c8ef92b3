//! Starts servers with the library that injects faults of clocks and disks.

use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use e2e::host;

/// The file on each host from which the replaced C library calls read the faults.
const FAULTS: &str = "/etc/coracle/faults";

/// Returns a script that starts the server under test with the replaced C library calls.
pub fn wrapper() -> anyhow::Result<PathBuf> {
    let binary = std::path::absolute(host::binary())?;
    let program = std::env::current_exe()?;
    let library = program.parent().unwrap_or(Path::new("/")).join("libpreload.so");
    for file in [&binary, &library] {
        ensure!(file.exists(), "{} is missing: run test/chaos/run, which builds it", file.display());
    }
    let directory = host::work_dir();
    std::fs::create_dir_all(&directory)?;
    let path = std::path::absolute(directory.join("coracle"))?;
    let mut file = std::fs::File::create(&path).with_context(|| path.display().to_string())?;
    let binary = binary.display();
    let library = library.display();
    write!(file, "#!/bin/sh\nCORACLE_FAULTS={FAULTS} LD_PRELOAD={library} exec {binary} \"$@\"\n")?;
    file.set_permissions(std::fs::Permissions::from_mode(0o755))?;
    Ok(path)
}
