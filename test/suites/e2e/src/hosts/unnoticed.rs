//! Clients and pods see the same of Services, policies, DNS and the gateway before, during and after restarts of Coracle.
//!
//! With `CORACLE_PREVIOUS_BINARY`, the first restart is an upgrade, and so a new pod joins those of that version.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};

use super::application::pod_processes;
use super::life::{heartbeat, restart};
use super::scenarios::explained;
use super::together::{client_address, hosts, start, step};
use super::{Host, traffic};
use crate::kubectl::{Kubectl, eventually};

/// The kernel opens an allowed connection at once, however busy the machine is.
const BLOCKED_AFTER: Duration = Duration::from_millis(100);
/// The time for an answer of a pod, and for one of DNS, which is asked again.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);
const DNS_LIMIT: Duration = Duration::from_millis(300);
/// Longer than a node waits for a server before it goes on with what it has saved.
const WITHOUT_SERVER: Duration = Duration::from_secs(6);

/// The pods of the Service `web`, which are its clients too: names, roles and nodes. The guarded pods are on the agent.
const CLIENTS: [(&str, &str, &str); 4] = [
    ("near-friend", "friend", "agent-1"),
    ("near-stranger", "stranger", "agent-1"),
    ("far-friend", "friend", "server-1"),
    ("far-stranger", "stranger", "server-1"),
];

pub fn restarts_go_unnoticed() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        let program = hosts[0].program.clone();
        let first = crate::host::previous_binary().unwrap_or_else(|| program.clone());
        hosts.iter_mut().for_each(|host| host.program.clone_from(&first));
        // Most kernels do not filter bridged packets. Those without the module lack the setting.
        hosts[1].run("sysctl --ignore net.bridge.bridge-nf-call-iptables=0")?;
        step("nodes are Ready", || start(hosts, 1, ""))?;
        hosts.iter_mut().for_each(|host| host.program.clone_from(&program));

        let k = &hosts[0].kubectl()?;
        step("everything answers", || deploy(k, hosts))?;
        let mut steady = steady_views(k, hosts)?;
        let connections = open_connections(hosts, &mut steady)?;
        let served = served_views(hosts)?;

        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let watchers = [
                scope.spawn(|| keep_looking(&steady, &is_over, |_| false)),
                // Coracle itself gives these answers. It may be silent while it is away, but never wrong.
                scope.spawn(|| keep_looking(&served, &is_over, Result::is_err)),
            ];
            let restarted = restart_in_every_way(k, hosts, &served);
            is_over.store(true, Ordering::Relaxed);

            let seen = watchers.map(|watcher| watcher.join().map_err(|_| anyhow!("a client panicked")).flatten());
            let failures = seen.into_iter().chain([restarted]).filter_map(Result::err);
            let failures = Vec::from_iter(failures.map(|failure| format!("{failure:#}")));
            ensure!(failures.is_empty(), "{}", failures.join("; "));
            Ok(())
        })?;

        connections.into_iter().try_for_each(|connection| finish(connection).map(drop))
    })
}

fn restart_in_every_way(k: &Kubectl, hosts: &mut [Host], served: &[View]) -> anyhow::Result<()> {
    for is_killed in [false, true] {
        for host in hosts.iter_mut() {
            let what = format!("{} {}", host.name, if is_killed { "is killed" } else { "restarts" });
            step(&what, || restart(host, is_killed).and_then(|()| is_back(k, host, served)))?;
        }
    }
    step("the agent starts without a server, right after a new pod", || start_alone(k, hosts))?;
    hosts[0].relaunch()?;
    step("the server returns", || hosts.iter().try_for_each(|host| is_back(k, host, served)))
}

fn is_back(k: &Kubectl, host: &Host, served: &[View]) -> anyhow::Result<()> {
    heartbeat(k, &host.name)?;
    eventually(|| host.run("curl -sSf -m 3 http://127.0.0.1:10256/healthz"))?;
    served.iter().try_for_each(|view| eventually(|| view.check(view.look())))
}

/// The agent has had no time to save the pod's address.
fn start_alone(k: &Kubectl, hosts: &mut [Host]) -> anyhow::Result<()> {
    create_pod(k, "late", "app: guarded", "agent-1", "")?;
    k.run("wait --for=condition=Ready pod/late")?;
    let address = address_of(k, "late")?;
    hosts.iter_mut().try_for_each(Host::kill)?;

    let mut views = policy_views(hosts, "late", address)?;
    let to_service = || get(at("10.43.0.82", 8002)?, "client");
    views.push(View::expect(
        "late at a Service".into(),
        network(hosts, "late")?,
        &address.ip().to_string(),
        to_service,
    ));
    hosts[1].relaunch()?;
    eventually(|| hosts[1].run("curl -sSf -m 3 http://127.0.0.1:10256/healthz"))?;

    let end = Instant::now() + WITHOUT_SERVER;
    while Instant::now() < end {
        views.iter().try_for_each(|view| view.check(view.look()))?;
    }
    Ok(())
}

