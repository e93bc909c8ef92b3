//! Breaks and repairs the machines of a cluster.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use anyhow::Context as _;
use e2e::host;
use e2e::hosts::Host;
use e2e::hosts::application::{self, NAMES, SERVERS};

use super::schedule::{Fault, Step};

const SLOW_SYNC_MICROS: u64 = 400_000;
/// A disk can be filled quickly, and has more room than the kubelet's eviction threshold.
const DISK_SIZE: &str = "900m";

pub struct Machines {
    pub hosts: Vec<Host>,
    /// The number of incidents that currently cause a fault on a machine.
    causes: HashMap<(Fault, usize), u32>,
    changes: Vec<Child>,
}

fn file(machine: usize, name: &str) -> PathBuf {
    host::work_dir().join(NAMES[machine]).join(name)
}

impl Machines {
    /// Starts idle machines, each with a disk of its own.
    pub fn new() -> anyhow::Result<Self> {
        for disk in (0..NAMES.len()).map(|machine| file(machine, "data")) {
            fs::create_dir_all(&disk)?;
            host::shell(&format!("mount -t tmpfs -o size={DISK_SIZE} disk {}", disk.display()))?;
        }
        let mut hosts = application::hosts()?;
        let library = std::env::current_exe()?.with_file_name("libpreload.so");
        let library = library.canonicalize().context("libpreload.so is missing: test/chaos/run builds it")?;
        for (machine, host) in hosts.iter_mut().enumerate() {
            fs::write(file(machine, "faults"), [0; 64])?;
            host.environment = vec![("LD_PRELOAD", library.clone()), ("CORACLE_FAULTS", file(machine, "faults"))];
        }
        Ok(Self { hosts, causes: HashMap::new(), changes: Vec::new() })
    }

    /// Takes a step. Fails if a coracle process has ended by itself, because the test restarts none.
    pub fn take(&mut self, step: &Step) -> anyhow::Result<()> {
        self.hosts.iter_mut().try_for_each(Host::check_alive)?;
        match *step {
            Step::Break(fault, machine) => self.count(fault, machine, |causes| causes + 1),
            Step::Repair(fault, machine) => self.count(fault, machine, |causes| causes.saturating_sub(1)),
            Step::Restore => self.restore(),
            Step::Change(ref line) => self.change(line),
        }
    }

    /// Waits for the kubectl commands, and returns how many succeeded.
    pub fn finish_changes(&mut self) -> usize {
        self.changes.drain(..).filter_map(|mut change| change.wait().ok()).filter(|status| status.success()).count()
    }

    fn has(&self, fault: Fault, machine: usize) -> bool {
        self.causes.get(&(fault, machine)).is_some_and(|causes| *causes > 0)
    }

    fn count(&mut self, fault: Fault, machine: usize, change: fn(u32) -> u32) -> anyhow::Result<()> {
        let had = self.has(fault, machine);
        let causes = self.causes.entry((fault, machine)).or_default();
        *causes = change(*causes);
        if had == self.has(fault, machine) { Ok(()) } else { self.apply(fault, machine) }
    }

    fn apply(&mut self, fault: Fault, machine: usize) -> anyhow::Result<()> {
        let (is_broken, is_off) = (self.has(fault, machine), self.has(Fault::PowerCut, machine));
        let host = &mut self.hosts[machine];
        match (fault, is_broken) {
            (Fault::PowerCut, true) => host.switch_off(),
            (Fault::PowerCut, false) => {
                host.boot()?;
                self.apply(Fault::NetworkCut, machine)?;
                self.hosts[machine].relaunch()
            }
            (Fault::NetworkCut, _) if is_off => Ok(()),
            (Fault::NetworkCut, true) => host.unplug(),
            (Fault::NetworkCut, false) => host.plug_in(),
            (Fault::Freeze, _) => host.signal(if is_broken { "STOP" } else { "CONT" }),
            (Fault::SlowDisk, _) => {
                let micros = if is_broken { SLOW_SYNC_MICROS } else { 0 };
                Ok(File::options().write(true).open(file(machine, "faults"))?.write_all_at(&micros.to_ne_bytes(), 8)?)
            }
            (Fault::FullDisk, true) => {
                match io::copy(&mut File::open("/dev/zero")?, &mut File::create(file(machine, "data/fill"))?) {
                    Err(error) if error.kind() != io::ErrorKind::StorageFull => Err(error.into()),
                    _ => Ok(()),
                }
            }
            (Fault::FullDisk, false) => Ok(fs::remove_file(file(machine, "data/fill"))?),
        }
    }

    /// Runs kubectl in the background, with a server that can answer if there is one.
    fn change(&mut self, line: &str) -> anyhow::Result<()> {
        let silencing = [Fault::PowerCut, Fault::NetworkCut, Fault::Freeze];
        if let Some(server) = (0..SERVERS).find(|server| !silencing.iter().any(|fault| self.has(*fault, *server))) {
            self.changes.push(self.hosts[server].kubectl()?.start(&format!("--request-timeout=5s {line}"))?);
        }
        Ok(())
    }

    /// Repairs the servers and follows the manual. The agents keep their faults.
    fn restore(&mut self) -> anyhow::Result<()> {
        let broken: Vec<_> = self.causes.keys().copied().filter(|(_, machine)| *machine < SERVERS).collect();
        broken.into_iter().try_for_each(|(fault, server)| self.count(fault, server, |_| 0))?;
        self.hosts[..SERVERS].iter_mut().try_for_each(Host::kill)?;
        let snapshot = fs::read_dir(file(0, "data/snapshots"))?.next().context("there is no snapshot")??.path();
        self.hosts[0].coracle(&format!("snapshot restore {}", snapshot.display()))?;
        for (host, flag) in self.hosts.iter_mut().zip(["", " --resync", " --resync"]) {
            host.launch(&format!("{}{flag}", host.launched()))?;
            let ready = "--request-timeout=10s get --raw /readyz";
            host.kubectl()?.until(Duration::from_secs(60), ready, |answer| answer == "ok")?;
        }
        Ok(())
    }
}
