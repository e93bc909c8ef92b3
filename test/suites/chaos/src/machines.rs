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
use e2e::hosts::application::{self, NAMES, SERVERS};
use e2e::hosts::{Host, partition};
use serde_json::Value;
use testkit::Wait;

const ELECTION_LIMIT: Duration = Duration::from_secs(30);
const SLOW_SYNC_MICROS: u64 = 400_000;
/// A disk can be filled quickly, and has more room than the kubelet's eviction threshold.
const DISK_SIZE: &str = "900m";

/// A fault of one machine, which lasts until its repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    PowerCut,
    NetworkCut,
    /// The machine reaches only the gateway, and the other machines with this fault.
    Partition,
    Freeze,
    /// The guard of the permits stands still.
    GuardFreeze,
    SlowDisk,
    FullDisk,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// The number is the machine's position.
    Break(Fault, usize),
    Repair(Fault, usize),
    /// Restores the snapshot from before all faults.
    Restore,
    /// Kills Coracle on the store's leader, and starts it again after the election.
    ReplaceLeader,
    /// Declares the revoked permits of a machine ended, as a controller would that does not wait.
    FenceEarly(usize),
    /// Sets a machine's wall clock this many seconds from the real time.
    SetClock(usize, i64),
    /// A kubectl command, which may fail.
    Change(String),
}

pub struct Machines {
    pub hosts: Vec<Host>,
    /// The number of incidents that currently cause a fault on a machine.
    causes: HashMap<(Fault, usize), u32>,
    changes: Vec<Child>,
}

fn file(machine: usize, name: &str) -> PathBuf {
    host::work_dir().join(NAMES[machine]).join(name)
}

/// Changes a number in the file that the preloaded library reads.
fn set_preloaded(machine: usize, offset: u64, number: [u8; 8]) -> anyhow::Result<()> {
    Ok(File::options().write(true).open(file(machine, "faults"))?.write_all_at(&number, offset)?)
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
        let library = library.canonicalize().context("libpreload.so is missing: test/suites/chaos/run builds it")?;
        for (machine, host) in hosts.iter_mut().enumerate() {
            fs::write(file(machine, "faults"), [0; 64])?;
            host.environment = vec![("LD_PRELOAD", library.clone()), ("CORACLE_FAULTS", file(machine, "faults"))];
        }
        Ok(Self { hosts, causes: HashMap::new(), changes: Vec::new() })
    }

    /// Takes each step at its second.
    pub async fn follow(&mut self, steps: impl IntoIterator<Item = (u64, Step)>) -> anyhow::Result<()> {
        let mut now = 0;
        for (at, step) in steps {
            tokio::time::sleep(Duration::from_secs(at - std::mem::replace(&mut now, at))).await;
            println!("{:.1} {step:?}", jiff::Timestamp::now());
            self.take(&step).with_context(|| format!("{step:?}"))?;
        }
        Ok(())
    }

    /// Takes a step. Fails if a coracle process has ended by itself, because the test restarts none.
    fn take(&mut self, step: &Step) -> anyhow::Result<()> {
        self.hosts.iter_mut().try_for_each(Host::check_alive)?;
        match *step {
            Step::Break(fault, machine) => self.count(fault, machine, |causes| causes + 1),
            Step::Repair(fault, machine) => self.count(fault, machine, |causes| causes.saturating_sub(1)),
            Step::Restore => self.restore(),
            Step::ReplaceLeader => self.replace_leader(),
            Step::FenceEarly(machine) => self.fence_early(machine),
            Step::SetClock(machine, seconds) => set_preloaded(machine, 0, (seconds * 1_000_000_000).to_ne_bytes()),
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
        let is_broken = self.has(fault, machine);
        let is_off = self.has(Fault::PowerCut, machine);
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
            (Fault::GuardFreeze, _) => signal_guard(host, if is_broken { "STOP" } else { "CONT" }),
            (Fault::Partition, _) => {
                let apart = (0..NAMES.len()).filter(|machine| self.has(Fault::Partition, *machine));
                partition::set_apart(&apart.map(|machine| &self.hosts[machine]).collect::<Vec<_>>())
            }
            (Fault::SlowDisk, _) => {
                set_preloaded(machine, 8, if is_broken { SLOW_SYNC_MICROS } else { 0 }.to_ne_bytes())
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

    fn answering_server(&self) -> Option<&Host> {
        let silencing = [Fault::PowerCut, Fault::NetworkCut, Fault::Partition, Fault::Freeze];
        let server = (0..SERVERS).find(|server| !silencing.iter().any(|fault| self.has(*fault, *server)))?;
        Some(&self.hosts[server])
    }

    fn replace_leader(&mut self) -> anyhow::Result<()> {
        let leader = application::leader(self.answering_server().context("no server answers")?)?;
        self.hosts[leader].kill()?;
        let other = &self.hosts[(leader + 1) % SERVERS];
        Wait::polling().within(ELECTION_LIMIT).until_blocking(|| {
            Some(application::leader(other)?).filter(|new| *new != leader).context("no other server leads")
        })?;
        self.hosts[leader].relaunch()
    }

    fn fence_early(&self, machine: usize) -> anyhow::Result<()> {
        let k = self.answering_server().context("no server answers")?.kubectl()?;
        let node = NAMES[machine];
        let line = format!(r"get node {node} -o 'jsonpath={{.metadata.annotations.coracle\.io/permits}}'");
        let mut record: Value =
            serde_json::from_str(&k.within(ELECTION_LIMIT, &line, |text| text.contains("Revoked"))?)?;
        record["state"] = "Fenced".into();
        k.run(&format!("annotate --overwrite node {node} 'coracle.io/permits={record}'")).map(drop)
    }

    /// Runs kubectl in the background, with a server that can answer if there is one.
    fn change(&mut self, line: &str) -> anyhow::Result<()> {
        if let Some(server) = self.answering_server() {
            self.changes.push(server.kubectl()?.start(&format!("--request-timeout=5s {line}"))?);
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
        let door = self.hosts[0].door()?;
        for (number, host) in self.hosts[..SERVERS].iter_mut().enumerate() {
            let line = host.launched().to_owned();
            if number == 0 { host.launch(&line) } else { host.rejoin(&door, &line) }?;
            let ready = "get --raw /readyz";
            host.kubectl()?.until(ready, |answer| answer == "ok")?;
        }
        Ok(())
    }
}

/// A running Coracle replaces a guard that stands still, so the guard may be another one by now, or gone.
fn signal_guard(host: &Host, signal: &str) -> anyhow::Result<()> {
    let signalled = host.guard().context("no guard runs").and_then(|pid| host::shell(&format!("kill -{signal} {pid}")));
    if signal == "CONT" { Ok(()) } else { signalled.map(drop) }
}
