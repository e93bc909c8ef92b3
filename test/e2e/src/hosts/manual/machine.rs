//! The machines of a reader: each has the release archive, and a stand-in for systemd.

use std::fs;

use crate::host;
use crate::hosts::Host;

/// The reader's working directory, which contains the release archive.
pub const HOME: &str = "/run/reader";

/// Replaces systemd and runs the installed units. A server is ready when its API responds, an agent when its container
/// runtime does.
const SYSTEMCTL: &str = r#"#!/bin/sh
verb= unit=
for word; do
    case $word in -*) ;; *) if [ -n "$verb" ]; then unit=${word%.service}; else verb=$word; fi ;; esac
done
pid=$(cat "/run/$unit.pid" 2>/dev/null || echo 0)
runs() { grep -qs '^State:[[:space:]]*[^[:space:]XZ]' "/proc/$pid/status"; }
stop() {
    ! runs || kill "$pid"
    while runs; do sleep 0.1; done
}
has_its_node() {
    grep -q disable-apiserver "/proc/$pid/cmdline" || coracle kubectl get node "$(hostname)"
}
is_ready() {
    case $unit in
        coracle) coracle kubectl get --raw /readyz && has_its_node ;;
        *) [ -S /run/coracle/containerd/containerd.sock ] ;;
    esac >/dev/null 2>&1
}
start() {
    # A system without systemd has no such directory, and this one has none to make control groups.
    rm -rf /run/systemd
    command=$(sed -n 's/^ExecStart=//p' "/etc/systemd/system/$unit.service")
    (
        set -a
        # The hosts share this machine's kernel, and must not start its watchdog.
        CORACLE_WATCHDOG_DEVICE=/run/no-watchdog
        [ ! -e "/etc/coracle/$unit.env" ] || . "/etc/coracle/$unit.env"
        eval "exec setsid $command" </dev/null >>LOG 2>&1
    ) &
    pid=$!
    echo "$pid" >"/run/$unit.pid"
    until is_ready; do
        runs || { tail -n 5 LOG >&2; exit 1; }
        sleep 0.2
    done
}
case $verb in
    show) echo "$pid" ;;
    is-system-running) [ ! -e /run/stopping ] || echo stopping ;;
    stop) stop ;;
    start) start ;;
    restart) stop; start ;;
esac
"#;

/// Starts a new machine with the release archive.
pub fn machine(name: &str, number: u8) -> anyhow::Result<Host> {
    let new = Host::start(name, number)?;
    new.stand_in("systemctl", &SYSTEMCTL.replace("LOG", &new.log_path().display().to_string()))?;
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
