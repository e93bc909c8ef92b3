//! Three servers with a virtual address and a pool for Services. The test itself is the client outside the cluster.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use hyper::Method;

use super::balancers::WEB;
use super::scenarios::{explained, wait_nodes};
use super::together::{hosts_with, start, step};
use super::{Host, traffic};
use crate::families::{Families, at};
use crate::host::shell;
use crate::http::Target;
use crate::kubectl::{Kubectl, eventually};

/// The servers' virtual address, and the first and the last one for Services.
const ADDRESSES: [&str; 3] = ["172.30.8.200", "172.30.8.210", "172.30.8.211"];
const ADDRESSES_V6: [&str; 3] = ["fd08::200", "fd08::210", "fd08::211"];
/// A client gives up an attempt after this time and tries again.
const PATIENCE: Duration = Duration::from_millis(250);
/// The longest time without a success. It is generous, because all hosts share one machine; an idle
/// machine needs less than two seconds.
pub(super) const GAP_MAX: Duration = Duration::from_secs(15);
/// Leaves CPU time to the cluster.
const BETWEEN_REQUESTS: Duration = Duration::from_millis(40);
/// Successes after which a client has certainly moved on.
const ENOUGH: u64 = 20;

/// Makes a server fail.
type Failure = fn(&mut Host) -> anyhow::Result<()>;

pub fn stay_on_a_live_server() -> anyhow::Result<()> {
    move_in(Families::V4, ADDRESSES)
}

pub fn stay_on_a_live_server_ipv6() -> anyhow::Result<()> {
    move_in(Families::V6, ADDRESSES_V6)
}

