//! Kills each side of a backup, a move and a promotion, and fills the disks. The seed pairs the sides with the steps, and
//! five seeds in a row have all pairs.
//!
//! An admission policy refuses the write that ends a step. So the step's work is done and not recorded when the kill comes,
//! and has to be repeated.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;
use testkit::Wait;

use super::ledger::Ledger;
use super::{STORAGE, WRITER, claims, directory, last_number, lean_hosts, refused, row, standby_class, text, time};
use crate::host::shell;
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::kubectl::{Kubectl, eventually};

const GATE: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: gate}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [coracle.io], apiVersions: [v1], operations: [UPDATE], resources: [volumeoperations/status]}]
  validations:
  - message: the test holds this step
    expression: oldObject.?status.?step.orValue('') != 'STEP' || object.status.step in ['STEP', 'RollingBack']
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: gate}
spec: {policyName: gate, validationActions: [Deny]}
"#;
const STEPS: [&str; 5] = ["Preparing", "Copying", "Stopping", "Activating", "Arriving"];
/// Large enough for a freeze that the test can meet.
const HOT_BYTES: u64 = 100 << 20;

struct Lab<'a> {
    /// A server without pods, and two agents.
    hosts: &'a mut [Host],
    k: Kubectl,
    ledger: Ledger,
}

pub fn survived() -> anyhow::Result<()> {
    let seed = usize::try_from(testkit::seed(rand::random::<u8>().into()))?;
    explained(lean_hosts(1, 2)?, |hosts| {
        start(
            hosts,
            1,
            " --volume-backups --disable-snapshots --volume-copy-rate=50Mi --node-monitor-grace-period=20s",
        )?;
        let mut lab = Lab { k: hosts[0].kubectl()?, ledger: Ledger::start()?, hosts };
        lab.k.run("cordon server-1")?;
        lab.k.apply(&standby_class(""))?;
        lab.k.apply(&(WRITER.replace("LEDGER", &lab.ledger.address) + &claims(&["data", "log"], "often")))?;
        lab.ledger.until_alive()?;
        step("full disks and an unreadable file", || lab.failures())?;
        step("kills during backups", || lab.backups(seed))?;
        for (index, name) in STEPS.into_iter().enumerate() {
            let victim = ["server", "source", "target"][(seed + index) % 3];
            step(&format!("a move loses its {victim} at {name}"), || lab.move_with_kill(name, victim))?;
        }
        step("a move is cancelled", || lab.cancel())?;
        for (victim, offset) in [("server", 0), ("target", 2)] {
            let name = STEPS[(seed + offset) % STEPS.len()];
            step(&format!("a promotion loses its {victim} at {name}"), || lab.promote_with_kill(name, victim))?;
        }
        Ok(())
    })
}

fn kill_worker(host: &Host, signal: &str) {
    // It may have ended.
    host.volume_worker().into_iter().for_each(|pid| _ = shell(&format!("kill -{signal} {pid}")));
}

