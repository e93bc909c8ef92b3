//! The files of one run. They are the same on every machine and in every checkout.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use rustix::mount::{MountFlags, mount, mount_bind};
use rustix::process::{Resource, Rlimit, setrlimit};
use simulated_kernel::{Kernel, ROOT};

/// Begins the last line on standard error, which has the hash and the simulated milliseconds.
pub const SUMMARY: &str = "summary ";
const CPU_SECONDS_MAX: u64 = 300;

pub fn path(name: &str) -> PathBuf {
    Path::new(ROOT).join(name)
}

/// The process must be the first of its namespaces.
pub fn run(seed: u64, trace: Option<&Path>) -> Result<()> {
    anyhow::ensure!(std::process::id() == 1, "only test/simulation/run may start this");
    let trace = trace.map(File::create).transpose()?;
    let own = std::env::current_exe()?;
    let coracle = std::env::var_os("CORACLE_BINARY").context("CORACLE_BINARY is not set")?;

    // It ends a process that spins without any system call.
    setrlimit(Resource::Cpu, Rlimit { current: Some(CPU_SECONDS_MAX), maximum: Some(CPU_SECONDS_MAX) })?;
    rustix::system::sethostname(b"simulation")?;
    for hidden in ["/run", "/etc/coracle", "/var/lib/coracle"].into_iter().filter(|path| Path::new(path).exists()) {
        mount("tmpfs", hidden, "tmpfs", MountFlags::empty(), c"size=4g").with_context(|| format!("mount {hidden}"))?;
    }

    fs::create_dir(ROOT)?;
    let preload = own.with_file_name("libpreload.so");
    for (name, file) in [("simulation", own), ("coracle", coracle.into()), ("libpreload.so", preload)] {
        File::create(path(name))?;
        mount_bind(&file, path(name)).with_context(|| file.display().to_string())?;
    }

    let mut director = Command::new(path("simulation"));
    director.args(["director", &seed.to_string()]).current_dir(ROOT);
    let summary = Kernel::run(seed, director, trace)?;
    if summary.status.code().is_none() {
        eprintln!("error: the director has ended with {}", summary.status);
    }
    eprintln!("{SUMMARY}{:016x} {}", summary.hash, summary.simulated.as_millis());
    Ok(())
}
