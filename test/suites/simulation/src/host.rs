//! One machine of a run, and how its programs are started.

use std::cell::Cell;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Result;
use rustix::process::{Pid, Signal};
use simulated_kernel::{Hardware, MachineId};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::paths;
use crate::plan::Form;

pub const NODES: [u8; 3] = [4, 5, 6];
/// The machine of an earlier cluster with the same virtual IP.
pub const RETIRED: u8 = 7;
pub const VIP: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 10);
pub const TOKEN: &str = "only-in-a-simulation";
/// A service that takes longer to stop is killed.
const STOP_LIMIT: Duration = Duration::from_secs(90);

pub fn name_of(number: u8) -> String {
    format!("{}-{number}", if NODES.contains(&number) { "node" } else { "server" })
}

pub fn url_of(address: Ipv4Addr) -> String {
    format!("https://{address}:6443")
}

pub struct Host {
    pub id: MachineId,
    pub name: String,
    /// The address in its flag `--server`.
    pub joins: Cell<Option<Ipv4Addr>>,
    /// Whether it has the flag `--non-voting`. A server that has taken over keeps the flag, and votes.
    pub joins_without_vote: Cell<bool>,
    pub votes: Cell<bool>,
    /// Whether it has the flag `--cluster-init`.
    pub creates_cluster: Cell<bool>,
    /// A fault has it.
    pub is_taken: Cell<bool>,
    /// The cluster was reset or restored without it, and it has not joined again.
    pub is_dropped: Cell<bool>,
    /// It has got a blank disk, and has not been ready since.
    pub is_blank: Cell<bool>,
    pub hardware: Cell<Hardware>,
    pub is_ready: watch::Sender<bool>,
    /// The process of its service.
    pub service: watch::Sender<Option<Pid>>,
    pub is_end_caused: Cell<bool>,
    is_stopped: Cell<bool>,
    should_run: watch::Sender<bool>,
}

impl Host {
    pub fn new(number: u8, form: Form, hardware: Hardware) -> Self {
        let first = MachineId(form.servers()[0]);
        let joins = match form {
            _ if [first.0, RETIRED].contains(&number) => None,
            Form::ThreeServers => Some(first.address()),
            Form::ThreeServersAtVip => None,
            Form::TwoMachines => Some(VIP),
        };

        Self {
            id: MachineId(number),
            name: name_of(number),
            joins: Cell::new(joins),
            joins_without_vote: Cell::new(joins == Some(VIP)),
            votes: Cell::new(joins != Some(VIP)),
            creates_cluster: Cell::new([first.0, RETIRED].contains(&number)),
            is_taken: Cell::default(),
            is_dropped: Cell::default(),
            is_blank: Cell::default(),
            hardware: Cell::new(hardware),
            is_ready: watch::Sender::default(),
            service: watch::Sender::default(),
            is_end_caused: Cell::default(),
            is_stopped: Cell::default(),
            should_run: watch::Sender::default(),
        }
    }

    pub fn is_server(&self) -> bool {
        !NODES.contains(&self.id.0)
    }

    /// Its data directory.
    pub fn disk(&self) -> PathBuf {
        paths::path(&self.name)
    }

    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(paths::path(program));
        command.env_clear().envs(self.id.variables()).stdin(Stdio::null());
        command.env("CORACLE_DATA_DIR", self.disk());
        command.env("CORACLE_KUBECONFIG_OUTPUT", self.disk().join("kubeconfig"));
        command
    }

    pub fn service_command(&self, form: Form) -> Command {
        if !self.is_server() {
            let mut command = self.command("simulation");
            command.args(["node", &self.id.0.to_string()]).args(form.servers().iter().map(u8::to_string));
            return command;
        }

        let mut command = self.command("coracle");
        command.args(["server", "--disable-agent", "--token", TOKEN, "--node-name", &self.name]);
        command.args(["--node-ip", &self.id.address().to_string(), "--audit-log-path=-", "--audit-policy-file"]);
        command.arg(paths::path("audit.yaml"));
        command.args(form.has_vip().then(|| format!("--vip={VIP}")));
        command.args(self.joins.get().map(|address| format!("--server={}", url_of(address))));
        command.args(self.creates_cluster.get().then_some("--cluster-init"));
        command.args(self.joins_without_vote.get().then_some("--non-voting"));
        command
    }

    pub fn set_hardware(&self, hardware: Hardware) {
        self.hardware.set(hardware);
        self.should_run.send_replace(!hardware.is_off && !self.is_stopped.get());
    }

    pub async fn wait_until_service_is_due(&self) -> Result<()> {
        Ok(self.should_run.subscribe().wait_for(|should_run| *should_run).await.map(drop)?)
    }

    pub async fn wait_until_ready(&self) -> Result<()> {
        Ok(self.is_ready.subscribe().wait_for(|is_ready| *is_ready).await.map(drop)?)
    }

    /// Does nothing while the service is not running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let Some(process) = *self.service.borrow() else { return Ok(()) };
        self.is_end_caused.set(true);
        Ok(rustix::process::kill_process(process, signal)?)
    }

    /// As `systemctl stop`.
    pub async fn stop_service(&self) -> Result<()> {
        self.is_stopped.set(true);
        self.should_run.send_replace(false);
        let mut service = self.service.subscribe();
        for signal in [Signal::TERM, Signal::KILL] {
            self.signal(signal)?;
            if timeout(STOP_LIMIT, service.wait_for(Option::is_none)).await.is_ok() {
                break;
            }
        }
        Ok(())
    }

    pub fn start_service(&self) {
        self.is_stopped.set(false);
        self.set_hardware(self.hardware.get());
    }
}
