//! Several hosts on one machine, connected by a switch. Each has its own network, file systems, host name and control
//! groups, so `coracle server` and `coracle agent` run as on real machines.
//!
//! `/var/lib/coracle` and `/etc/coracle` are directories of the host, and `/run` starts empty. The test sees the hosts'
//! processes and can kill or pause them.

mod acme;
mod add_ons;
mod address_flags;
mod addresses;
mod agent_ports;
pub mod application;
mod availability;
mod backup;
mod balancers;
mod blackout;
mod blank_servers;
mod clocks;
mod clones;
mod cluster_settings;
mod cut_off;
mod damaged_images;
pub mod dev;
mod faults;
mod finished_pods;
mod fleet;
mod groups;
pub mod growth;
mod healing;
mod images;
pub mod inside;
mod installing;
mod joining;
mod keys;
pub mod lanes;
mod life;
mod lockouts;
mod lone_guard;
mod losses;
mod lossy;
mod machine_changes;
mod machines;
mod manual;
mod monitoring;
mod moving;
pub mod nat;
mod neighbours;
mod offsite;
mod older_disks;
mod one_file;
pub mod pair;
mod partial_faults;
pub mod partition;
mod permits;
mod plugins;
mod policies;
mod power;
mod protections;
mod pulls;
mod reboots;
pub mod registry;
pub mod remedies;
mod renumbering;
mod resets;
mod rivals;
pub mod s3;
mod scenarios;
mod secrets;
mod serving;
mod settings;
mod shortages;
mod spares;
mod sshd;
mod stateful;
mod store;
mod store_faults;
pub mod suites;
mod systemd;
mod terminal;
mod together;
mod topologies;
pub mod traffic;
pub mod trio;
mod tunnels;
mod tutorial;
mod two_machines;
mod unnoticed;
mod upgrade;
mod verdicts;
mod volumes;
mod wireguard;
mod work;
mod year;

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};

pub use self::finished_pods::start_short_job;
pub use self::joining::wait_members;
pub use self::scenarios::{Scenario, explain, explained, wait_nodes, wait_ready_nodes};
pub use self::together::{hosts, start};
pub use self::volumes::databases::DatabaseLoad;
pub use self::volumes::drains::LoadedDatabase;
use crate::families::{Families, at};
use crate::host;
use crate::host::binary;
use crate::http::Target;
use crate::kubectl::{Kubectl, eventually};
use groups::Groups;
use testkit::Wait;

/// The switch. It is also the hosts' default gateway, a machine outside the cluster.
const SWITCH: &str = "hosts0";
pub const GATEWAY: &str = "172.30.8.1";
const GATEWAY_V6: &str = "fd08::1";
/// Time for a process to end by itself.
pub const STOP_LIMIT: Duration = Duration::from_secs(30);

/// A host. Dropping it ends everything on it.
pub struct Host {
    pub name: String,
    /// In the primary address family.
    pub address: String,
    /// One for each address family.
    pub addresses: Vec<String>,
    pub mac: String,
    /// The binary that `launch` starts, and its extra variables.
    pub program: PathBuf,
    pub environment: Vec<(&'static str, PathBuf)>,
    /// The switch's end of its cable.
    plug: String,
    /// The switch of its site, if it is behind a NAT.
    site: Option<String>,
    dir: PathBuf,
    groups: Groups,
    /// Keeps the namespaces open.
    holder: Child,
    /// The running `coracle server` or `coracle agent`.
    coracle: Option<Child>,
    /// The arguments of that process.
    launched: String,
}

/// Prepares a run with several hosts.
pub fn prepare() -> anyhow::Result<()> {
    let _ = fs::remove_dir_all(host::work_dir());
    fs::create_dir_all(host::work_dir())?;
    host::hide_other_nodes()?;
    prepare_switch()
}

/// Sets up the switch.
pub fn prepare_switch() -> anyhow::Result<()> {
    groups::remove_stale();
    for line in [
        "ip link set lo up".to_owned(),
        // Without an address of its own, a bridge changes it when a host leaves.
        format!("ip link add {SWITCH} address 02:00:00:00:08:01 type bridge"),
        format!("ip addr add {GATEWAY}/24 dev {SWITCH}"),
        format!("ip addr add {GATEWAY_V6}/64 dev {SWITCH} nodad"),
        format!("ip link set {SWITCH} up"),
    ] {
        host::shell(&line)?;
    }
    Ok(())
}

impl Host {
    /// Starts an idle host with this number on the switch.
    pub fn start(name: &str, number: u8) -> anyhow::Result<Self> {
        Self::start_with(name, number, Families::V4)
    }

