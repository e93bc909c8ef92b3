//! Cables that lose a share of their frames.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use hyper::Method;

use super::application::{self, CLUSTER_IP, LOAD_BALANCER_IP, SERVERS, VIP};
use super::scenarios::explained;
use super::together::step;
use super::{Host, traffic};
use crate::families::at;
use crate::host::shell;
use crate::http::Target;

const PERCENTAGES: [u8; 2] = [10, 30];
/// The cluster has this long to react, and is then watched for that long.
const REACTION: Duration = Duration::from_secs(20);
const WATCHED: Duration = Duration::from_secs(30);
/// Between two requests of a client, which does not wait for the answer.
const PERIOD: Duration = Duration::from_millis(200);
/// As for the other requests.
const WRITE_LIMIT: Duration = Duration::from_millis(900);
const FAILURES_MAX_PERCENT: usize = 5;

/// Rules on the switch that drop frames, until this is dropped.
struct BadCables;

impl BadCables {
    /// Each of `matches` is a hook of the switch, and the frames that may get lost there.
    fn new(percent: u8, matches: &[(&str, String)]) -> anyhow::Result<Self> {
        shell("nft add table bridge cables")?;
        let cables = Self;
        for (hook, frames) in matches {
            shell(&format!("nft add chain bridge cables {hook} {{ type filter hook {hook} priority 0 ; }}"))?;
            shell(&format!("nft add rule bridge cables {hook} {frames} numgen random mod 100 < {percent} drop"))?;
        }
        Ok(cables)
    }

    fn of(host: &Host, percent: u8) -> anyhow::Result<Self> {
        let plug = &host.plug;
        Self::new(percent, &[("prerouting", format!("iifname {plug}")), ("postrouting", format!("oifname {plug}"))])
    }

    fn between_all(percent: u8) -> anyhow::Result<Self> {
        Self::new(percent, &[("forward", "oifname host*".to_owned())])
    }
}

impl Drop for BadCables {
    fn drop(&mut self) {
        if let Err(error) = shell("nft delete table bridge cables") {
            println!("the cables stay bad: {error:#}");
        }
    }
}

/// The first server has the virtual addresses, the store's leadership and the Leases, and its cable goes bad.
pub fn a_server_gives_way() -> anyhow::Result<()> {
    PERCENTAGES.into_iter().try_for_each(|percent| {
        explained(super::hosts(SERVERS as u8, 1)?, |hosts| {
            step("the application answers", || application::start(hosts, ""))?;
            step(&format!("{percent} % loss on {}", hosts[0].name), || gives_way(hosts, percent))
        })
    })
}