fn move_in(families: Families, [vip, service, last]: [&'static str; 3]) -> anyhow::Result<()> {
    let ranges: String = families.flags().iter().map(|flag| format!(" {flag}")).collect();
    let flags = format!(" --vip {vip} --load-balancer-addresses {service}-{last}");
    let vip_url = at(vip, 6443);
    let service_url = format!("http://{}/hostname", at(service, 80));
    explained(hosts_with(3, 1, families)?, |hosts| {
        let (servers, agent) = hosts.split_at_mut(3);
        // The steps that do not depend on the family run only with IPv4.
        let has_all_steps = families == Families::V4;
        if has_all_steps {
            start(servers, 3, &ranges)?;
            step("the flags are added to one server after the other", || {
                for server in &mut *servers {
                    server.terminate()?;
                    restart(server, &flags)?;
                }
                Ok(())
            })?;
        } else {
            start(servers, 3, &format!("{ranges}{flags}"))?;
        }
        let k = servers[0].kubectl_at(vip)?;
        step("an agent joins by the virtual address", || {
            agent[0].launch(&format!("agent --server https://{vip_url} --token {}", servers[0].token()?))?;
            wait_nodes(&k, agent, 4)
        })?;
        step("a Service has an address of its own", || {
            k.apply(WEB)?;
            let line = "get service web -o 'jsonpath={.status.loadBalancer.ingress[*].ip}'";
            k.until(line, |text| text == service)?;
            eventually(|| shell(&format!("curl -gsSf -m 1 {service_url}"))).map(drop)
        })?;
        step("an empty pool is reported", || no_address_is_free(&k))?;
        k.run("create configmap counter")?;
        let target = Target::from_kubeconfig("server", &servers[0].kubeconfig())?.at(&vip_url);
        step("an Ingress has the virtual address", || {
            k.run("create ingress web --rule='web.example/*=web:80'")?;
            k.until("get ingress web -o 'jsonpath={.status.loadBalancer.ingress[*].ip}'", |text| text == vip)?;
            eventually(|| servers.iter().try_for_each(|server| traffic::ask(&server.address, 80).map(drop)))
        })?;
        step("a restart costs no request", || restart_is_unnoticed(servers, vip, service))?;
        let failures: [(&str, Failure); 2] =
            [("the process is killed", Host::kill), ("the host loses its network", Host::unplug)];
        for (what, fail) in failures {
            step(what, || moves_on(servers, (vip, &target, &service_url), fail))?;
        }
        if has_all_steps {
            step("the last server serves without a quorum", || last_server_serves(servers, vip, service))?;
        }
        Ok(())
    })
}

/// Two Services want the last address.
fn no_address_is_free(k: &Kubectl) -> anyhow::Result<()> {
    for name in ["second", "third"] {
        k.run(&format!("expose pod web --name={name} --type=LoadBalancer --port=80 --target-port=8080"))?;
    }
    let line = "get events --field-selector=involvedObject.kind=Service -o 'jsonpath={.items[*].message}'";
    k.until(line, |text| text.contains("no load balancer address is free")).map(drop)
}

/// The server that holds the address fails, and the clients of both addresses go on.
fn moves_on(
    servers: &mut [Host],
    (vip, target, service_url): (&str, &Target, &str),
    fail: Failure,
) -> anyhow::Result<()> {
    let holder = find_holder(servers, vip)?;
    let api = Client::start(api_client(target.clone())?);
    let service = Client::start(web_client(service_url));
    let begun = Instant::now();
    fail(&mut servers[holder])?;
    let api = api.finish(begun)?;
    let service = service.finish(begun)?;
    println!(
        "  longest time without a write: {:.2} s, without the Service: {:.2} s",
        api.as_secs_f64(),
        service.as_secs_f64()
    );
    ensure!(api < GAP_MAX && service < GAP_MAX, "the clients waited too long");

    let server = &mut servers[holder];
    server.plug_in()?;
    if server.pid() == 0 { restart(server, "") } else { ready(server) }
}

/// Waits until exactly one server has the address.
pub(super) fn find_holder(servers: &[Host], vip: &str) -> anyhow::Result<usize> {
    let holds =
        |server: &Host| server.run("ip addr show dev eth0").is_ok_and(|text| text.contains(&format!(" {vip}/")));
    eventually(|| {
        let holders: Vec<usize> = (0..servers.len()).filter(|index| holds(&servers[*index])).collect();
        ensure!(holders.len() == 1, "{holders:?} have the address");
        Ok(holders[0])
    })
}

/// The holder restarts under requests to the virtual addresses and to its own. A connection to the Service outlives it.
fn restart_is_unnoticed(servers: &mut [Host], vip: &str, service: &str) -> anyhow::Result<()> {
    let server = &mut servers[find_holder(servers, vip)?];
    let own = server.address.clone();
    let ended = AtomicBool::new(false);
    let ask =
        |address: &str| shell(&format!("curl -gsSf -m 10 -H Host:web.example http://{}/hostname", at(address, 80)));
    let ask_all = || [vip, service, &own].into_iter().try_for_each(|address| ask(address).map(drop));
    let mut open = TcpStream::connect(at(service, 80))?;
    std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            while !ended.load(Ordering::Relaxed) {
                ask_all()?;
            }
            anyhow::Ok(())
        });
        let restarted = server.terminate().and_then(|()| {
            ask_all()?;
            open.set_read_timeout(Some(testkit::HANG_LIMIT))?;
            open.write_all(b"GET /hostname HTTP/1.0\r\n\r\n")?;
            open.read_exact(&mut [0]).context("the connection from before the stop")?;
            restart(server, "")?;
            eventually(|| {
                ensure!(!server.run("nft list tables")?.contains("coracle_gateway"), "the detour stays");
                Ok(())
            })?;
            ask_all()
        });
        ended.store(true, Ordering::Relaxed);
        restarted.and(client.join().ok().context("the client panicked")?)
    })
}