type Answer = anyhow::Result<String>;

/// A question from one network, and its answer before the restarts.
struct View {
    what: String,
    /// The directory in `/proc` of a process in that network.
    from: PathBuf,
    ask: Box<dyn Fn() -> Answer + Sync>,
    before: String,
}

impl View {
    fn expect(what: String, from: PathBuf, before: &str, ask: impl Fn() -> Answer + Sync + 'static) -> Self {
        Self { what, from, ask: Box::new(ask), before: before.to_owned() }
    }

    fn record(what: String, from: &Path, ask: impl Fn() -> Answer + Sync + 'static) -> anyhow::Result<Self> {
        let mut view = Self::expect(what, from.to_owned(), "", ask);
        view.before = eventually(|| view.look()).with_context(|| view.what.clone())?;
        Ok(view)
    }

    fn look(&self) -> Answer {
        traffic::from(&self.from, || (self.ask)())
    }

    fn check(&self, answer: Answer) -> anyhow::Result<()> {
        let answer = answer.with_context(|| self.what.clone())?;
        ensure!(answer == self.before, "{}: {answer:?} instead of {:?}", self.what, self.before);
        Ok(())
    }
}

fn keep_looking(views: &[View], is_over: &AtomicBool, is_excused: fn(&Answer) -> bool) -> anyhow::Result<()> {
    while !is_over.load(Ordering::Relaxed) {
        for view in views {
            let answer = view.look();
            if !is_excused(&answer) {
                view.check(answer)?;
            }
        }
        // It only leaves CPU time to the cluster.
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

fn deploy(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<()> {
    k.apply(include_str!("unnoticed.yaml"))?;
    for ((name, role, node), port) in CLIENTS.into_iter().zip(9000..) {
        let ports = format!("{{containerPort: 8080, hostPort: {port}}}");
        create_pod(k, name, &format!("app: web, role: {role}"), node, &ports)?;
    }
    create_pod(k, "guarded", "app: guarded", "agent-1", "")?;
    k.run("wait --for=condition=Ready pod --all")?;

    // Rules that still change would move the clients.
    for host in hosts {
        eventually(|| {
            let rules = host.run("nft list table ip coracle_proxy")?;
            ensure!(rules.matches("set affinity-").count() == CLIENTS.len(), "{} lacks endpoints", host.name);
            let names = (0..60).map(|_| get(at(&host.address, 8000)?, "hostname"));
            ensure!(names.collect::<anyhow::Result<BTreeSet<_>>>()?.len() == CLIENTS.len(), "a pod is missing");
            Ok(())
        })?;
    }
    Ok(())
}

fn create_pod(k: &Kubectl, name: &str, labels: &str, node: &str, ports: &str) -> anyhow::Result<()> {
    k.apply(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, labels: {{name: {name}, {labels}}}}}\nspec:\n  nodeName: {node}\n  \
         containers: [{{name: main, image: 'coracle.invalid/web:v1', ports: [{ports}]}}]\n"
    ))
    .map(drop)
}

