//! Outages as the clients of an application see them. Each row has a new cluster with the default timings.

mod clients;
mod plot;
mod single;

use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use e2e::host;
use e2e::hosts::application::{self, LOAD_BALANCER_IP, SERVERS, VIP, leader, pod_processes};
use e2e::hosts::{self, Host, traffic};
use e2e::kubectl::eventually;

use self::clients::{Client, LEAD, PERIOD, Request, Survivors};
use self::single::Workload;
use crate::report::Report;

/// Longer than the grace period of a node.
const OFF: Duration = Duration::from_secs(65);
/// `RestartSec` of the systemd units.
const RESTART_DELAY: Duration = Duration::from_secs(5);
const AFTERWARDS: Duration = Duration::from_secs(10);
const AGENT: usize = SERVERS;

#[derive(clap::Args)]
pub struct Options {
    /// Measure only these rows
    #[arg(long, value_name = "ROW", value_delimiter = ',')]
    rows: Vec<Outage>,
    /// The binary from which the rolling upgrade starts; by default the measured one
    #[arg(long, value_name = "FILE")]
    upgrade_from: Option<PathBuf>,
    /// File for the rows, as JSON. The plot gets the same name with .svg
    #[arg(long, default_value = "build/bench-outage.json")]
    pub output: PathBuf,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Outage {
    MachineOff,
    MachineOffUnchecked,
    LeaderOff,
    AgentCrash,
    RollingUpgrade,
    Release,
    #[value(alias = "lost-majority")]
    LostQuorum,
    OneReplica,
    OneReplicaOnLeader,
    StatefulSet,
    OneReplicaWithoutSpare,
    OneReplicaOnLeaderWithoutSpare,
    StatefulSetWithoutPermit,
}

impl Outage {
    fn title(self) -> &'static str {
        match self {
            Self::MachineOff => "Machine off",
            Self::MachineOffUnchecked => "Machine off, with --disable peer-checks",
            Self::LeaderOff => "Leader off",
            Self::AgentCrash => "Agent crash",
            Self::RollingUpgrade => "Rolling upgrade",
            Self::Release => "Release",
            Self::LostQuorum => "Lost quorum",
            Self::OneReplica => "One replica",
            Self::OneReplicaOnLeader => "One replica, on the leader",
            Self::StatefulSet => "StatefulSet with a permit",
            Self::OneReplicaWithoutSpare => "One replica, with --disable spare-pods",
            Self::OneReplicaOnLeaderWithoutSpare => "One replica, on the leader, with --disable spare-pods",
            Self::StatefulSetWithoutPermit => "StatefulSet without a permit",
        }
    }

    /// The workload whose only pod replaces those of the Deployment `web`.
    fn single(self) -> Option<Workload> {
        match self {
            Self::OneReplica
            | Self::OneReplicaOnLeader
            | Self::OneReplicaWithoutSpare
            | Self::OneReplicaOnLeaderWithoutSpare => Some(Workload::Deployment),
            Self::StatefulSet => Some(Workload::StatefulSet { has_permit: true }),
            Self::StatefulSetWithoutPermit => Some(Workload::StatefulSet { has_permit: false }),
            _ => None,
        }
    }

    /// The machines that lose power.
    fn victims(self, hosts: &[Host]) -> anyhow::Result<Vec<usize>> {
        Ok(match self {
            Self::MachineOff
            | Self::MachineOffUnchecked
            | Self::OneReplica
            | Self::OneReplicaWithoutSpare
            | Self::StatefulSet
            | Self::StatefulSetWithoutPermit => vec![AGENT],
            Self::AgentCrash | Self::RollingUpgrade | Self::Release => Vec::new(),
            Self::LeaderOff | Self::OneReplicaOnLeader | Self::OneReplicaOnLeaderWithoutSpare => {
                vec![leader(&hosts[0])?]
            }
            Self::LostQuorum => {
                let leader = leader(&hosts[0])?;
                let holder = load_balancer(hosts)?;
                vec![leader, if holder == leader { (leader + 1) % SERVERS } else { holder }]
            }
        })
    }
}

pub fn all(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    hosts::prepare()?;
    let mut plotted = Vec::new();
    for &outage in if options.rows.is_empty() { Outage::value_variants() } else { &options.rows } {
        let mut hosts = application::hosts()?;
        let requests = measure(outage, &mut hosts, options).inspect_err(|_| hosts::explain(&hosts));
        let requests = requests.context(outage.title())?;
        summarize(outage, &requests, report);
        if matches!(outage, Outage::MachineOff | Outage::MachineOffUnchecked) {
            plotted.push((outage.title(), requests));
            std::fs::write(options.output.with_extension("svg"), plot::svg(&plotted))?;
        }
    }
    Ok(())
}