/// The holder and another server are lost. The third one ends its watches and serves, also after a reboot.
fn last_server_serves(servers: &mut [Host], vip: &str, service: &str) -> anyhow::Result<()> {
    servers.swap(0, find_holder(servers, vip)?);
    let (last, lost) = servers.split_last_mut().context("no server")?;
    let serves = |when: &str| {
        let begun = Instant::now();
        eventually(|| traffic::ask(vip, 80).and_then(|_| traffic::ask(service, 80)))?;
        println!("  served {:.2} s after {when}", begun.elapsed().as_secs_f64());
        anyhow::Ok(())
    };
    let k = last.kubectl()?;
    let refuses = |query: &str| {
        let answer = k.run(&format!("get --raw '/api/v1/namespaces?resourceVersion=0{query}'"));
        ensure!(answer.is_err_and(|error| format!("{error:#}").contains("cannot reach a majority")), "no refusal");
        Ok(())
    };
    lost.iter_mut().try_for_each(Host::unplug)?;
    serves("the loss")?;
    eventually(|| refuses("&watch=true&timeoutSeconds=60"))?;
    k.run("get --raw '/api/v1/namespaces?resourceVersion=0'")?;
    ensure!(k.run("get --raw /readyz").is_err(), "ready without a quorum");

    last.reboot()?;
    last.relaunch()?;
    serves("a reboot")?;
    refuses("")?;
    last.terminate()?;
    last.relaunch()?;
    serves("a restart")?;
    lost.iter_mut().try_for_each(Host::plug_in)?;
    ready(last)?;
    find_holder(servers, vip)?;
    serves("the repair")
}

/// Starts a server again with more flags.
fn restart(server: &mut Host, more: &str) -> anyhow::Result<()> {
    let launched = format!("{}{more}", server.launched());
    server.launch(&launched)?;
    ready(server)
}

fn ready(server: &Host) -> anyhow::Result<()> {
    let own = server.kubectl()?;
    own.until_ok("get --raw /readyz").map(drop)
}

/// Writes through the virtual address, each time with a new connection like kubectl.
fn api_client(target: Target) -> anyhow::Result<impl FnMut() -> bool + Send + 'static> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut count = 0;
    Ok(move || {
        count += 1;
        let body = format!(r#"{{"data":{{"count":"{count}"}}}}"#);
        let write = async {
            let mut connection = target.connect().await?;
            connection.call(Method::PATCH, "/api/v1/namespaces/default/configmaps/counter", body).await
        };
        runtime.block_on(async { tokio::time::timeout(PATIENCE, write).await }).is_ok_and(|outcome| outcome.is_ok())
    })
}

fn web_client(url: &str) -> impl FnMut() -> bool + Send + use<> {
    let line = format!("curl -gsSf -m {} {url}", PATIENCE.as_secs_f64());
    move || shell(&line).is_ok()
}

/// A client that sends one request after the other.
pub(super) struct Client {
    successes: Arc<AtomicU64>,
    ended: Arc<AtomicBool>,
    /// Returns the longest time between two successes.
    thread: JoinHandle<Duration>,
}

impl Client {
    pub(super) fn start(mut request: impl FnMut() -> bool + Send + 'static) -> Self {
        let successes = Arc::new(AtomicU64::new(0));
        let ended = Arc::new(AtomicBool::new(false));
        let count = successes.clone();
        let end = ended.clone();
        let thread = std::thread::spawn(move || {
            let mut last = Instant::now();
            let mut longest = Duration::ZERO;
            while !end.load(Ordering::Relaxed) {
                if request() {
                    longest = longest.max(last.elapsed());
                    last = Instant::now();
                    count.fetch_add(1, Ordering::Relaxed);
                }
                std::thread::sleep(BETWEEN_REQUESTS);
            }
            longest.max(last.elapsed())
        });
        Self { successes, ended, thread }
    }

    /// Waits until the requests succeed again, and returns the longest time without a success.
    pub(super) fn finish(self, begun: Instant) -> anyhow::Result<Duration> {
        let before = self.successes.load(Ordering::Relaxed);
        let outcome = eventually(|| {
            let after = self.successes.load(Ordering::Relaxed) - before;
            ensure!(after >= ENOUGH, "{after} successes after {:?}", begun.elapsed());
            Ok(())
        });
        self.ended.store(true, Ordering::Relaxed);
        let longest = self.thread.join().ok().context("the client panicked")?;
        outcome.map(|()| longest)
    }
}