    /// Starts an idle host with addresses of these families.
    pub fn start_with(name: &str, number: u8, families: Families) -> anyhow::Result<Self> {
        let dir = host::work_dir().join(name);
        // An earlier scenario may have used this name.
        let _ = fs::remove_dir_all(&dir);
        for part in ["data/agent/images", "etc"] {
            fs::create_dir_all(dir.join(part))?;
        }
        let groups = Groups::make(name)?;
        let holder = power::open_namespaces(name, &dir, &groups)?;
        let part = 10 + number;
        let addresses = families.of(format!("172.30.8.{part}"), format!("fd08::{part}"));
        let host = Self {
            name: name.to_owned(),
            address: addresses[0].clone(),
            addresses,
            mac: format!("02:00:00:00:08:{part:02x}"),
            program: binary(),
            environment: Vec::new(),
            plug: format!("host{number}"),
            site: None,
            dir,
            groups,
            holder,
            coracle: None,
            launched: String::new(),
        };
        host.connect()?;
        host.add_images(&["busybox", "web-v1"])?;
        Ok(host)
    }

    /// Lets the node import these archives of `hack/images`. Each one makes its start slower.
    pub fn add_images(&self, names: &[&str]) -> anyhow::Result<()> {
        for name in names {
            let archive = host::repository().join(format!("build/images/{name}.tar"));
            fs::copy(archive, self.dir.join(format!("data/agent/images/{name}.tar")))
                .context("run hack/images first")?;
        }
        Ok(())
    }

    /// Limits the memory of all processes together.
    pub fn limit_memory(&self, bytes: u64) -> anyhow::Result<()> {
        self.groups.limit_memory(bytes)
    }

    /// Pulls the network cable.
    pub fn unplug(&mut self) -> anyhow::Result<()> {
        host::shell(&format!("ip link set {} down", self.plug)).map(drop)
    }

    pub fn plug_in(&mut self) -> anyhow::Result<()> {
        host::shell(&format!("ip link set {} up", self.plug)).map(drop)
    }

    /// Returns a command that runs on this host.
    pub fn command(&self, program: &Path) -> Command {
        let target = self.holder.id().to_string();
        let mut command =
            self.groups.within(&["nsenter", "--target", &target, "--net", "--mount", "--uts", "--cgroup", "--"]);
        let path = std::env::var("PATH").unwrap_or_default();
        command.arg(program).current_dir("/").stdin(Stdio::null());
        command.env("PATH", format!("{}:{path}", self.stand_ins().display()));
        // The README tells people to export it, and `coracle kubectl` would then ask their own cluster.
        command.env_remove("KUBECONFIG");
        command
    }

    /// Directory for stand-ins, which come first in the PATH.
    fn stand_ins(&self) -> PathBuf {
        self.dir.join("stand-ins")
    }

