//! The machines of a run. Each has one service, which starts again when it ends, as under systemd.

use std::cell::{Cell, OnceCell, RefCell};
use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rand::seq::IndexedRandom as _;
use rustix::process::{Pid, Signal};
use simulated_kernel::{Control, Hardware, MachineId, Order, Trap};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::process::Command;
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::api::{Api, TRUST};
use crate::history::{Happening, History, LogText};
use crate::host::{Host, NODES, RETIRED, VIP};
use crate::ledger::Ledger;
use crate::plan::Form;
use crate::planted::{PlantedBug, VERDICT_FILE};
use crate::random::seeded;
use crate::{disks, paths, sandbox};

const RESTART_DELAY: Duration = Duration::from_secs(2);
const COMMAND_LIMIT: Duration = Duration::from_secs(60);
/// The writes of the elected loops, for [`crate::rules`].
const AUDIT_POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
rules:
- {level: None, resources: [{group: '', resources: [events]}, {group: events.k8s.io}]}
- {level: Metadata, verbs: &writes [create, update, patch, delete], userGroups: ['system:serviceaccounts:kube-system']}
- {level: Metadata, verbs: *writes, users: ['system:kube-scheduler', 'system:kube-controller-manager']}
";

#[derive(Clone, Copy, PartialEq)]
pub enum CommandEnd {
    Succeeded,
    /// Also if it was given up, or if its machine is off.
    Failed,
    Killed,
}

pub struct Cluster {
    control: Control,
    bug: Option<PlantedBug>,
    pub form: Form,
    /// The servers come first.
    pub hosts: Vec<Host>,
    /// No fault concerns it.
    pub retired: Host,
    /// One for each server, as soon as the first has made its keys.
    apis: OnceCell<Vec<Api>>,
    /// The administrator does one task at a time.
    pub administrator: Mutex<()>,
    pub history: History,
    pub ledger: Ledger,
}

/// Only the simulation sends this signal.
fn is_killed(status: ExitStatus) -> bool {
    status.signal() == Some(Signal::KILL.as_raw())
}

impl Cluster {
    pub fn new(control: Control, seed: u64, form: Form, bug: Option<PlantedBug>) -> Result<Self> {
        let mut random = seeded((seed, "hardware"));
        let mut micros = |choices: [u64; 3]| Duration::from_micros(*choices.choose(&mut random).unwrap_or(&0));
        let (sync_time, latency) = (micros([300, 4_000, 20_000]), micros([100, 1_000, 10_000]));
        let hardware = Hardware { sync_time, latency, is_off: true, ..Hardware::default() };
        control.send(Order::Set(MachineId(0), Hardware { is_off: false, ..hardware }))?;

        let history = History::new();
        history.note("director", &format!("SEED={seed}; {form:?}; a sync takes {sync_time:?}, a packet {latency:?}"));
        Ok(Self {
            control,
            bug,
            form,
            hosts: form.servers().iter().chain(&NODES).map(|number| Host::new(*number, form, hardware)).collect(),
            retired: Host::new(RETIRED, form, hardware),
            apis: OnceCell::new(),
            administrator: Mutex::default(),
            history,
            ledger: Ledger::default(),
        })
    }

    pub fn servers(&self) -> &[Host] {
        &self.hosts[..self.form.servers().len()]
    }

