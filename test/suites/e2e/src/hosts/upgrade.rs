//! Three servers and an agent move from the last release to this build, one at a time and under writes.

use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use hyper::Method;

use super::application::{SERVERS, leader};
use super::cluster_settings::restart;
use super::together::{hosts, start, step};
use super::tunnels::{CLOSE_KUBELET, run_pods, streams_pass};
use super::volumes::application::Application;
use super::{GATEWAY, Host, explained, s3};
use crate::host::{binary, previous_binary};
use crate::http::Target;
use crate::kubectl::eventually;

const PODS: [&str; 2] = ["server-1", "agent-1"];
const EXTERNAL_IP: &str = "172.30.8.113";
const API_ADDRESSES: &str = "get endpointslice kubernetes -o jsonpath={.endpoints[*].addresses[0]}";
const CONTAINERS: &str = "get pods -A -o jsonpath={..containerID}";
/// The upgrade changes none of these answers.
const LASTING: [&str; 4] = [
    CONTAINERS,
    API_ADDRESSES,
    "get pods -A -o jsonpath={..podIP}",
    "get nodes -o jsonpath={.items[*].status.addresses[*].address}",
];
const BETWEEN_WRITES: Duration = Duration::from_millis(200);
const WRITE_PATIENCE: Duration = Duration::from_secs(10);

pub fn rolls() -> anyhow::Result<()> {
    let Some(old) = previous_binary() else { return Ok(()) };
    let all = hosts(3, 1)?;
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    let (_, recipient) = s3::recovery_key("upgrade.key")?;

    explained(all, |hosts| {
        step("the last release runs", || start_old(hosts, &old, &(bucket.settings("one") + &recipient)))?;
        let k = hosts[0].kubectl()?;
        let before = LASTING.iter().map(|line| k.until_ok(line)).collect::<anyhow::Result<Vec<_>>>()?;

        under_writes(hosts, |hosts| upgrade_all(hosts, &old))?;

        for (line, before) in LASTING.iter().zip(&before) {
            k.until(line, |now| now == before).with_context(|| format!("before the upgrade: {before}"))?;
        }
        ensure!(!k.run("get nodes -o json")?.contains("behind-nat"), "a firewall counts as a NAT");
        let status = eventually(|| hosts[0].coracle("status"))?;
        ensure!(status.contains("server server-2 uses true as disable-snapshots"), "{status}");

        step("backups go on without the server whose file has them", || {
            hosts[0].terminate()?;
            eventually(|| hosts[2].coracle("volume backup -A")).map(drop)
        })
    })
}

/// The servers' files differ, and only its tunnel leads to the agent's kubelet.
fn start_old(hosts: &mut [Host], old: &Path, bucket: &str) -> anyhow::Result<()> {
    hosts[0].write("etc/config.yaml", &format!("{bucket}\nvolume-backups: true\nlog-archive: true\n"))?;
    hosts[1].write("etc/config.yaml", "disable-snapshots: true\ndisable-admission-plugins: PodSecurity\n")?;
    hosts[2].write("etc/config.yaml", &format!("node-external-ip: {EXTERNAL_IP}\n"))?;
    hosts[2].run(&format!("ip address add {EXTERNAL_IP}/24 dev eth0"))?;
    hosts[3].run(CLOSE_KUBELET)?;
    for host in &mut *hosts {
        old.clone_into(&mut host.program);
    }
    start(hosts, SERVERS, "")?;

    let k = hosts[0].kubectl()?;
    run_pods(&k, &PODS)?;
    k.run("expose pod server-1 --name=web --port=8080")?;
    Application::start(hosts, "shop", "local-path", &["data"])?;
    k.until(CONTAINERS, |ids| ids.split(' ').count() == PODS.len() + 1)?;
    k.until(API_ADDRESSES, |addresses| addresses.split(' ').count() == SERVERS)?;

    // The rotation erases the log, so a server that joins later needs a snapshot of the leader.
    for line in ["settings set snapshot-retention=9", "secrets-encrypt rotate-keys", "volume backup -A"] {
        hosts[0].run(&format!("{} {line}", old.display()))?;
    }
    Ok(())
}

fn upgrade_all(hosts: &mut [Host], old: &Path) -> anyhow::Result<()> {
    upgrade_server(&mut hosts[1])?;
    step("an old server leads", || led_by_another(hosts, 1, &binary()))?;

    upgrade_server(&mut hosts[0])?;
    hosts[3].terminate()?;
    hosts[3].program = binary();
    hosts[3].relaunch()?;
    step("a new server leads", || led_by_another(hosts, 2, old))?;

    upgrade_server(&mut hosts[2])?;
    step("all are new", || all_serve(hosts))
}

fn upgrade_server(server: &mut Host) -> anyhow::Result<()> {
    server.program = binary();
    restart(server)
}

