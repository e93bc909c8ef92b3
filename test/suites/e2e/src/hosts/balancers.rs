//! Services of type LoadBalancer on two nodes. The test itself is the client outside the cluster.

use anyhow::ensure;

use super::scenarios::explained;
use super::together::{client_address, hosts, start, step};
use super::{GATEWAY, Host};
use crate::host::shell;
use crate::kubectl::{Kubectl, eventually};

pub const WEB: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  nodeName: agent-1
  terminationGracePeriodSeconds: 0
  containers: [{name: main, image: 'coracle.invalid/web:v1'}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
";

/// With `externalTrafficPolicy: Local`, the pod's node answers for an address from the pool.
fn follows_a_pod(k: &Kubectl, server: &Host) -> anyhow::Result<()> {
    const CHOSEN: &str = "172.30.8.210";
    k.run("delete service web late api health")?;
    server.coracle(&format!("settings set load-balancer-addresses={CHOSEN}"))?;

    let local = WEB.replace("{type:", &format!("{{externalTrafficPolicy: Local, loadBalancerIP: {CHOSEN}, type:"));
    for node in ["agent-1", "server-1"] {
        k.apply(&local.replace("agent-1", node))?;
        step(node, || sees_the_client(CHOSEN))?;
        k.run("delete pod web")?;
    }
    Ok(())
}

pub fn serve() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        start(hosts, 1, "")?;
        let k = hosts[0].kubectl()?;
        k.apply(WEB)?;
        step("every node serves a Service", || every_node(&k, hosts))?;
        step("local traffic keeps its source", || local_traffic(&k, hosts))?;
        step("a port belongs to one Service", || {
            expose(&k, "late", 80)?;
            complaint(&k, "late", "port 80/TCP of the nodes is taken by the older Service default/web")
        })?;
        step("ports of the cluster are refused", || {
            expose(&k, "api", 6443)?;
            complaint(&k, "api", "port 6443/TCP of the nodes is used by the cluster itself")?;
            expose(&k, "health", 10256)?;
            complaint(&k, "health", "port 10256/TCP of the nodes is used by the cluster itself")
        })?;
        step("another type gives the port away", || {
            k.run("patch service web --type=merge -p '{\"spec\":{\"type\":\"ClusterIP\"}}'")?;
            has_addresses(&k, "web", &[])?;
            has_addresses(&k, "late", hosts)
        })?;
        step("a chosen address follows its pod", || follows_a_pod(&k, &hosts[0]))
    })
}

fn expose(k: &Kubectl, name: &str, port: u16) -> anyhow::Result<()> {
    k.run(&format!("expose pod web --name={name} --type=LoadBalancer --port={port} --target-port=8080")).map(drop)
}

/// Waits until the Service has the addresses of exactly these hosts.
fn has_addresses(k: &Kubectl, service: &str, hosts: &[Host]) -> anyhow::Result<()> {
    let expected: Vec<&str> = hosts.iter().map(|host| host.address.as_str()).collect();
    let line = format!("get service {service} -o 'jsonpath={{.status.loadBalancer.ingress[*].ip}}'");
    k.until(&line, |text| text.split_whitespace().eq(expected.iter().copied())).map(drop)
}

/// Waits for an Event about the Service, which then has no address.
fn complaint(k: &Kubectl, service: &str, expected: &str) -> anyhow::Result<()> {
    let line = format!("get events --field-selector=involvedObject.name={service} -o 'jsonpath={{.items[*].message}}'");
    k.until(&line, |text| text.contains(expected))?;
    has_addresses(k, service, &[])
}

/// The address of every node leads to the pod: from outside, from every node, and from a pod.
fn every_node(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<()> {
    has_addresses(k, "web", hosts)?;
    k.run("wait --for=condition=Ready pod/web")?;
    for host in hosts {
        let url = format!("http://{}/hostname", host.address);
        let curl = format!("curl -sS -m 5 {url}");
        let reached = |answer: String| {
            ensure!(answer.lines().any(|line| line == "web"), "{url} answers {answer:?}");
            Ok(())
        };
        eventually(|| reached(shell(&curl)?))?;
        for from in hosts {
            eventually(|| reached(from.run(&curl)?))?;
        }
        eventually(|| reached(k.run(&format!("exec web -- /web get {url}"))?))?;
    }
    Ok(())
}

/// With `externalTrafficPolicy: Local` only the pod's node is announced, and the pod sees the client's address.
fn local_traffic(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<()> {
    k.run("patch service web --type=merge -p '{\"spec\":{\"externalTrafficPolicy\":\"Local\"}}'")?;
    has_addresses(k, "web", &hosts[1..2])?;
    sees_the_client(&hosts[1].address)
}

fn sees_the_client(address: &str) -> anyhow::Result<()> {
    eventually(|| {
        let seen = client_address(&shell(&format!("curl -sS -m 5 http://{address}/client"))?);
        ensure!(seen == GATEWAY, "the pod sees {seen:?}, not {GATEWAY}");
        Ok(())
    })
}
