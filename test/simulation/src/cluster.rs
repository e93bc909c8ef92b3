//! The machines of a run. Each has one service, which starts again when it ends, as under systemd.

use std::cell::{Cell, RefCell};
use std::fs;
use std::process::{ExitStatus, Stdio};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rand::seq::IndexedRandom as _;
use rustix::process::{Pid, Signal};
use simulated_kernel::{Control, Hardware, MachineId, Order};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::api::{Api, SERVERS, TRUST};
use crate::history::{Happening, History};
use crate::random::seeded;
use crate::sandbox;

pub const NODES: [u8; 3] = [4, 5, 6];
const RESTART_DELAY: Duration = Duration::from_secs(2);
const COMMAND_LIMIT: Duration = Duration::from_secs(60);
/// A server logs this at each stop, also before it restarts itself.
const STOPPING: &str = "stopping; containers keep running";
/// The writes of the elected loops, for [`crate::rules`].
const AUDIT_POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
rules:
- {level: None, resources: [{group: '', resources: [events]}, {group: events.k8s.io}]}
- {level: Metadata, verbs: &writes [create, update, patch, delete], userGroups: ['system:serviceaccounts:kube-system']}
- {level: Metadata, verbs: *writes, users: ['system:kube-scheduler', 'system:kube-controller-manager']}
";

pub fn name_of(number: u8) -> String {
    format!("{}-{number}", if SERVERS.contains(&number) { "server" } else { "node" })
}

pub struct Host {
    pub id: MachineId,
    pub name: String,
    /// The server through which this one joins.
    pub joins: Cell<Option<MachineId>>,
    /// A fault has it.
    pub is_taken: Cell<bool>,
    hardware: Cell<Hardware>,
    is_on: watch::Sender<bool>,
    pub is_ready: watch::Sender<bool>,
    service: Cell<Option<Pid>>,
    is_end_caused: Cell<bool>,
}

impl Host {
    pub fn is_server(&self) -> bool {
        SERVERS.contains(&self.id.0)
    }

    pub fn hardware(&self) -> Hardware {
        self.hardware.get()
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(sandbox::path(program));
        command.env_clear().envs(self.id.variables()).stdin(Stdio::null());
        command.env("CORACLE_DATA_DIR", sandbox::path(&self.name));
        command.env("CORACLE_KUBECONFIG_OUTPUT", sandbox::path(&self.name).join("kubeconfig"));
        command
    }

    fn service_command(&self) -> Command {
        if !self.is_server() {
            let mut command = self.command("simulation");
            command.args(["node", &self.id.0.to_string()]);
            return command;
        }

        let mut command = self.command("coracle");
        command.args(["server", "--disable-agent", "--token=only-in-a-simulation", "--node-name", &self.name]);
        command.args(["--node-ip", &self.id.address().to_string(), "--audit-log-path=-", "--audit-policy-file"]);
        command.arg(sandbox::path("audit.yaml"));
        command.args(self.joins.get().map(|other| format!("--server=https://{}:6443", other.address())));
        command
    }

    /// Does nothing while the service is not running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let Some(process) = self.service.get() else { return Ok(()) };
        self.is_end_caused.set(true);
        Ok(rustix::process::kill_process(process, signal)?)
    }
}

pub struct Cluster {
    control: Control,
    /// The servers come first.
    pub hosts: Vec<Host>,
    pub history: History,
}

impl Cluster {
    pub fn new(control: Control, seed: u64) -> Result<Self> {
        let mut random = seeded((seed, "hardware"));
        let mut micros = |choices: [u64; 3]| Duration::from_micros(*choices.choose(&mut random).unwrap_or(&0));
        let (sync_time, latency) = (micros([300, 4_000, 20_000]), micros([100, 1_000, 10_000]));
        let hardware = Hardware { sync_time, latency, is_off: true, ..Hardware::default() };
        control.send(Order::Set(MachineId(0), Hardware { is_off: false, ..hardware }))?;

        let host = |number: &u8| Host {
            id: MachineId(*number),
            name: name_of(*number),
            joins: Cell::new((*number != SERVERS[0]).then_some(MachineId(SERVERS[0]))),
            is_taken: Cell::default(),
            hardware: Cell::new(hardware),
            is_on: watch::Sender::default(),
            is_ready: watch::Sender::default(),
            service: Cell::default(),
            is_end_caused: Cell::default(),
        };
        let cluster =
            Self { control, hosts: SERVERS.iter().chain(&NODES).map(host).collect(), history: History::new() };
        cluster.history.note("director", &format!("SEED={seed}; a sync takes {sync_time:?}, a packet {latency:?}"));
        Ok(cluster)
    }

