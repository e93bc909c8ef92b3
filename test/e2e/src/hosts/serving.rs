//! A node serves Services and names while its Coracle, another machine or the server is away.

use std::collections::BTreeSet;
use std::net::{TcpListener, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};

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
    spec: {containers: [{name: main, image: 'docker.io/coracle/web:v1'}]}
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
        let on_host = PathBuf::from(format!("/proc/{}", agent.pid()));
        let port_53 = traffic::from(&on_host, || Ok((UdpSocket::bind("[::]:53")?, TcpListener::bind("[::]:53")?)))?;

        step("a restart drops no query", || restart(&k, agent))?;
        drop(port_53);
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
        step("the machine returns", || serves(agent, 3))
    })
}

fn pod(host: &Host) -> anyhow::Result<PathBuf> {
    Ok(pod_processes(host).pop().context("no pod runs")?.proc_dir)
}

/// Waits until the host's pod resolves the Service, and so many pods answer a series of requests without a failure.
fn serves(host: &Host, pods: usize) -> anyhow::Result<()> {
    let ask = |_| traffic::resolves("web", CLUSTER_IP).and_then(|()| traffic::ask(CLUSTER_IP, 80));
    eventually(LIMIT, || {
        let names: BTreeSet<String> = traffic::from(&pod(host)?, || (0..40).map(ask).collect())?;
        ensure!(names.len() == pods, "{names:?} answer");
        Ok(())
    })
}

fn dns_endpoints(k: &Kubectl, count: usize) -> anyhow::Result<()> {
    let line = "-n kube-system get endpointslices -l kubernetes.io/service-name=kube-dns -o jsonpath={..nodeName}";
    k.until(LIMIT, line, |nodes| nodes.split_whitespace().count() == count).map(drop)
}

/// A pod asks without a pause while Coracle restarts. At first another program has the port of its DNS server.
fn restart(k: &Kubectl, agent: &mut Host) -> anyhow::Result<()> {
    let (pod, on_host) = (pod(agent)?, PathBuf::from(format!("/proc/{}", agent.holder.id())));
    let condition = |status| k.run(&format!("wait node/agent-1 --for=condition=DNSUnavailable={status} --timeout=30s"));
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
        k.until(LIMIT, "get events --field-selector reason=DNSUnavailable", |events| events.contains(":10053"))?;
        dns_endpoints(k, 2)?;
        drop(taken);
        condition("False")?;
        dns_endpoints(k, 3)?;
        drop(running);
        asking.join().map_err(|_| anyhow!("the client panicked"))?
    })
}