    /// Installs `script` as a stand-in for a program. The machine need not have the program.
    pub fn stand_in(&self, name: &str, script: &str) -> anyhow::Result<()> {
        let path = self.stand_ins().join(name);
        fs::create_dir_all(self.stand_ins())?;
        fs::write(&path, script)?;
        Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o755))?)
    }

    /// Removes a stand-in.
    pub fn remove_stand_in(&self, name: &str) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.stand_ins().join(name))?)
    }

    /// Runs a command line on this host, split at spaces, and returns its output.
    pub fn run(&self, line: &str) -> anyhow::Result<String> {
        let mut words = line.split(' ');
        let program = words.next().unwrap_or_default();
        let output = self.command(Path::new(program)).args(words).output().with_context(|| line.to_owned())?;
        if !output.status.success() {
            bail!("{} on {}: {}", line, self.name, String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs `coracle <line>` and returns its output.
    pub fn coracle(&self, line: &str) -> anyhow::Result<String> {
        Ok(self.run(&format!("{} {line}", binary().display()))?.trim().to_owned())
    }

    /// Starts `coracle <line>` in the background.
    pub fn launch(&mut self, line: &str) -> anyhow::Result<()> {
        ensure!(self.coracle.is_none(), "coracle runs already on {}", self.name);
        let log = File::options().create(true).append(true).open(self.log_path())?;
        let mut command = self.command(&self.program);
        // The hosts share this machine's kernel, and must not start its watchdog.
        command.env("CORACLE_WATCHDOG_DEVICE", "/run/no-watchdog");
        command.envs(self.environment.iter().cloned());
        command.args(line.split(' ')).arg(host::EVICTION).stdout(log.try_clone()?).stderr(log);
        self.coracle = Some(command.spawn().context("the coracle binary starts")?);
        line.clone_into(&mut self.launched);
        Ok(())
    }

    /// Like [`Self::launch`], with a `flag` that the next start lacks.
    pub fn launch_once(&mut self, line: &str, flag: &str) -> anyhow::Result<()> {
        self.launch(&format!("{line} {flag}"))?;
        line.clone_into(&mut self.launched);
        Ok(())
    }

    /// Starts coracle again with the same arguments.
    pub fn relaunch(&mut self) -> anyhow::Result<()> {
        self.launch(&self.launched.clone())
    }

    /// Sends a signal, such as `STOP`, to the coracle process if it runs.
    pub fn signal(&self, name: &str) -> anyhow::Result<()> {
        self.coracle.iter().try_for_each(|child| host::shell(&format!("kill -{name} {}", child.id())).map(drop))
    }

    /// Returns the IDs of all processes on this host, those of containers included.
    pub fn processes(&self) -> Vec<u32> {
        self.groups.processes()
    }

    /// Returns the ID of the process that guards pods with permits, if one runs.
    pub fn guard(&self) -> Option<u32> {
        self.process_named("coracle-guard")
    }

    /// Returns the ID of a process that does a job on volumes, if one runs.
    pub fn volume_worker(&self) -> Option<u32> {
        self.process_named("coracle-volumes")
    }

    fn process_named(&self, name: &str) -> Option<u32> {
        let is_it = |pid: &u32| fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|own| own.trim_end() == name);
        self.processes().into_iter().find(is_it)
    }

    /// Returns the path under which the test sees a path of this host.
    pub fn path(&self, inside: &str) -> PathBuf {
        self.proc_dir().join("root").join(inside.trim_start_matches('/'))
    }

    /// Returns the directory in `/proc` that leads to this host's files and namespaces.
    pub fn proc_dir(&self) -> PathBuf {
        format!("/proc/{}", self.holder.id()).into()
    }

    /// Fails if the started process has ended.
    pub fn check_alive(&mut self) -> anyhow::Result<()> {
        let ended = self.coracle.as_mut().and_then(|child| child.try_wait().ok().flatten());
        match ended {
            Some(status) => bail!("coracle on {} ended with {status}: {}", self.name, self.log_tail(10)),
            None => Ok(()),
        }
    }

    /// Returns the arguments of the last started process.
    pub fn launched(&self) -> &str {
        &self.launched
    }

    /// Returns the ID of the started process.
    pub fn pid(&self) -> u32 {
        self.coracle.as_ref().map_or(0, Child::id)
    }

    /// Kills the coracle process. Its containers keep running.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.coracle.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Sends SIGTERM to the coracle process and waits until it ends.
    pub fn terminate(&mut self) -> anyhow::Result<()> {
        let Some(mut child) = self.coracle.take() else { return Ok(()) };
        host::shell(&format!("kill -TERM {}", child.id()))?;
        let ended = Wait::polling().within(STOP_LIMIT).until_blocking(|| {
            ensure!(child.try_wait()?.is_some(), "coracle on {} still runs", self.name);
            Ok(())
        });
        if ended.is_err() {
            child.kill()?;
            child.wait()?;
        }
        ended
    }

    /// Ends all processes on the host at once. Its kernel keeps addresses, rules and mounts; see also `switch_off`.
    pub fn power_off(&mut self) -> anyhow::Result<()> {
        let holder = self.holder.id();
        self.kill()?;
        // Killed processes disappear a moment later.
        eventually(|| {
            ensure!(self.groups.kill_all_but(holder) == 0, "processes of {} do not end", self.name);
            Ok(())
        })
    }

    /// Returns the administrator's kubectl, connected to this server.
    pub fn kubectl(&self) -> anyhow::Result<Kubectl> {
        self.kubectl_at(&self.address)
    }

    /// Returns the same for another address.
    pub fn kubectl_at(&self, address: &str) -> anyhow::Result<Kubectl> {
        Ok(Kubectl::new(&self.kubeconfig_at(address)?))
    }

    /// Writes the administrator's kubeconfig for an address of this server, and returns its path.
    pub fn kubeconfig_at(&self, address: &str) -> anyhow::Result<PathBuf> {
        let text = self.read_when_written(&self.kubeconfig())?;
        // kubectl takes a colon for the end of a path.
        let path = self.dir.join(format!("kubeconfig-{}.yaml", address.replace(':', "-")));
        fs::write(&path, text.replace("127.0.0.1", at(address, 0).trim_end_matches(":0")))?;
        Ok(path)
    }

    /// Returns the administrator as an HTTP client of this server.
    pub fn target(&self) -> anyhow::Result<Target> {
        self.kubectl()?;
        Ok(Target::from_kubeconfig(&self.name, &self.kubeconfig())?.at(&at(&self.address, 6443)))
    }

    /// Returns the path of the kubeconfig that the server wrote.
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join("etc/coracle.yaml")
    }

    /// Writes a file that the host sees below `/etc/coracle` (`etc/…`) or `/var/lib/coracle` (`data/…`).
    pub fn write(&self, path: &str, text: &str) -> anyhow::Result<()> {
        let file = self.dir.join(path);
        fs::create_dir_all(file.parent().unwrap_or(&self.dir))?;
        Ok(fs::write(file, text)?)
    }

    /// Returns the token for joining this server.
    pub fn token(&self) -> anyhow::Result<String> {
        Ok(self.read_when_written(&self.dir.join("data/server/token"))?.trim().to_owned())
    }

    /// Waits for a file that coracle writes at its start, unless the started process ends without it.
    fn read_when_written(&self, path: &Path) -> anyhow::Result<String> {
        eventually(|| {
            let status = fs::read_to_string(format!("/proc/{}/status", self.pid()));
            let has_ended = status.is_ok_and(|status| status.contains("(zombie)"));

            match fs::read_to_string(path) {
                Ok(text) if !text.trim().is_empty() => Ok(Ok(text)),
                _ if has_ended => Ok(Err(anyhow!("coracle on {} has ended: {}", self.name, self.log_tail(10)))),
                _ => bail!("{} is not written", path.display()),
            }
        })?
    }

    pub fn log_path(&self) -> PathBuf {
        self.dir.join("coracle.log")
    }

    pub fn log_tail(&self, lines: usize) -> String {
        let text = fs::read_to_string(self.log_path()).unwrap_or_default();
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Err(error) = self.switch_off() {
            eprintln!("{}: {error:#}", self.name);
        }
    }
}