fn gives_way(hosts: &[Host], percent: u8) -> anyhow::Result<()> {
    let lossy = &hosts[0];
    let k = hosts[1].kubectl()?;
    k.run("create configmap counter")?;
    let holders = "-n kube-system get lease kube-scheduler kube-controller-manager -o jsonpath={..holderIdentity}";
    let roles = Roles::of(hosts)?;
    ensure!(roles.leader == lossy.name && roles.holders == [lossy.name.as_str()], "at the start: {roles:?}");
    let target = Target::from_kubeconfig("server", &lossy.kubeconfig())?.at(&at(VIP, 6443));
    let agent = hosts[SERVERS].proc_dir();
    let clients: [(&str, &Request<'_>); 4] = [
        ("Ingress", &|_| traffic::ask(VIP, 80).map(drop)),
        ("load balancer", &|_| traffic::ask(LOAD_BALANCER_IP, 80).map(drop)),
        ("Service from an agent", &|_| traffic::from(&agent, || traffic::ask(CLUSTER_IP, 80)).map(drop)),
        ("writes", &|number| write(&target, number)),
    ];

    let _cable = BadCables::of(lossy, percent)?;
    let early = failures(&clients, REACTION);
    let moved = Roles::of(hosts)?;
    let late = failures(&clients, WATCHED);
    for (((name, _), early), late) in clients.iter().zip(&early).zip(&late) {
        let last = early.last().map_or(0.0, |number| (PERIOD * *number).as_secs_f64());
        println!(
            "  {name}: {} of {} failed in the first {REACTION:?}, the last at {last:.1} s; then {} of {}",
            early.len(),
            requests(REACTION),
            late.len(),
            requests(WATCHED)
        );
    }
    let roles = Roles::of(hosts)?;
    let leases = k.run(holders)?;
    println!("  leader: {}, virtual IPs: {:?}, Leases: {leases}", roles.leader, roles.holders);
    let allowed = |failed: &Vec<u32>| failed.len() * 100 < FAILURES_MAX_PERCENT * requests(WATCHED) as usize;
    ensure!(late.iter().all(allowed), "too many requests failed");
    ensure!(roles.leader != lossy.name && !roles.holders.contains(&lossy.name), "a role stays");
    ensure!(!leases.contains(&lossy.name), "a Lease stays");
    ensure!((&moved.leader, &moved.holders) == (&roles.leader, &roles.holders), "the roles moved on from {moved:?}");
    let taints = k.run("get nodes -o jsonpath={.items[*].spec.taints}")?;
    ensure!(taints.trim().is_empty(), "a machine that answers counts as lost: {taints}");
    Ok(())
}

/// No server is better than another, so none takes a role once the loss is known.
pub fn roles_stay() -> anyhow::Result<()> {
    explained(super::hosts(SERVERS as u8, 0)?, |hosts| {
        step("nodes are Ready", || super::start(hosts, SERVERS, &format!(" --vip={VIP}")))?;
        for percent in PERCENTAGES {
            let before = Roles::of(hosts)?;
            let _cables = BadCables::between_all(percent)?;
            sleep(REACTION);
            let settled = Roles::of(hosts)?;
            sleep(WATCHED * 2);
            let after = Roles::of(hosts)?;
            println!(
                "  {percent} % loss on every link: {} elections and {} moves of the addresses in the first {REACTION:?}; \
                 then {} and {} in {:?}",
                settled.term - before.term,
                settled.takeovers - before.takeovers,
                after.term - settled.term,
                after.takeovers - settled.takeovers,
                WATCHED * 2
            );
            ensure!(settled == after, "the roles wander from {settled:?} to {after:?}");
        }
        Ok(())
    })
}

/// Who has the roles. It is read from logs and interfaces, because the network is bad.
#[derive(Debug, PartialEq)]
struct Roles {
    leader: String,
    term: u64,
    holders: Vec<String>,
    /// How often a server has taken the virtual addresses.
    takeovers: usize,
}

impl Roles {
    fn of(hosts: &[Host]) -> anyhow::Result<Self> {
        let mut logs = String::new();
        let mut holders = Vec::new();
        for server in &hosts[..SERVERS] {
            logs += &fs::read_to_string(server.log_path())?;
            if server.run("ip addr show dev eth0")?.contains(&format!(" {VIP}/")) {
                holders.push(server.name.clone());
            }
        }
        let election = |line: &str| {
            let field = |name| Some(line.split(' ').find_map(|word| word.strip_prefix(name))?.trim_matches('"'));
            Some((field("term=")?.parse::<u64>().ok()?, field("leader=")?.to_owned()))
        };
        let elections = logs.lines().filter(|line| line.contains("the store has a leader")).filter_map(election);
        let (term, leader) = elections.max().context("no log names a leader")?;
        Ok(Self { leader, term, holders, takeovers: logs.matches("taking the virtual IPs").count() })
    }
}

/// Sends the request with this number.
type Request<'a> = dyn Fn(u32) -> anyhow::Result<()> + Sync + 'a;

fn requests(time: Duration) -> u32 {
    time.div_duration_f64(PERIOD).round() as u32
}

/// Runs the clients for some time. Returns the numbers of each one's failed requests.
fn failures(clients: &[(&str, &Request<'_>)], time: Duration) -> Vec<Vec<u32>> {
    let begun = Instant::now();
    std::thread::scope(|scope| {
        let mut sent: Vec<Vec<_>> = clients.iter().map(|_| Vec::new()).collect();
        for number in 0..requests(time) {
            sleep((PERIOD * number).saturating_sub(begun.elapsed()));
            for ((_, request), sent) in clients.iter().zip(&mut sent) {
                sent.push(scope.spawn(move || request(number).is_err().then_some(number)));
            }
        }
        let failed = |sent: Vec<std::thread::ScopedJoinHandle<'_, _>>| {
            sent.into_iter().zip(0..).filter_map(|(request, number)| request.join().unwrap_or(Some(number))).collect()
        };
        sent.into_iter().map(failed).collect()
    })
}

/// Writes on a new connection, like kubectl.
fn write(target: &Target, number: u32) -> anyhow::Result<()> {
    let body = format!(r#"{{"data":{{"count":"{number}"}}}}"#);
    let write = async {
        let mut connection = target.connect().await?;
        connection.call(Method::PATCH, "/api/v1/namespaces/default/configmaps/counter", body).await
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { tokio::time::timeout(WRITE_LIMIT, write).await })?.map(drop)
}
