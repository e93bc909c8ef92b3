//! Machines that half work. Either clients notice nothing, or `coracle status` names the machine and the cause.

pub mod clients_way;
pub mod results;
mod table;

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use testkit::Wait;

use self::table::{Damage, Expected, Row, Victim};
use super::application::{self, CLUSTER_IP, SERVERS, pod_processes};
use super::faults::Faults;
use super::scenarios::explained;
use super::spares::without_alarm;
use super::together::{hosts, step};
use super::{GATEWAY, Host, traffic};
use crate::busy::BusyProcess;
use crate::host;
use crate::kubectl::{Kubectl, eventually};
use crate::resolver::OutsideResolver;

/// Runs only the rows whose titles have one of these texts, which `|` separates.
const ROWS: &str = "CORACLE_FAULT_ROWS";
pub const NAMING_LIMIT: Duration = Duration::from_secs(90);
/// Variable with the number of seconds beside busy processes.
const BUSY_SECONDS: &str = "CORACLE_BUSY_SECONDS";
/// The slowest alarms take 50 s for a silent node, and 60 s for a disk that hangs.
const BUSY_SECONDS_DEFAULT: u64 = 75;
const PACE: Duration = Duration::from_secs(2);
/// That of glibc's resolver.
const DNS_PATIENCE: Duration = Duration::from_secs(5);
/// Kubernetes keeps DiskPressure for five minutes by default.
const SETTINGS: &str =
    "resolv-conf: /etc/coracle/resolv.conf\nkubelet-arg: [eviction-pressure-transition-period=10s]\n";
const OWN_DISK: &str = "cp -a /var/lib/coracle /run/data; mount -t tmpfs -o size=1G disk /var/lib/coracle; \
    mv /run/data/* /var/lib/coracle";

struct FaultyCluster<'a> {
    hosts: &'a [Host],
    clocks: &'a [Faults],
}

pub fn of_ports() -> anyhow::Result<()> {
    with_cluster(hosts(3, 1)?, |hosts| {
        let cluster = FaultyCluster { hosts, clocks: &[] };
        if is_chosen("harmless faults") {
            step("harmless faults", || cluster.play_harmless())?;
        }
        cluster.play(table::OF_PORTS)
    })
}

pub fn of_links() -> anyhow::Result<()> {
    with_cluster(hosts(3, 1)?, |hosts| FaultyCluster { hosts, clocks: &[] }.play(table::OF_LINKS))
}

pub fn of_machines() -> anyhow::Result<()> {
    let mut hosts = hosts(3, 1)?;
    let mut clocks = Vec::new();
    if !host::is_static() {
        for host in &mut hosts {
            let clock = Faults::new(&host.name)?;
            host.environment = clock.environment.to_vec();
            clocks.push(clock);
        }
    }

    shell(&hosts[SERVERS], OWN_DISK)?;
    with_cluster(hosts, |hosts| FaultyCluster { hosts, clocks: &clocks }.play(table::OF_MACHINES))
}

/// The status stays clean, and no pod gets a spare.
pub fn none_on_a_busy_machine() -> anyhow::Result<()> {
    let seconds = std::env::var(BUSY_SECONDS).map_or(Ok(BUSY_SECONDS_DEFAULT), |text| text.parse());
    let time = Duration::from_secs(seconds.context(BUSY_SECONDS)?);
    with_cluster(hosts(3, 1)?, |hosts| {
        without_alarm(hosts, |hosts| {
            let _busy = BusyProcess::start(50)?;
            throughout(time, || is_clean(&hosts[0]))
        })
    })
}

fn is_chosen(title: &str) -> bool {
    std::env::var(ROWS).unwrap_or_default().split('|').any(|part| title.contains(part))
}

fn position(victim: Victim, leader: usize) -> usize {
    match victim {
        Victim::Agent => SERVERS,
        Victim::Leader => leader,
        Victim::Follower => (leader + 1) % SERVERS,
    }
}

fn with_cluster(hosts: Vec<Host>, test: impl FnOnce(&mut [Host]) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let _resolver = OutsideResolver::start((super::GATEWAY, 53))?;
    explained(hosts, |hosts| {
        for host in &*hosts {
            host.write("etc/resolv.conf", &format!("nameserver {GATEWAY}\n"))?;
            host.write("etc/config.yaml", SETTINGS)?;
        }
        application::start(hosts, "")?;
        hosts[0].kubectl()?.apply(CLIENTS)?;

        FaultyCluster { hosts: &*hosts, clocks: &[] }.wait_until_sound()?;
        test(hosts)
    })
}

const CLIENTS: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec: {terminationGracePeriodSeconds: 0, containers: [{name: main, image: 'coracle.invalid/web:v1'}]}
";

