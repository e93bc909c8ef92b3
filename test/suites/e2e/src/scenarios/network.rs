//! Services, DNS, and connections to machines outside the cluster.

use std::collections::BTreeSet;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};

use super::in_namespace;
use crate::cluster::Cluster;
use crate::families::at;
use crate::host::{self, node_ip, outside_ip};
use crate::kubectl::{Kubectl, eventually};

const CLIENT: &str = "
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: default}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - {name: main, image: 'coracle.invalid/web:v1', env: [{name: WEB_LISTEN, value: '9090'}]}
";

/// Runs a command in the client pod until its output is as expected.
fn in_pod(k: &Kubectl, command: &str, good: impl Fn(&str) -> bool + Sync) -> anyhow::Result<String> {
    k.until(&format!("-n default exec client -- {command}"), good)
}

pub fn names(cluster: &mut Cluster) -> anyhow::Result<()> {
    let k = cluster.kubectl.clone();
    k.apply(CLIENT)?;
    k.run("create deployment web --image=coracle.invalid/web:v1 --replicas=2")?;
    k.run("expose deployment web --port=80 --target-port=8080")?;
    k.run("wait --for=condition=Available deployment/web")?;
    k.run("wait --for=condition=Ready pod/client")?;

    let ip = k.run("get service web -o 'jsonpath={.spec.clusterIP}'")?;
    in_pod(&k, "nslookup web.default.svc.cluster.local", |text| text.contains(&ip))?;
    for name in ["web", "web.default", "web.default.svc.cluster.local"] {
        in_pod(&k, &format!("/web get http://{name}/hostname"), |text| text.contains("web-"))?;
    }
    let backends = pods(&k, "app=web")?;
    let mut seen = BTreeSet::new();
    eventually(|| {
        let answer = k.run("exec client -- /web get http://web/hostname")?;
        seen.insert(answer.trim().lines().last().unwrap_or_default().to_owned());
        ensure!(seen == backends, "only {seen:?} of {backends:?} answered");
        Ok(())
    })?;
    let server = k.run("get service kubernetes -n default -o 'jsonpath={.spec.clusterIP}'")?;
    in_pod(&k, "nslookup kubernetes.default.svc.cluster.local", |text| text.contains(&server))?;
    outside(&k)?;
    host_reaches(&k, &ip)?;
    k.run("delete pod client --grace-period=0 --force")?;
    k.run("delete service,deployment web")?;
    Ok(())
}

/// A machine outside the cluster responds to a pod. It sees the node's address, because it has no route to pod
/// addresses.
fn outside(k: &Kubectl) -> anyhow::Result<()> {
    let mut server = neighbour()?;
    let outcome =
        in_pod(k, &format!("/web get http://{}/client", at(outside_ip(), 8088)), |text| text.contains(node_ip()));
    server.kill()?;
    server.wait()?;
    outcome.map(drop)
}

/// Starts the test image's web server on the machine outside.
fn neighbour() -> anyhow::Result<Child> {
    let dir = host::work_dir().join("neighbour");
    std::fs::create_dir_all(&dir)?;
    let program = std::env::var("CORACLE_WEB_BINARY").context("CORACLE_WEB_BINARY is not set; use hack/test")?;
    let child = Command::new("ip")
        .args(["netns", "exec", "outside", &program])
        .env("WEB_LISTEN", "8088")
        .stdout(Stdio::null())
        .spawn()?;
    Ok(child)
}

fn host_reaches(k: &Kubectl, cluster_ip: &str) -> anyhow::Result<()> {
    let address = at(cluster_ip, 80);
    let answer = host::shell(&format!("curl -g -s -m 60 http://{address}/hostname"))?;
    ensure!(answer.starts_with("web-"), "the node does not reach the ClusterIP: {answer}");
    k.run("scale deployment web --replicas=0")?;
    // Without endpoints, a connection is refused at once and does not hang.
    let refused = eventually(|| {
        let line = format!("curl -g -s -m 3 -o /dev/null http://{address}/");
        let status = Command::new("curl").args(line.split(' ').skip(1)).status()?;
        ensure!(status.code() == Some(7), "curl ended with {status}");
        Ok(())
    });
    k.run("scale deployment web --replicas=1")?;
    refused
}

pub fn affinity_and_headless(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "affinity", |cluster| {
        let k = &cluster.kubectl;
        k.run("-n affinity create deployment web --image=coracle.invalid/web:v1 --replicas=3")?;
        k.run("-n affinity expose deployment web --port=80 --target-port=8080 --type=NodePort --session-affinity=ClientIP")?;
        k.run("-n affinity expose deployment web --name=direct --port=80 --target-port=8080 --cluster-ip=None")?;
        k.run("-n affinity wait --for=condition=Available deployment/web")?;
        let port = k.run("-n affinity get service web -o 'jsonpath={.spec.ports[0].nodePort}'")?.parse()?;
        let ask = |limit: u32| host::shell(&format!("curl -g -s -m {limit} http://{}/hostname", at(node_ip(), port)));
        let first = eventually(|| ask(3))?;
        for _ in 0..20 {
            ensure!(ask(60)? == first, "affinity did not hold");
        }
        let addresses = k.run("-n affinity get pods -l app=web -o 'jsonpath={.items[*].status.podIP}'")?;
        k.run("-n affinity run client --image=coracle.invalid/busybox:test --command -- sleep 3600")?;
        k.run("-n affinity wait --for=condition=Ready pod/client")?;
        k.until("-n affinity exec client -- nslookup direct.affinity.svc.cluster.local", |text| {
            addresses.split(' ').all(|address| text.contains(address))
        })?;
        Ok(())
    })
}

fn pods(k: &Kubectl, selector: &str) -> anyhow::Result<BTreeSet<String>> {
    let output = k.run(&format!("get pods -l {selector} -o 'jsonpath={{.items[*].metadata.name}}'"))?;
    Ok(output.split_whitespace().map(str::to_owned).collect())
}
