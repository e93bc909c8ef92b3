//! What a machine on the nodes' link reaches: of a default cluster, behind a firewall, and after the loss of all rules.

use std::collections::BTreeSet;
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::application::pod_processes;
use super::remedies::{follow, only, until_clean};
use super::scenarios::explained;
use super::together::{hosts, start, step};
use super::{Host, traffic};
use crate::host::{binary, previous_binary, repository};
use crate::kubectl::{Kubectl, eventually};

const OBJECTS: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: main, image: 'coracle.invalid/web:v1', ports: [{containerPort: 8080, hostPort: 8081}]}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, clusterIP: 10.43.0.80, selector: {app: web}, ports: [{port: 8000, targetPort: 8080, nodePort: 30080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 8000}}}}
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: more}
spec: {cidrs: [10.44.0.0/24]}
";
const IN_FURTHER_RANGE: &str = "{apiVersion: v1, kind: Service, metadata: {name: more},
  spec: {clusterIP: 10.44.0.80, selector: {app: web}, ports: [{port: 8000, targetPort: 8080}]}}";
const PUBLISHED: [u16; 3] = [8000, 8081, 30_080];
/// A program of the machine, which is neither Coracle nor a pod.
const DATABASE: u16 = 9999;

pub fn reach_only_published_ports() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        let (k, neighbour) = step("pods answer", || deploy(hosts))?;
        step("a default cluster shows the manual's ports", || shows_the_table(hosts, &neighbour))?;
        step("the inside is closed", || hosts.iter().try_for_each(|host| is_closed(&k, host, &neighbour)))?;
        step("an isolated pod gets no broadcasts", || broadcasts(&k, &hosts[1]))?;
        step("the firewall wins", || firewall_wins(&k, &mut hosts[0], &neighbour))?;
        step("the loss of all rules opens nothing", || rules_are_lost(hosts, &neighbour))?;
        step("a routed network gets in", || routed(hosts, &neighbour))?;
        step("a removed network stays out", || removed(&k, hosts, &neighbour))
    })
}

/// The last release has let the neighbour in, and has opened the firewall.
pub fn are_named_by_an_upgrade() -> anyhow::Result<()> {
    let Some(previous) = previous_binary() else {
        testkit::skip("the upgrade: CORACLE_PREVIOUS_BINARY is not set");
        return Ok(());
    };
    explained(hosts(1, 0)?, |hosts| {
        hosts[0].program.clone_from(&previous);
        close_firewall(&hosts[0])?;
        let (k, neighbour) = deploy(hosts)?;
        let server = &mut hosts[0];
        let _database = listen(server)?;
        route_by(&neighbour, server)?;
        eventually(|| ask(&neighbour, "10.43.0.80", 8000))?;
        eventually(|| ask(&neighbour, &server.address, 8000))?;
        ensure!(pod_connects(server, DATABASE), "the last release keeps pods from the database");

        let mut search = server.command(&binary());
        let said = search.args(["installer", "name-closed"]).arg(&previous).output()?;
        let said = String::from_utf8_lossy(&[said.stdout, said.stderr].concat()).into_owned();
        for text in
            [&format!("--routed-networks={}", neighbour.address), "TCP 8000 of Service", "--dport 8081", "--dport 9999"]
        {
            ensure!(said.contains(text), "{text:?} is not in: {said}");
        }

        server.terminate()?;
        server.program = binary();
        server.relaunch()?;
        only(server, "server-1", "PublishedPortsClosed", "TCP 8000")?;
        is_closed(&k, server, &neighbour)?;
        ensure!(!pod_connects(server, DATABASE), "the rule of the last release stays");
        ensure!(
            server.run("grep -rx 1 /proc/sys/net/ipv4/conf --include=route_localnet").is_err(),
            "route_localnet stays on"
        );
        eventually(|| ask(server, "127.0.0.1", 30_080)).map(drop)
    })
}

/// Returns the neighbour too.
fn deploy(hosts: &mut [Host]) -> anyhow::Result<(Kubectl, Host)> {
    start(hosts, 1, "")?;
    let k = hosts[0].kubectl()?;
    k.apply(OBJECTS)?;
    eventually(|| k.apply(IN_FURTHER_RANGE))?;
    for host in &*hosts {
        for port in PUBLISHED {
            eventually(|| ask(host, "127.0.0.1", port))?;
        }
        eventually(|| ask(host, "10.44.0.80", 8000))?;
    }
    eventually(|| ask(&hosts[0], &hosts[0].address, 80))?;
    Ok((k, Host::start("neighbour", 20)?))
}