/// What the kernel answers alone, and so without any gap.
fn steady_views(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<Vec<View>> {
    let mut views = policy_views(hosts, "guarded", address_of(k, "guarded")?)?;
    views.iter().try_for_each(|view| eventually(|| view.check(view.look())))?;

    let (server, agent) = (&hosts[0].address, &hosts[1].address);
    let mut clients = vec![("outside", PathBuf::from("/proc/self"))];
    for (name, ..) in CLIENTS {
        clients.push((name, network(hosts, name)?));
    }
    for (client, from) in clients {
        let is_pod = client != "outside";
        let sticky = if is_pod { at("10.43.0.81", 80)? } else { at(server, 30_081)? };
        let mut questions = vec![
            ("session affinity", sticky, "hostname"),
            ("the source at a node port", at(agent, 30_082)?, "client"),
            ("the source at a load balancer", at(agent, 8002)?, "client"),
            ("the source at a host port", at(server, 9002)?, "client"),
        ];
        if is_pod {
            questions.push(("the source at a cluster IP", at("10.43.0.82", 8002)?, "client"));
        }
        for (what, to, path) in questions {
            views.push(View::record(format!("{what} from {client}"), &from, move || get(to, path))?);
        }

        let to = if is_pod { at("10.43.0.80", 8000)? } else { at(server, 8000)? };
        let socket = traffic::from(&from, || Ok(UdpSocket::bind("0.0.0.0:0")?))?;
        views.push(View::record(format!("a UDP flow from {client}"), &from, move || exchange(&socket, to))?);
    }
    Ok(views)
}

fn policy_views(hosts: &[Host], name: &str, to: SocketAddr) -> anyhow::Result<Vec<View>> {
    let view = |(client, role, _)| {
        let (what, from) = (format!("{name} from {client}"), network(hosts, client)?);
        Ok(match role {
            "friend" => View::expect(what, from, name, move || get(to, "hostname")),
            _ => View::expect(what, from, "blocked", move || match TcpStream::connect_timeout(&to, BLOCKED_AFTER) {
                Ok(_) => Ok("open".to_owned()),
                Err(error) if error.kind() == ErrorKind::TimedOut => Ok("blocked".to_owned()),
                Err(error) => Err(error.into()),
            }),
        })
    };
    CLIENTS.into_iter().map(view).collect()
}

/// Begins requests that last for the whole scenario. Their views keep adding to a header.
fn open_connections(hosts: &[Host], views: &mut Vec<View>) -> anyhow::Result<Vec<TcpStream>> {
    let mut connections = Vec::new();
    for (from, to) in [
        (PathBuf::from("/proc/self"), at(&hosts[0].address, 30_080)?),
        (PathBuf::from("/proc/self"), at(&hosts[1].address, 9000)?),
        (network(hosts, "near-stranger")?, at("10.43.0.82", 8002)?),
        (network(hosts, "far-stranger")?, at("10.43.0.82", 8002)?),
    ] {
        let connection = traffic::from(&from, || begin(to, "hostname"))?;
        let writer = connection.try_clone()?;
        let write = move || Ok((&writer).write_all(b"a").map(|()| "open".to_owned())?);
        views.push(View::expect(format!("a connection to {to}"), from, "open", write));
        connections.push(connection);
    }
    Ok(connections)
}

fn served_views(hosts: &[Host]) -> anyhow::Result<Vec<View>> {
    let gateway = at(&hosts[0].address, 80)?;
    let ask = move || get(gateway, "hostname");
    let mut views = vec![View::expect("the gateway".into(), "/proc/self".into(), "near-friend", ask)];
    for client in ["near-friend", "far-friend"] {
        for (name, address) in [
            ("web.default.svc.cluster.local.", "10.43.0.80"),
            ("nas.lan.", "192.0.2.5"),
            ("agent-1.", &hosts[1].address),
        ] {
            let ask = move || Ok(traffic::look_up(name, DNS_LIMIT)?.join(" "));
            views.push(View::expect(format!("{name} from {client}"), network(hosts, client)?, address, ask));
        }
    }

    views.iter().try_for_each(|view| eventually(|| view.check(view.look())))?;
    Ok(views)
}

fn network(hosts: &[Host], pod: &str) -> anyhow::Result<PathBuf> {
    let process = hosts.iter().flat_map(pod_processes).find(|process| process.pod == pod);
    Ok(process.with_context(|| format!("{pod} does not run"))?.proc_dir)
}

fn address_of(k: &Kubectl, pod: &str) -> anyhow::Result<SocketAddr> {
    at(&k.run(&format!("get pod {pod} -o jsonpath={{.status.podIP}}"))?, 8080)
}

fn at(ip: &str, port: u16) -> anyhow::Result<SocketAddr> {
    Ok(SocketAddr::new(ip.parse()?, port))
}

/// The answer for a path of `web.example`; for `client`, without the port.
fn get(to: SocketAddr, path: &str) -> Answer {
    let answer = finish(begin(to, path)?)?;
    Ok(if path == "client" { client_address(&answer) } else { answer })
}

/// Sends a request up to the middle of its last header.
fn begin(to: SocketAddr, path: &str) -> anyhow::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&to, traffic::LIMIT).with_context(|| format!("connecting to {to}"))?;
    stream.set_read_timeout(Some(ANSWER_LIMIT))?;
    stream
        .write_all(format!("GET /{path} HTTP/1.1\r\nHost: web.example\r\nConnection: close\r\nFill: a").as_bytes())?;
    Ok(stream)
}

/// Returns the body, or the status line of a failure.
fn finish(mut stream: TcpStream) -> Answer {
    let mut response = String::new();
    stream.write_all(b"\r\n\r\n")?;
    stream.read_to_string(&mut response)?;

    let line = if response.starts_with("HTTP/1.1 200") { response.lines().last() } else { response.lines().next() };
    Ok(line.context("the connection ends without an answer")?.to_owned())
}

fn exchange(socket: &UdpSocket, to: SocketAddr) -> Answer {
    let mut answer = [0; 100];
    socket.set_read_timeout(Some(ANSWER_LIMIT))?;
    socket.send_to(b"answers", to)?;
    let size = socket.recv(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer[..size]).into_owned())
}
