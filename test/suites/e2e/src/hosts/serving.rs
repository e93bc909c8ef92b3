//! A node serves Services and names while its Coracle, another machine or the server is away.

use std::collections::BTreeSet;
use std::net::{TcpListener, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use testkit::Wait;

use super::application::{CLUSTER_IP, pod_processes};
use super::scenarios::explained;
use super::together::{hosts, start, step};
use super::{Host, traffic};
use crate::kubectl::{Kubectl, eventually};

/// Shorter than the time after which the control plane gives up a node.
const LIMIT: Duration = Duration::from_secs(30);

const WEB: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {automountServiceAccountToken: false, containers: [{name: main, image: 'coracle.invalid/web:v1'}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {clusterIP: 10.43.0.80, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
";

pub fn goes_on() -> anyhow::Result<()> {
    explained(hosts(1, 2)?, |hosts| {
        step("nodes are Ready", || start(hosts, 1, ""))?;
        let [server, agent, _] = hosts else { unreachable!("there are three hosts") };
        let k = server.kubectl()?;
        k.apply(WEB)?;
        step("all pods answer", || serves(agent, 3))?;
        dns_endpoints(&k, 3)?;
        let port_53 =
            traffic::from(&network(agent), || Ok((UdpSocket::bind("[::]:53")?, TcpListener::bind("[::]:53")?)))?;

        step("a restart drops no query", || restart(&k, agent))?;
        drop(port_53);
        ignores_strangers(server)?;
        agent.signal("STOP")?;
        step("others answer for a frozen Coracle", || serves(agent, 3))?;
        serves(server, 3)?;
        agent.signal("CONT")?;
        agent.run("nft flush ruleset")?;
        step("removed rules return", || serves(agent, 3))?;

        server.switch_off()?;
        step("a dead machine leaves the Service", || serves(agent, 2))?;
        agent.reboot()?;
        agent.relaunch()?;
        step("a node serves after a reboot without a server", || serves(agent, 2))?;
        server.boot()?;
        server.relaunch()?;
        step("the machine returns", || serves(agent, 3))?;
        step("DNS can be left out", || without_dns(&k, server, agent))
    })
}

fn network(host: &Host) -> PathBuf {
    format!("/proc/{}", host.holder.id()).into()
}

fn pod(host: &Host) -> anyhow::Result<PathBuf> {
    Ok(pod_processes(host).pop().context("no pod runs")?.proc_dir)
}

/// Waits until the host's pod resolves the Service, and so many pods answer a series of requests without a failure.
fn serves(host: &Host, pods: usize) -> anyhow::Result<()> {
    let ask = |_| traffic::resolves("web", CLUSTER_IP).and_then(|()| traffic::ask(CLUSTER_IP, 80));
    Wait::polling().within(LIMIT).until_blocking(|| {
        let names: BTreeSet<String> = traffic::from(&pod(host)?, || (0..40).map(ask).collect())?;
        ensure!(names.len() == pods, "{names:?} answer");
        Ok(())
    })
}

fn dns_endpoints(k: &Kubectl, count: usize) -> anyhow::Result<()> {
    let line = "-n kube-system get endpointslices -l kubernetes.io/service-name=kube-dns -o jsonpath={..nodeName}";
    k.within(LIMIT, line, |nodes| nodes.split_whitespace().count() == count).map(drop)
}

/// The endpoint of kube-dns answers a node's address, and no unknown one.
fn ignores_strangers(server: &Host) -> anyhow::Result<()> {
    traffic::from(&network(server), || {
        let stranger = UdpSocket::bind("127.0.0.2:0")?;
        let node = UdpSocket::bind((server.address.as_str(), 0))?;
        for socket in [&stranger, &node] {
            socket.send_to(&[0; 12], "10.42.0.1:10053")?;
        }
        node.set_read_timeout(Some(LIMIT))?;
        node.recv(&mut [0; 512]).context("DNS does not answer a node")?;
        stranger.set_nonblocking(true)?;
        ensure!(stranger.recv(&mut [0; 512]).is_err(), "DNS answers a stranger");
        Ok(())
    })
}

/// The pods of an agent without DNS use the Service. A server without DNS removes it.
fn without_dns(k: &Kubectl, server: &mut Host, agent: &mut Host) -> anyhow::Result<()> {
    let disable = |host: &mut Host, parts: &str| {
        host.terminate()?;
        host.launch(&format!("{} --disable={parts}", host.launched()))
    };
    k.run("-n kube-system delete service kube-dns")?;
    disable(agent, "dns")?;
    k.until("get node agent-1 -o jsonpath={.status.conditions[*].type}", |types| !types.contains("DNS"))?;
    dns_endpoints(k, 2)?;
    serves(agent, 3)?;
    ensure!(!agent.run("nft list tables")?.contains("coracle_dns"), "the rules of DNS stay");
    disable(server, "dns,proxy")?;
    eventually(|| {
        ensure!(!server.run("nft list tables")?.contains("coracle_proxy"), "the rules of Services stay");
        Ok(())
    })?;
    k.until("-n kube-system get services,endpointslices -o name", |names| !names.contains("kube-dns")).map(drop)
}

/// A pod asks without a pause while Coracle restarts. At first another program has the port of its DNS server.
fn restart(k: &Kubectl, agent: &mut Host) -> anyhow::Result<()> {
    let pod = pod(agent)?;
    let on_host = network(agent);
    let condition = |status| k.run(&format!("wait node/agent-1 --for=condition=DNSUnavailable={status}"));
    std::thread::scope(|scope| {
        let (running, done) = std::sync::mpsc::channel::<()>();
        let asking = scope.spawn(move || {
            traffic::from(&pod, move || {
                while done.recv_timeout(Duration::from_millis(2)) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                    traffic::resolves("web", CLUSTER_IP)?;
                }
                Ok(())
            })
        });
        agent.terminate()?;
        let taken = traffic::from(&on_host, || Ok(UdpSocket::bind("0.0.0.0:10053")?))?;
        agent.relaunch()?;
        condition("True")?;
        k.until("get events --field-selector reason=DNSUnavailable", |events| events.contains(":10053"))?;
        dns_endpoints(k, 2)?;
        drop(taken);
        condition("False")?;
        dns_endpoints(k, 3)?;
        drop(running);
        asking.join().map_err(|_| anyhow!("the client panicked"))?
    })
}