    pub fn servers(&self) -> &[Host] {
        &self.hosts[..SERVERS.len()]
    }

    /// The second and the third server join in turn, or at the same time.
    pub async fn start(self: &Rc<Self>, join_in_turn: bool) -> Result<()> {
        fs::write(sandbox::path("audit.yaml"), AUDIT_POLICY)?;
        for position in 0..self.hosts.len() {
            let cluster = self.clone();
            spawn_local(async move { cluster.keep_service(&cluster.hosts[position]).await.expect("a service starts") });
        }

        let first = &self.hosts[0];
        self.change(first, |hardware| hardware.is_off = false)?;
        while !sandbox::path(&first.name).join("kubeconfig").exists() {
            sleep(Duration::from_millis(100)).await;
        }
        for name in TRUST {
            fs::copy(sandbox::path(&first.name).join("server/tls").join(name), sandbox::path(name))?;
        }

        for (position, server) in SERVERS.into_iter().enumerate() {
            let (cluster, api) = (self.clone(), Api::of_server(server)?);
            spawn_local(async move { cluster.follow_readiness(&cluster.hosts[position], &api).await });
        }
        for host in &self.hosts {
            self.change(host, |hardware| hardware.is_off = false)?;
            let awaited = if join_in_turn && host.is_server() { host } else { first };
            awaited.is_ready.subscribe().wait_for(|is_ready| *is_ready).await?;
        }
        for server in self.servers() {
            server.is_ready.subscribe().wait_for(|is_ready| *is_ready).await?;
        }
        Ok(())
    }

    pub fn order(&self, order: Order) -> Result<()> {
        Ok(self.control.send(order)?)
    }

    pub fn change(&self, host: &Host, change: impl FnOnce(&mut Hardware)) -> Result<()> {
        let before = host.hardware();
        let mut hardware = before;
        change(&mut hardware);
        host.hardware.set(hardware);
        host.is_on.send_replace(!hardware.is_off);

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
            host.is_on.subscribe().wait_for(|is_on| *is_on).await?;
            host.is_end_caused.set(false);
            let status = self.run(host.service_command(), &host.service, |what| {
                if what.says(STOPPING) {
                    host.is_ready.send_replace(false);
                }
                self.history.add(&host.name, what);
            });

            let status = status.await?.to_string();
            host.is_ready.send_replace(false);
            self.history.add(&host.name, Happening::Ended { status, is_caused: host.is_end_caused.get() });
            sleep(RESTART_DELAY).await;
        }
    }

    async fn follow_readiness(&self, server: &Host, api: &Api) {
        while server.is_ready.subscribe().wait_for(|is_ready| !is_ready).await.is_ok() {
            if api.get_text("/readyz").await.is_ok() && server.service.get().is_some() {
                self.history.add(&server.name, Happening::Ready);
                server.is_ready.send_replace(true);
            }
            sleep(Duration::from_millis(300)).await;
        }
    }

    /// Runs `coracle` with these words on the server, and returns whether it succeeds, and its output.
    pub async fn coracle(&self, server: &Host, words: &str) -> Result<(bool, String)> {
        if server.hardware().is_off {
            return Ok((false, String::new()));
        }

        self.history.note("admin", &format!("on {}: coracle {words}", server.name));
        let mut command = server.command("coracle");
        command.args(words.split(' '));
        let (process, output) = (Cell::new(None), RefCell::new(String::new()));
        let running = self.run(command, &process, |what| {
            if let Happening::Said(line) = &what {
                output.borrow_mut().push_str(line);
            }
            self.history.add("admin", what);
        });
        let impatience = async {
            sleep(COMMAND_LIMIT).await;
            rustix::process::kill_process(process.get().context("it runs")?, Signal::KILL)?;
            std::future::pending().await
        };

        let status = tokio::select! { biased; status = running => status?, error = impatience => return error };
        self.history.note("admin", &format!("the command has ended with {status}"));
        Ok((status.success(), output.into_inner()))
    }

    async fn run(&self, mut command: Command, id: &Cell<Option<Pid>>, hear: impl Fn(Happening)) -> Result<ExitStatus> {
        let (reader, writer) = std::io::pipe()?;
        let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
        drop(command);
        id.set(child.id().and_then(|id| Pid::from_raw(id as i32)));

        let mut lines = BufReader::new(pipe::Receiver::from_owned_fd(reader.into())?).lines();
        while let Some(line) = lines.next_line().await? {
            hear(Happening::of_output(line));
        }
        let status = child.wait().await?;
        id.set(None);
        Ok(status)
    }
}
