//! The files of one run. They are the same on every machine and in every checkout.

use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use rustix::mount::{MountFlags, mount, mount_bind};
use rustix::process::{Resource, Rlimit, setrlimit};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use simulated_kernel::{Kernel, MachineId, ROOT};

use crate::coverage;
use crate::host::{NODES, RETIRED};
use crate::paths::path;
use crate::plan::Form;
use crate::planted::PlantedBug;

/// Begins the last line on standard error, which has the hash and the simulated milliseconds.
pub const SUMMARY: &str = "summary ";
const CPU_SECONDS_MAX: u64 = 300;

/// The process must be the first of its namespaces.
pub fn run(seed: u64, bug: Option<PlantedBug>, trace: Option<&Path>) -> Result<()> {
    anyhow::ensure!(std::process::id() == 1, "only test/suites/simulation/run may start this");
    let trace = trace.map(File::create).transpose()?;
    let own = std::env::current_exe()?;
    let coracle = std::env::var_os("CORACLE_BINARY").context("CORACLE_BINARY is not set")?;

    // It ends a process that spins without any system call.
    setrlimit(Resource::Cpu, Rlimit { current: Some(CPU_SECONDS_MAX), maximum: Some(2 * CPU_SECONDS_MAX) })?;
    rustix::system::sethostname(b"simulation")?;
    ["/run", "/etc/coracle", "/var/lib/coracle"].into_iter().try_for_each(hide)?;
    Form::ThreeServers
        .servers()
        .iter()
        .chain(&NODES)
        .chain(&[RETIRED])
        .for_each(|number| make_network(MachineId(*number)));
    // A server that takes the virtual IP starts `nft`, which must not depend on this machine. It cannot be missing, because
    // the signal for a child that never gets its program would wake a thread out of turn.
    hide("/usr/sbin")?;
    std::os::unix::fs::symlink("/bin/false", "/usr/sbin/nft")?;

    fs::create_dir(ROOT)?;
    let preload = own.with_file_name("libpreload.so");
    for (name, file) in [("simulation", own), ("coracle", coracle.into()), ("libpreload.so", preload)] {
        File::create(path(name))?;
        mount_bind(&file, path(name)).with_context(|| file.display().to_string())?;
    }

    let mut director = Command::new(path("simulation"));
    director.args(["director", &seed.to_string()]).args(bug.map(PlantedBug::flag)).current_dir(ROOT);
    let summary = Kernel::run(seed, director, trace)?;
    if summary.status.code().is_none() {
        eprintln!("error: the director has ended with {}", summary.status);
    }
    summary.mishaps.iter().for_each(coverage::reach);
    eprintln!("{SUMMARY}{:016x} {}", summary.hash, summary.simulated.as_millis());
    Ok(())
}

fn hide(directory: &str) -> Result<()> {
    if !Path::new(directory).exists() {
        return Ok(());
    }
    mount("tmpfs", directory, "tmpfs", MountFlags::empty(), c"size=4g").with_context(|| format!("mount {directory}"))
}

/// Gives the machine a network namespace with one interface. That stays down: the kernel of the simulation has the link.
fn make_network(machine: MachineId) {
    let name = machine.0.to_string();
    let mac = machine.mac().map(|byte| format!("{byte:02x}")).join(":");
    netns::ip(&format!("netns add {name}"));
    netns::within(&name, || {
        netns::ip(&format!("link add eth0 address {mac} type veth peer name switch address 02:00:00:00:01:00"));
        netns::ip(&format!("address add {}/24 dev eth0", machine.address()));
    });
}

/// The programs that this thread starts next see the interface of this machine. Its own sockets are not affected.
pub fn enter_network_of(machine: MachineId) -> Result<()> {
    let namespace = File::open(format!("/run/netns/{}", machine.0))?;
    Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?)
}