fn shell(host: &Host, line: &str) -> anyhow::Result<()> {
    let output = host.command("sh".as_ref()).args(["-ec", line]).output()?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn throughout(time: Duration, check: impl Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let began = Instant::now();
    while began.elapsed() < time {
        check().with_context(|| format!("after {} s", began.elapsed().as_secs()))?;
        std::thread::sleep(PACE);
    }
    Ok(())
}

/// The messages of `coracle status`.
fn problems(server: &Host) -> anyhow::Result<Vec<String>> {
    Ok(super::remedies::verdicts(server)?.into_iter().map(|verdict| verdict.message).collect())
}

/// Returns all problems, if one has the machine's name and the cause.
pub fn is_named(witness: &Host, victim: &Host, cause: &str) -> anyhow::Result<Vec<String>> {
    let problems = problems(witness)?;
    let is_named = problems.iter().any(|problem| problem.contains(&victim.name) && problem.contains(cause));
    ensure!(is_named, "no problem names {} and {cause:?}: {}", victim.name, problems.join(", "));
    Ok(problems)
}

pub fn until_avoided(k: &Kubectl, node: &Host) -> anyhow::Result<()> {
    let line = format!("get node {} -o jsonpath={{.spec.taints[*].effect}}", node.name);
    k.until(&line, |effects| effects.split(' ').any(|effect| effect == "NoSchedule")).map(drop)
}

fn is_clean(server: &Host) -> anyhow::Result<()> {
    let problems = problems(server)?;
    ensure!(problems.is_empty(), "the status has {}", problems.join(", "));
    Ok(())
}

/// A pod on this host resolves names and reaches the Service.
fn pod_is_served(host: &Host) -> anyhow::Result<()> {
    let client = pod_processes(host).into_iter().find(|it| it.pod.starts_with("client")).context("no client runs")?;
    traffic::from(&client.proc_dir, || {
        traffic::resolves_within("outside.example.", GATEWAY, DNS_PATIENCE)?;
        traffic::resolves_within("web.default.svc.cluster.local.", CLUSTER_IP, DNS_PATIENCE)?;
        host::shell(&format!(
            "curl -sSf --fail-early -m 5 --noproxy * -H Connection:close http://{CLUSTER_IP}/hostname?[1-10]"
        ))
    })?;
    Ok(())
}

impl FaultyCluster<'_> {
    fn play_harmless(&self) -> anyhow::Result<()> {
        let leader = eventually(|| application::leader(&self.hosts[0]))?;
        for (victim, damage) in table::HARMLESS {
            self.switch(position(*victim, leader), damage, true)?;
        }

        throughout(NAMING_LIMIT, || self.is_sound(&self.hosts[(leader + 2) % SERVERS]))?;

        for (victim, damage) in table::HARMLESS {
            self.switch(position(*victim, leader), damage, false)?;
        }
        self.wait_until_sound()
    }

    fn play(&self, rows: &[Row]) -> anyhow::Result<()> {
        let mut failures = Vec::new();
        for (name, victim, damage, expected) in rows {
            let title = format!("{victim:?}: {name}");
            if !is_chosen(&title) {
                continue;
            }
            if matches!(damage, Damage::Clock(_)) && self.clocks.is_empty() {
                testkit::skip(&format!("{name}, since {}", host::STATIC_PROGRAM));
                continue;
            }

            let leader = eventually(|| application::leader(&self.hosts[0]))?;
            let position = position(*victim, leader);
            let witness = &self.hosts[(leader + 2) % SERVERS];
            self.switch(position, damage, true)?;
            if let Err(error) = step(&title, || self.expect(&self.hosts[position], witness, expected)) {
                println!("    {error:#}");
                failures.push(format!("{error:#}"));
            }

            self.switch(position, damage, false)?;
            step(&format!("{title}, repaired"), || self.wait_until_sound())?;
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    }

    fn switch(&self, position: usize, damage: &Damage, is_on: bool) -> anyhow::Result<()> {
        let host = &self.hosts[position];
        let drop_at = |hook: &str, packets: &str| {
            let chain = format!("chain {hook} {{ type filter hook {hook} priority -10; {packets} drop; }}");
            shell(host, &format!("echo 'table inet fault {{ {chain}; }}' | nft -f -"))
        };
        match damage {
            Damage::Inbound(packets) if is_on => drop_at("input", packets),
            Damage::Outbound(packets) if is_on => drop_at("output", packets),
            Damage::Inbound(_) | Damage::Outbound(_) => shell(host, "nft flush table inet fault"),
            Damage::Shell(fault, repair) => shell(host, if is_on { fault } else { repair }),
            Damage::Clock(seconds) => self.clocks[position].set_clock(if is_on { *seconds } else { 0 }),
            Damage::Paused(name) => {
                let process = host.process_named(name).with_context(|| format!("{name} does not run"))?;
                shell(host, &format!("kill -{} {process}", if is_on { "STOP" } else { "CONT" }))
            }
        }
    }

    fn expect(&self, victim: &Host, witness: &Host, expected: &Expected) -> anyhow::Result<()> {
        let (Expected::Named(cause) | Expected::NamedAndAvoided(cause)) = expected;
        let look = || {
            // A resolver is judged by the queries of pods.
            drop(pod_is_served(victim));
            is_named(witness, victim, cause)
        };
        let found =
            testkit::timed(&format!("naming {cause:?}"), NAMING_LIMIT, || Wait::every(PACE).until_blocking(look))?;
        println!("    {}", found.join("\n    "));

        if matches!(expected, Expected::NamedAndAvoided(_)) {
            until_avoided(&witness.kubectl()?, victim)?;
        }
        Ok(())
    }

    fn is_sound(&self, witness: &Host) -> anyhow::Result<()> {
        for host in self.hosts {
            pod_is_served(host).with_context(|| format!("the pod on {}", host.name))?;
        }
        is_clean(witness)?;

        for server in &self.hosts[..SERVERS] {
            server.kubectl()?.run("logs -l app=client --tail=1 --request-timeout=20s")?;
        }
        Ok(())
    }

    fn wait_until_sound(&self) -> anyhow::Result<()> {
        Wait::every(PACE).until_blocking(|| self.is_sound(&self.hosts[0]))?;
        let taints = "get nodes -o jsonpath={.items[*].spec.taints}";
        self.hosts[0].kubectl()?.until(taints, |taints| !taints.contains("coracle.io/faulty")).map(drop)
    }
}