/// Only the server at the position `follower` runs `program`. A blank server with that program joins for a while.
fn led_by_another(hosts: &mut [Host], follower: usize, program: &Path) -> anyhow::Result<()> {
    if eventually(|| leader(&hosts[0]))? == follower {
        restart(&mut hosts[follower])?;
    }
    all_serve(hosts)?;

    let mut blank = Host::start(&format!("blank-{follower}"), 30 + u8::try_from(follower)?)?;
    program.clone_into(&mut blank.program);
    let join = format!("-s https://{}:6443 -t {}", hosts[0].address, hosts[0].token()?);
    blank.launch(&format!("server --disable-agent --non-voting {join}"))?;
    blank.kubectl()?.until_ok("get --raw /readyz").with_context(|| blank.log_tail(15))?;
    stores_agree(&hosts[0], SERVERS + 1)?;

    ensure!(eventually(|| leader(&hosts[0]))? != follower, "{} has taken the lead", hosts[follower].name);
    hosts[0].coracle(&format!("server remove {}", blank.name)).map(drop)
}

fn stores_agree(server: &Host, count: usize) -> anyhow::Result<()> {
    eventually(|| {
        let status: serde_json::Value = serde_json::from_str(&server.coracle("store status -o json")?)?;
        let members = status["members"].as_array().into_iter().flatten();
        let digests: Vec<&str> = members.filter_map(|member| member["digest"].as_str()).collect();
        ensure!(digests.len() == count && digests.iter().all(|digest| *digest == digests[0]), "{status}");
        Ok(())
    })
}

/// Each server has its settings, takes a write and reaches the kubelets. A pod finds one of another node by name.
fn all_serve(hosts: &[Host]) -> anyhow::Result<()> {
    let keys =
        ["snapshot-retention", "volume-backups", "log-archive", "disable-snapshots", "disable-admission-plugins"];
    let settings = ["9,true,true,false,", "9,true,true,true,PodSecurity", "9,true,true,false,"];
    for (server, expected) in hosts.iter().zip(settings) {
        let k = server.kubectl()?;
        eventually(|| streams_pass(&k, &PODS))?;
        k.feed("create -f -", r#"{"apiVersion": "v1", "kind": "Secret", "metadata": {"generateName": "write-"}}"#)?;

        let values = keys.iter().map(|key| server.coracle(&format!("settings --get {key}")));
        let values = values.collect::<anyhow::Result<Vec<_>>>()?.join(",");
        ensure!(values == expected, "{} has {values} for {keys:?}", server.name);
    }

    let request = "exec agent-1 -- /web get http://web.default.svc.cluster.local:8080/hostname";
    hosts[0].kubectl()?.until(request, |answer| answer.contains("server-1")).map(drop)
}

/// Afterwards, every server has every write that one of them has acknowledged.
fn under_writes(hosts: &mut [Host], work: impl FnOnce(&mut [Host]) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let targets = hosts[..SERVERS].iter().map(Host::target).collect::<anyhow::Result<Vec<_>>>()?;
    let (running, done) = mpsc::channel();
    let writer = std::thread::spawn(move || keep_writing(&targets, &done));
    let outcome = work(hosts);
    drop(running);
    let written = outcome.and(writer.join().map_err(|_| anyhow!("the writer panicked"))?)?;
    println!("  {} writes were acknowledged", written.len());

    for server in &hosts[..SERVERS] {
        ensure!(written.iter().any(|name| name.starts_with(&server.name)), "{} has taken no write", server.name);
        let stored = server.kubectl()?.until_ok("get configmaps -o name")?;
        let lost: Vec<_> = written.iter().filter(|name| !stored.contains(&format!("/{name}\n"))).collect();
        ensure!(lost.is_empty(), "{} lacks {lost:?}", server.name);
    }
    stores_agree(&hosts[0], SERVERS)
}

/// Creates ConfigMaps at the servers in turn, and returns the names of the acknowledged ones. Only one server is away at
/// a time, so a client that turns to the next one loses no request.
fn keep_writing(servers: &[Target], done: &Receiver<()>) -> anyhow::Result<Vec<String>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut written = Vec::new();
    let mut has_failed = false;
    for (number, server) in servers.iter().cycle().enumerate() {
        if done.recv_timeout(BETWEEN_WRITES) != Err(RecvTimeoutError::Timeout) {
            break;
        }

        let name = format!("{}-{number}", server.name);
        let body = serde_json::json!({"metadata": {"name": name}}).to_string();
        let write = async {
            let mut connection = server.connect().await?;
            connection.call(Method::POST, "/api/v1/namespaces/default/configmaps", body).await
        };
        let outcome = runtime.block_on(async { tokio::time::timeout(WRITE_PATIENCE, write).await? });
        let has_failed_before = std::mem::replace(&mut has_failed, outcome.is_err());
        match outcome {
            Ok(_) => written.push(name),
            Err(error) if has_failed_before => return Err(error.context(format!("{name} fails after another server"))),
            Err(_) => {}
        }
    }
    Ok(written)
}