    /// All servers but this one.
    pub fn others(&self, server: &Host) -> impl Iterator<Item = &Host> + use<'_> {
        let id = server.id;
        self.servers().iter().filter(move |other| other.id != id)
    }

    /// It trusts only the first cluster's keys, so an empty cluster gives it no answer.
    pub fn api_of(&self, server: &Host) -> &Api {
        &self.apis.get().expect("the cluster has started")[usize::from(server.id.0) - 1]
    }

    pub async fn vip_answers(&self) -> bool {
        let Ok(api) = Api::at(VIP) else { return false };
        api.get_text("/readyz").await.is_ok()
    }

    /// Gives each machine its service. All are off.
    pub fn install(self: &Rc<Self>) -> Result<()> {
        fs::write(paths::path("audit.yaml"), AUDIT_POLICY)?;
        for position in 0..=self.hosts.len() {
            let cluster = self.clone();
            spawn_local(async move {
                let host = cluster.hosts.get(position).unwrap_or(&cluster.retired);
                cluster.keep_service(host).await.expect("a service starts");
            });
        }
        Ok(())
    }

    /// Waits until the server has created its cluster. From then on, new clients trust only that one.
    pub async fn trust(&self, server: &Host) -> Result<Api> {
        while !server.disk().join("kubeconfig").exists() {
            sleep(Duration::from_millis(100)).await;
        }
        server.creates_cluster.set(false);
        for name in TRUST {
            fs::copy(server.disk().join("server/tls").join(name), paths::path(name))?;
        }
        Api::at(server.id.address())
    }

    /// The second and the third server join in turn, or at the same time.
    pub async fn start(self: &Rc<Self>, join_in_turn: bool) -> Result<()> {
        let first = &self.hosts[0];
        self.change(first, |hardware| hardware.is_off = false)?;
        self.trust(first).await?;

        let apis = self.servers().iter().map(|server| Api::at(server.id.address())).collect::<Result<_>>()?;
        for position in 0..self.apis.get_or_init(|| apis).len() {
            let cluster = self.clone();
            spawn_local(async move { cluster.follow_readiness(&cluster.hosts[position]).await });
        }
        for host in &self.hosts {
            self.change(host, |hardware| hardware.is_off = false)?;
            let awaited = if join_in_turn && host.is_server() { host } else { first };
            awaited.wait_until_ready().await?;
        }
        for server in self.servers() {
            server.wait_until_ready().await?;
        }

        let defect = self.bug.and_then(PlantedBug::defect);
        self.servers().iter().try_for_each(|server| self.change(server, |hardware| hardware.defect = defect))
    }

    pub fn order(&self, order: Order) -> Result<()> {
        Ok(self.control.send(order).map(drop)?)
    }

    /// Returns whether the machine still had a trap that had not sprung.
    pub fn set_trap(&self, host: &Host, trap: Option<Trap>) -> Result<bool> {
        Ok(self.control.send(Order::SetTrap(host.id, trap))?)
    }

    /// Gives a server that is off a blank disk. Without a virtual IP, it then joins through `other`.
    pub fn wipe(&self, server: &Host, other: &Host) -> Result<()> {
        disks::wipe(&server.disk())?;
        server.is_blank.set(true);
        server.creates_cluster.set(self.bug == Some(PlantedBug::KeepsClusterInit));
        if !self.form.has_vip() {
            server.joins.set(Some(other.id.address()));
        }
        self.history.add(&server.name, Happening::DataReplaced);
        Ok(())
    }

    pub fn change(&self, host: &Host, change: impl FnOnce(&mut Hardware)) -> Result<()> {
        let before = host.hardware.get();
        let mut hardware = before;
        change(&mut hardware);
        host.set_hardware(hardware);

        if hardware.is_off && !before.is_off {
            host.is_end_caused.set(true);
            self.history.add(&host.name, Happening::PowerCut);
        }
        if hardware.is_paused != before.is_paused {
            self.history.add(&host.name, if hardware.is_paused { Happening::Paused } else { Happening::Resumed });
        }
        self.order(Order::Set(host.id, hardware))
    }

    async fn keep_service(&self, host: &Host) -> Result<()> {
        loop {
            host.wait_until_service_is_due().await?;
            if self.bug == Some(PlantedBug::ForgetsVerdict) && host.disk().join(VERDICT_FILE).exists() {
                fs::remove_file(host.disk().join(VERDICT_FILE))?;
            }

            host.is_end_caused.set(false);
            let status = self.run(host, host.service_command(self.form), &host.service, |what| {
                if what.has(LogText::Stops) {
                    host.is_ready.send_replace(false);
                }
                self.history.add(&host.name, what);
            });

            let status = status.await?;
            let is_caused = host.is_end_caused.get() || is_killed(status);
            host.is_ready.send_replace(false);
            self.history.add(&host.name, Happening::Ended { status: status.to_string(), is_caused });
            sleep(RESTART_DELAY).await;
        }
    }

    async fn follow_readiness(&self, server: &Host) {
        while server.is_ready.subscribe().wait_for(|is_ready| !is_ready).await.is_ok() {
            if self.api_of(server).get_text("/readyz").await.is_ok() && server.service.borrow().is_some() {
                server.is_blank.set(false);
                self.history.add(&server.name, Happening::Ready);
                server.is_ready.send_replace(true);
            }
            sleep(Duration::from_millis(300)).await;
        }
    }

    /// Runs `coracle` with these words on the server, and returns how it ends, and its output.
    pub async fn coracle(&self, server: &Host, words: &str) -> Result<(CommandEnd, String)> {
        if server.hardware.get().is_off {
            return Ok((CommandEnd::Failed, String::new()));
        }

        self.history.note("admin", &format!("on {}: coracle {words}", server.name));
        let mut command = server.command("coracle");
        command.args(words.split(' '));
        let (process, output) = (watch::Sender::new(None), RefCell::new(String::new()));
        let running = self.run(server, command, &process, |what| {
            if let Happening::Said(line) = &what {
                output.borrow_mut().extend([line, "\n"]);
            }
            self.history.add("admin", what);
        });
        let has_given_up = Cell::new(false);
        let impatience = async {
            sleep(COMMAND_LIMIT).await;
            has_given_up.set(true);
            rustix::process::kill_process(process.borrow().context("it runs")?, Signal::KILL)?;
            std::future::pending().await
        };

        let status = tokio::select! { biased; status = running => status?, error = impatience => return error };
        self.history.note("admin", &format!("the command has ended with {status}"));
        let end = match status.success() {
            true => CommandEnd::Succeeded,
            false if is_killed(status) && !has_given_up.get() => CommandEnd::Killed,
            false => CommandEnd::Failed,
        };
        Ok((end, output.into_inner()))
    }

    async fn run(
        &self,
        host: &Host,
        mut command: Command,
        id: &watch::Sender<Option<Pid>>,
        hear: impl Fn(Happening),
    ) -> Result<ExitStatus> {
        let (reader, writer) = std::io::pipe()?;
        sandbox::enter_network_of(host.id)?;
        let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
        drop(command);
        id.send_replace(child.id().and_then(|id| Pid::from_raw(id as i32)));

        let mut lines = BufReader::new(pipe::Receiver::from_owned_fd(reader.into())?).lines();
        while let Some(line) = lines.next_line().await? {
            hear(Happening::of_output(line));
        }
        let status = child.wait().await?;
        id.send_replace(None);
        Ok(status)
    }
}
