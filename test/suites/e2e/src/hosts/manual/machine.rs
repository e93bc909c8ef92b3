//! The machines of a reader: each has the release archive, and a stand-in for systemd.

use std::fs;

use crate::host;
use crate::hosts::{Host, systemd};

/// The reader's working directory, which contains the release archive.
pub const HOME: &str = "/run/reader";

/// Starts a new machine with the release archive.
pub fn machine(name: &str, number: u8) -> anyhow::Result<Host> {
    let new = Host::start(name, number)?;
    systemd::stand_ins(&new).iter().try_for_each(|(name, script)| new.stand_in(name, script))?;
    mount_own_directories(&new)?;
    for archive in fs::read_dir(host::work_dir().join("dist"))?.flatten() {
        new.run(&format!("cp {} {HOME}", archive.path().display()))?;
    }
    let (_, thresholds) = host::EVICTION.split_once('=').unwrap_or_default();
    fs::write(new.dir.join("etc/config.yaml"), format!("eviction-hard: {thresholds}\n"))?;
    Ok(new)
}

/// Gives a machine its own programs and units, which outlive a power cut. Call it again after a boot.
pub fn mount_own_directories(machine: &Host) -> anyhow::Result<()> {
    for (part, place) in [("units", "/etc/systemd/system"), ("programs", "/usr/local/bin")] {
        let directory = machine.dir.join(part);
        fs::create_dir_all(&directory)?;
        machine.run(&format!("mount --bind {} {place}", directory.display()))?;
    }
    machine.run(&format!("mkdir -p {HOME}")).map(drop)
}

/// Ends a server in order, as `poweroff` does.
pub fn shut_down(server: &mut Host) -> anyhow::Result<()> {
    server.run("touch /run/stopping")?;
    server.run("systemctl stop coracle")?;
    server.switch_off()
}