fn ask(client: &Host, address: &str, port: u16) -> anyhow::Result<String> {
    traffic::from(&client.proc_dir(), || traffic::ask(address, port))
}

fn route_by(neighbour: &Host, node: &Host) -> anyhow::Result<()> {
    neighbour.run(&format!("ip route replace 10.40.0.0/13 via {}", node.address)).map(drop)
}

fn look(neighbour: &Host, arguments: &str) -> anyhow::Result<BTreeSet<String>> {
    let script = repository().join("test/suites/machine/neighbour.py");
    Ok(neighbour
        .run(&format!("/usr/bin/python3 {} {arguments}", script.display()))?
        .lines()
        .map(str::to_owned)
        .collect())
}

fn shows_the_table(hosts: &[Host], neighbour: &Host) -> anyhow::Result<()> {
    let page = repository().join("docs/reference/security.md");
    for (host, role) in hosts.iter().zip(["server", "agent"]) {
        let mut listed = look(neighbour, &format!("table {} {role}", page.display()))?;
        listed.extend(PUBLISHED.map(|port| format!("TCP {port}")));
        let found = look(neighbour, &format!("scan 1-65535 {}", host.address))?;
        ensure!(found == listed, "the {role} answers at {found:?}, and the manual lists {listed:?}");
    }
    Ok(())
}

/// Nothing answers at the addresses of pods, of Services and of the nodes' own devices.
fn is_closed(k: &Kubectl, router: &Host, neighbour: &Host) -> anyhow::Result<()> {
    route_by(neighbour, router)?;
    let named = k.run("get pods,services -A -o 'jsonpath={..status.podIP} {..spec.clusterIP}'")?.replace("None", "");
    let found =
        look(neighbour, &format!("scan 53,80,443,6443,8000,8080,10053,10250 {named} 10.42.0.0 10.42.0.1 10.42.1.1"))?;
    ensure!(found.is_empty(), "through {}, the neighbour reaches {found:?}", router.name);
    Ok(())
}