fn measure(outage: Outage, hosts: &mut [Host], options: &Options) -> anyhow::Result<Vec<Request>> {
    for host in hosts.iter_mut() {
        match (outage, &options.upgrade_from) {
            (Outage::RollingUpgrade, Some(earlier)) => host.program = std::path::absolute(earlier)?,
            (Outage::MachineOffUnchecked, _) => {
                std::fs::write(host.kubeconfig().with_file_name("config.yaml"), "disable: [peer-checks]")?;
            }
            _ => {}
        }
    }
    let has_spares = !matches!(outage, Outage::OneReplicaWithoutSpare | Outage::OneReplicaOnLeaderWithoutSpare);
    application::start(hosts, if has_spares { "" } else { " --disable=spare-pods" })?;
    let serves = |host| pod_processes(host).iter().any(|process| process.pod.starts_with("web-"));
    ensure!(hosts.iter().all(serves), "a machine has no pod of the Deployment");
    let has_agent_ports = open_agent_ports(hosts)?;
    let victims = outage.victims(hosts)?;
    if let Some(workload) = outage.single() {
        single::install(workload, hosts, victims[0])?;
        ensure!(outage.victims(hosts)? == victims, "another server leads now");
    }
    let alive = |count| (0..count).filter(|number| !victims.contains(number)).map(|number| &hosts[number]);
    let mut pods = Vec::from_iter(alive(hosts.len()).flat_map(pod_processes));
    pods.retain(|process| outage != Outage::Release || !process.pod.starts_with("web-"));
    let agents = (AGENT..hosts.len()).filter(|number| has_agent_ports && !victims.contains(number));
    let survivors = Survivors {
        pods: pods.into_iter().map(|process| process.proc_dir).collect(),
        server_ips: alive(SERVERS).map(|server| server.address.clone()).collect(),
        agent_ips: agents.map(|number| hosts[number].address.clone()).collect(),
    };
    survivors.during(|| match outage {
        Outage::AgentCrash => keeping_pods(hosts, crash),
        Outage::RollingUpgrade => keeping_pods(hosts, upgrade),
        Outage::Release => release(&hosts[0]),
        _ if outage.single().is_some() => hosts[victims[0]].switch_off().map(|()| single::wait_for_return()),
        _ => victims.iter().try_for_each(|victim| hosts[*victim].switch_off()).map(|()| sleep(OFF)),
    })
}

/// Returns false if the running version lacks the setting.
fn open_agent_ports(hosts: &[Host]) -> anyhow::Result<bool> {
    if !hosts[0].run(&format!("{} flags", hosts[0].program.display()))?.contains("--ingress-on-agents") {
        return Ok(false);
    }
    hosts[0].coracle("settings set ingress-on-agents=true")?;
    for address in hosts.iter().map(|host| &*host.address).chain([VIP, LOAD_BALANCER_IP]) {
        eventually(|| traffic::ask(address, 80))?;
    }
    Ok(true)
}

/// Replaces all pods of the Deployment.
fn release(server: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    k.run("rollout restart deployment/web")?;
    k.run("rollout status deployment/web")?;
    sleep(AFTERWARDS);
    Ok(())
}

/// Reports the time from the first failed request of each client to its last.
fn summarize(outage: Outage, requests: &[Request], report: &mut Report) {
    for (client, name) in Client::ALL {
        let sent = requests.iter().filter(|request| request.client == client);
        if sent.clone().next().is_none() {
            continue;
        }
        let failed: Vec<_> = sent.clone().filter_map(|request| Some((request.sent, request.error.as_ref()?))).collect();
        let mut span = Duration::ZERO;
        if let Some(((first, _), (last, error))) = failed.first().zip(failed.last()) {
            span = *last - *first + PERIOD;
            eprintln!("    last failure at {:.1} s: {error:#}", last.as_secs_f64() - LEAD.as_secs_f64());
        }
        let still_down = sent.clone().next_back().is_some_and(|request| request.error.is_some());
        let note = format!("({} of {}{})", failed.len(), sent.count(), if still_down { ", still down" } else { "" });
        report.add(outage.title(), name, span.as_secs_f64(), "s", note);
    }
}

/// The machine that answers for the load balancer's address.
fn load_balancer(hosts: &[Host]) -> anyhow::Result<usize> {
    let neighbour = host::shell(&format!("ip neighbour show {LOAD_BALANCER_IP}"))?;
    hosts.iter().position(|host| neighbour.contains(&host.mac)).context("no machine has the load balancer's address")
}

/// Fails if `restart` ends or starts a process of the application.
fn keeping_pods(hosts: &mut [Host], restart: fn(&mut [Host]) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let before: Vec<_> = hosts.iter().flat_map(pod_processes).collect();
    restart(hosts)?;
    sleep(AFTERWARDS);
    let after: Vec<_> = hosts.iter().flat_map(pod_processes).collect();
    ensure!(before == after, "pods were restarted: {before:?} became {after:?}");
    eprintln!("    all {} pods kept their processes", after.len());
    hosts.iter_mut().try_for_each(Host::check_alive)
}

fn crash(hosts: &mut [Host]) -> anyhow::Result<()> {
    hosts[AGENT].kill()?;
    sleep(RESTART_DELAY);
    hosts[AGENT].relaunch()
}

/// Follows the manual. After each machine, every server must accept a write and reach the new kubelet.
fn upgrade(hosts: &mut [Host]) -> anyhow::Result<()> {
    for number in 0..hosts.len() {
        hosts[number].terminate()?;
        hosts[number].program = host::binary();
        hosts[number].relaunch()?;
        eventually(|| hosts[number.min(SERVERS - 1)].coracle("status"))?;
        for server in &hosts[..SERVERS] {
            let k = server.kubectl()?;
            let node = &hosts[number].name;
            k.until_ok(&format!("get --raw /api/v1/nodes/{node}/proxy/healthz"))?;
            k.run(&format!("create configmap {}-after-{node}", server.name))?;
        }
    }
    Ok(())
}