impl Lab<'_> {
    /// The indices of the host with the volumes, and of the other agent.
    fn source_and_target(&self) -> anyhow::Result<(usize, usize)> {
        let node = eventually(|| row(&self.hosts[0], "data"))?["node"].clone();
        Ok(if node == "agent-1" { (1, 2) } else { (2, 1) })
    }

    fn in_background(&self, line: &str) -> anyhow::Result<Child> {
        let server = &self.hosts[0];
        Ok(server
            .command(&server.program)
            .args(line.split(' '))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?)
    }

    fn restart(&mut self, index: usize) -> anyhow::Result<()> {
        self.hosts[index].kill()?;
        kill_worker(&self.hosts[index], "KILL");
        self.hosts[index].relaunch()
    }

    fn check_unharmed(&self) -> anyhow::Result<()> {
        self.ledger.until_alive()?;
        self.ledger.check_nothing_lost()
    }

    fn with_full_disk(&self, index: usize, path: &str, line: &str) -> anyhow::Result<()> {
        let host = &self.hosts[index];
        host.run(&format!("mkdir -p {path}"))?;
        host.run(&format!("mount -t tmpfs -o size=1m full {path}"))?;
        let outcome = refused(&self.hosts[0], line, &["No space left on device"]);
        host.run(&format!("umount --lazy {path}"))?;
        outcome.and_then(|()| self.check_unharmed())
    }

    fn failures(&self) -> anyhow::Result<()> {
        let (source, target) = self.source_and_target()?;
        let data = directory(self.hosts, "data")?;
        shell(&format!("dd if=/dev/urandom of={}/hot bs=1M count=4", data.display()))?;
        let backup = "volume backup -n shop data";
        let moving = format!("volume move -n shop data --to {}", self.hosts[target].name);
        self.with_full_disk(0, "/var/lib/coracle/snapshots/volumes", backup)?;
        self.with_full_disk(source, &format!("{STORAGE}/_copies"), backup)?;
        self.with_full_disk(target, &format!("{STORAGE}/_copies"), &moving)?;
        let deep = "i=0; while [ $i -lt 20 ]; do i=$((i+1)); mkdir $0; cd -P $0; done; true";
        let name = "d".repeat(250);
        std::process::Command::new("bash").args(["-c", &format!("cd $1; {deep}"), &name]).arg(&data).output()?;
        refused(&self.hosts[0], backup, &["cannot read", "File name too long"])?;
        fs::remove_dir_all(data.join(name))?;
        ensure!(self.hosts[0].coracle("volume backups -o json")?.trim() == "[]", "a failed backup is listed");
        self.hosts[0].coracle(backup).map(drop)
    }

    /// Returns a function that tells whether the pod is frozen.
    fn freezer(&self, source: usize) -> anyhow::Result<impl Fn() -> bool + use<>> {
        let uid = self.k.run("-n shop get pod db-0 -o jsonpath={.metadata.uid}")?;
        let file = |hierarchy: &str, name: &str| {
            self.hosts[source].path(&format!("/sys/fs/cgroup/{hierarchy}/kubepods/besteffort/pod{uid}/{name}"))
        };
        let files: [PathBuf; 2] = [file("freezer", "freezer.state"), file(".", "cgroup.freeze")];
        Ok(move || {
            files.iter().filter_map(|file| fs::read_to_string(file).ok()).any(|it| it == "FROZEN\n" || it == "1\n")
        })
    }

    fn backups(&mut self, seed: usize) -> anyhow::Result<()> {
        let (source, _) = self.source_and_target()?;
        let volumes = self.k.run("get pv -o name")?.replace('\n', " ");
        // Their freezes would be mistaken for those of the backups.
        self.k.run(&format!("annotate {volumes} coracle.io/standby-"))?;
        let data = directory(self.hosts, "data")?;
        fs::write(data.join("hot"), vec![1; HOT_BYTES as usize])?;
        let victims = ["worker", "kubelet", "kubelet and worker", "server"];
        let mut kills = vec![("storing", victims[seed % victims.len()]), ("frozen", "stopped worker")];
        kills.extend(victims.map(|victim| ("frozen", victim)));
        for (moment, victim) in kills {
            self.backup_with_kill(source, moment, victim).with_context(|| format!("{victim}, while {moment}"))?;
        }
        fs::remove_file(data.join("hot"))?;
        self.hosts[0].coracle("volume restore -n shop data --as check")?;
        let acknowledged = self.ledger.before(time(&row(&self.hosts[0], "data")?["backup"]["time"])?);
        ensure!(last_number(&directory(self.hosts, "check")?)? >= acknowledged, "the last backup lacks writes");
        self.k.run("-n shop delete pvc check")?;
        self.k.run(&format!(r#"annotate {volumes} 'coracle.io/standby={{"standbyInterval": "10s"}}'"#)).map(drop)
    }

    fn backup_with_kill(&mut self, source: usize, moment: &str, victim: &str) -> anyhow::Result<()> {
        let is_frozen = self.freezer(source)?;
        let mut backup = self.in_background("volume backup -n shop data")?;
        for is_awaited in [true, false].into_iter().take(if moment == "frozen" { 1 } else { 2 }) {
            Wait::every(Duration::from_millis(1)).until_blocking(|| {
                ensure!(is_frozen() == is_awaited, "the pod is never frozen");
                Ok(())
            })?;
        }
        match victim {
            "worker" => kill_worker(&self.hosts[source], "KILL"),
            "stopped worker" => kill_worker(&self.hosts[source], "STOP"),
            "kubelet" => self.hosts[source].kill()?,
            "kubelet and worker" => {
                kill_worker(&self.hosts[source], "STOP");
                self.restart(source)?;
            }
            _ => self.hosts[0].kill()?,
        }
        // The pod must go on although the victim is still away.
        self.check_unharmed()?;
        kill_worker(&self.hosts[source], "CONT");
        [0, source]
            .into_iter()
            .try_for_each(|index| if self.hosts[index].pid() == 0 { self.hosts[index].relaunch() } else { Ok(()) })?;
        backup.wait()?;
        eventually(|| self.hosts[0].coracle("volume backup -n shop data")).map(drop)
    }

    /// Starts a command, and returns when the operation has done the work of a step.
    fn hold(&self, name: &str, line: &str) -> anyhow::Result<Child> {
        let refusals = || {
            let metrics = self.k.run("get --raw /metrics")?;
            let refused = metrics
                .lines()
                .filter(|line| line.starts_with("apiserver_request_total") && line.contains(r#"code="422""#));
            anyhow::Ok(refused.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>())
        };
        let before = refusals()?;
        self.k.apply(&GATE.replace("STEP", name))?;
        let mut command = self.in_background(line)?;
        eventually(|| {
            ensure!(refusals()? > before, "it has not reached {name}: {:?}", command.try_wait());
            Ok(())
        })?;
        Ok(command)
    }

    fn release(&self) -> anyhow::Result<()> {
        self.k.until_ok("delete validatingadmissionpolicybinding gate --ignore-not-found").map(drop)
    }

    fn finish(command: Child) -> anyhow::Result<()> {
        let output = command.wait_with_output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    fn move_with_kill(&mut self, name: &str, victim: &str) -> anyhow::Result<()> {
        let (source, target) = self.source_and_target()?;
        let moving = self.hold(name, &format!("volume move -n shop data --to {}", self.hosts[target].name))?;
        self.restart(match victim {
            "server" => 0,
            "source" => source,
            _ => target,
        })?;
        self.release()?;
        Self::finish(moving)?;
        self.check_unharmed()?;
        self.check_original(source, &fs::read_to_string(directory(self.hosts, "data")?.join("numbers"))?).map(drop)
    }

    /// The newest directory that was set aside on a host must be whole, and begin like `numbers`. Returns its last number.
    fn check_original(&self, host: usize, numbers: &str) -> anyhow::Result<u64> {
        let row = row(&self.hosts[0], "data")?;
        let old = row["oldDirectories"].as_array().and_then(|all| all.last()).context("no old directory")?;
        ensure!(old["isSetAside"] == true && old["node"] == self.hosts[host].name, "{old}");
        let path = self.hosts[host].path(text(&old["path"]));
        let original = fs::read_to_string(path.join("numbers"))?;
        ensure!(numbers.starts_with(&original) || original.starts_with(numbers), "the original differs");
        last_number(&path)
    }

    fn cancel(&mut self) -> anyhow::Result<()> {
        let (source, target) = self.source_and_target()?;
        let moving = self.hold("Activating", &format!("volume move -n shop data --to {}", self.hosts[target].name))?;
        self.hosts[0].coracle("volume cancel -n shop data")?;
        ensure!(Self::finish(moving).is_err(), "the move has succeeded");
        self.release()?;
        ensure!(
            self.source_and_target()?.0 == source && row(&self.hosts[0], "log")?["node"] == self.hosts[source].name,
            "it has moved"
        );
        self.check_unharmed()
    }

    fn promote_with_kill(&mut self, name: &str, victim: &str) -> anyhow::Result<()> {
        let (source, target) = self.source_and_target()?;
        self.ledger.until_alive()?;
        let running = Timestamp::now();
        eventually(|| {
            let copy = &row(&self.hosts[0], "data")?["standby"];
            ensure!(copy["node"] == self.hosts[target].name && time(&copy["time"])? > running, "the copy is {copy}");
            Ok(())
        })?;
        self.hosts[source].switch_off()?;
        let last = self.ledger.before(Timestamp::now());
        let taints = format!("get node {} -o jsonpath={{.spec.taints}}", self.hosts[source].name);
        self.k.until(&taints, |taints| taints.contains("unreachable"))?;
        let copied = self.ledger.before(time(&row(&self.hosts[0], "data")?["standby"]["time"])?);
        refused(&self.hosts[0], "volume promote -n shop data", &["may still run", "--machine-is-off"])?;
        let promoted = Timestamp::now();
        let promotion = self.hold(name, "volume promote -n shop data --machine-is-off")?;
        self.restart(if victim == "server" { 0 } else { target })?;
        self.release()?;
        Self::finish(promotion)?;
        self.ledger.until_alive()?;
        ensure!(self.ledger.first_after(promoted)? > copied, "writes from before the copy are missing");
        self.hosts[source].boot()?;
        self.hosts[source].relaunch()?;
        let numbers = fs::read_to_string(directory(self.hosts, "data")?.join("numbers"))?;
        ensure!(eventually(|| self.check_original(source, &numbers))? >= last, "the old directory lacks writes");
        Ok(())
    }
}