fn broadcasts(k: &Kubectl, node: &Host) -> anyhow::Result<()> {
    let on_node = format!(r#"{{"spec":{{"nodeName":"{}","terminationGracePeriodSeconds":0}}}}"#, node.name);
    k.run(&format!("run listener --image=coracle.invalid/web:v1 --overrides='{on_node}'"))?;
    k.run("wait --for=condition=Ready pod/listener")?;
    let pod =
        |start: &str| pod_processes(node).into_iter().find(|one| one.pod.starts_with(start)).context("no such pod");
    let receiver = traffic::from(&pod("listener")?.proc_dir, || Ok(UdpSocket::bind("0.0.0.0:5000")?))?;
    let sender = traffic::from(&pod("web")?.proc_dir, || Ok(UdpSocket::bind("0.0.0.0:0")?))?;
    receiver.set_read_timeout(Some(Duration::from_millis(300)))?;
    receiver.join_multicast_v4(&[239, 1, 1, 1].into(), &[0; 4].into())?;
    sender.set_broadcast(true)?;
    let arrive = |expected: bool| {
        for to in ["10.42.1.255:5000", "255.255.255.255:5000", "239.1.1.1:5000"] {
            sender.send_to(b"hi", to)?;
            ensure!(receiver.recv(&mut [0; 2]).is_ok() == expected, "a datagram to {to}: {}", !expected);
        }
        Ok(())
    };

    eventually(|| arrive(true))?;
    for spec in
        ["{matchLabels: {run: listener}}, policyTypes: [Ingress]", "{matchLabels: {app: web}}, policyTypes: [Egress]"]
    {
        k.apply(&format!("{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: deny}}, spec: {{podSelector: {spec}}}}}"))?;
        eventually(|| arrive(false))?;
        k.run("delete networkpolicy deny")?;
        eventually(|| arrive(true))?;
    }
    k.run("delete pod listener").map(drop)
}

/// It admits only the other node.
fn close_firewall(server: &Host) -> anyhow::Result<()> {
    for rule in [
        "-i lo",
        "-m conntrack --ctstate ESTABLISHED,RELATED",
        "-s 172.30.8.21",
        "-p tcp -m multiport --dports 80,443,6443",
    ] {
        server.run(&format!("iptables -A INPUT {rule} -j ACCEPT"))?;
    }
    ["INPUT", "FORWARD"].iter().try_for_each(|chain| server.run(&format!("iptables -P {chain} DROP")).map(drop))
}

fn listen(host: &Host) -> anyhow::Result<TcpListener> {
    traffic::from(&host.proc_dir(), || Ok(TcpListener::bind(("0.0.0.0", DATABASE))?))
}

fn pod_connects(host: &Host, port: u16) -> bool {
    let connect =
        || Ok(std::net::TcpStream::connect_timeout(&format!("{}:{port}", host.address).parse()?, traffic::LIMIT)?);
    pod_processes(host).iter().any(|pod| pod.pod.starts_with("web") && traffic::from(&pod.proc_dir, connect).is_ok())
}

fn firewall_wins(k: &Kubectl, server: &mut Host, neighbour: &Host) -> anyhow::Result<()> {
    let _database = listen(server)?;
    close_firewall(server)?;
    let found = only(server, "server-1", "PublishedPortsClosed", "TCP 8000 of Service default/web")?;
    let scan = format!("scan 80,8000,8081,{DATABASE},10250,30080 {}", server.address);
    ensure!(look(neighbour, &scan)?.into_iter().eq(["TCP 80"]), "a closed port answers");

    let on_host = r#"{"spec":{"nodeName":"server-1","hostNetwork":true,"terminationGracePeriodSeconds":0}}"#;
    k.run(&format!("run on-host --image=coracle.invalid/web:v1 --port=8080 --overrides='{on_host}'"))?;
    for port in [80, 6443, 8000, 8080, 10_250] {
        eventually(|| {
            pod_connects(server, port).then_some(()).with_context(|| format!("pods do not reach port {port}"))
        })?;
    }
    let pod = pod_processes(server).into_iter().find(|pod| pod.pod.starts_with("web")).context("no pod runs")?;
    eventually(|| traffic::from(&pod.proc_dir, || traffic::resolves("web", "10.43.0.80")))?;
    ensure!(!pod_connects(server, DATABASE), "a pod reaches a closed port of the machine");
    k.run("delete pod on-host")?;

    follow(server, &found.remedy, "iptables")?;
    until_clean(server)?;
    ensure!(look(neighbour, &scan)?.into_iter().eq(["TCP 80", "TCP 8000", "TCP 8081"]), "the remedy opens other ports");

    // Docker drops only what the machine forwards, and means no port of a Service by that.
    server.run("iptables -P INPUT ACCEPT")?;
    eventually(|| ask(neighbour, &server.address, 30_080))?;
    server.run("iptables -P FORWARD ACCEPT").map(drop)
}

fn rules_are_lost(hosts: &mut [Host], neighbour: &Host) -> anyhow::Result<()> {
    let pods = hosts[0].kubectl()?.run("get pods -o jsonpath={..status.podIP}")?;
    hosts[1].kill()?;
    hosts[1].run("nft flush ruleset")?;
    route_by(neighbour, &hosts[1])?;
    let found = look(neighbour, &format!("scan 8080 {pods}"))?;
    ensure!(found.is_empty(), "the neighbour reaches {found:?}");
    ensure!(
        hosts[1].run("grep -rx 1 /proc/sys/net/ipv4/conf --include=route_localnet").is_err(),
        "route_localnet is on"
    );
    hosts[1].relaunch()
}

fn routed(hosts: &[Host], neighbour: &Host) -> anyhow::Result<()> {
    hosts[0].coracle(&format!("settings set routed-networks={}", neighbour.address))?;
    let pods = hosts[0].kubectl()?.run("get pods -o jsonpath={..status.podIP}")?;
    for router in hosts {
        route_by(neighbour, router)?;
        for (address, port) in
            pods.split(' ').map(|pod| (pod, 8080)).chain([("10.43.0.80", 8000), ("10.44.0.80", 8000)])
        {
            eventually(|| ask(neighbour, address, port))?;
        }
    }
    Ok(())
}

fn removed(k: &Kubectl, hosts: &[Host], neighbour: &Host) -> anyhow::Result<()> {
    hosts[0].coracle("settings unset routed-networks")?;
    for router in hosts {
        eventually(|| is_closed(k, router, neighbour))?;
        eventually(|| ask(router, "10.44.0.80", 8000))?;
    }
    Ok(())
}
