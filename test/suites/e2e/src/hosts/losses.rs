//! Hosts that lose power while the others continue.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::Host;
use super::scenarios::{explained, wait_nodes};
use super::together::{hosts, start, step};
use crate::kubectl::{Kubectl, eventually};

/// Time for the remaining servers to accept writes and run their controllers again. It is generous, because all hosts
/// and the load share one machine.
const WRITES_LIMIT: Duration = Duration::from_secs(15);
const LOOPS_LIMIT: Duration = Duration::from_secs(20);

/// The first of three servers leads the store and the controllers. It loses power and comes back.
pub fn a_server() -> anyhow::Result<()> {
    explained(hosts(3, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 3, ""))?;
        let first = hosts[0].kubectl()?;
        let k = hosts[1].kubectl()?;
        k.run("create deployment web --image=coracle.invalid/web:v1 --replicas=4")?;
        k.run("expose deployment web --port=80 --target-port=8080")?;
        k.run("rollout status deployment/web")?;
        first.run("create configmap before")?;
        let restarts = containers(&k, "agent-1")?;
        ensure!(restarts.contains("containerd://"), "no container runs on the agent");

        hosts[0].power_off()?;
        step("writes go on", || writes_go_on(&k))?;
        step("loops go on", || loops_go_on(&k))?;
        k.run("get configmap before")?;
        agent_goes_on(&k, &hosts[3])?;
        ensure!(containers(&k, "agent-1")? == restarts, "containers of an agent were touched");

        let again = hosts[0].launched().to_owned();
        hosts[0].launch(&again)?;
        step("the server is back", || {
            first.until_ok("get configmap after -o name")?;
            let count = hosts.len();
            wait_nodes(&first, hosts, count)
        })
    })
}

/// A single pod on the agent.
pub const ALONE: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeName: agent-1
      containers:
      - {name: main, image: 'coracle.invalid/web:v1'}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
";

/// The only server loses power. The agent's pods keep running, restart when they exit, and resolve names.
pub fn every_server() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 1, ""))?;
        let k = hosts[0].kubectl()?;
        k.apply(ALONE)?;
        k.run("wait --for=condition=Available deployment/web")?;
        let pod = k.run("get pods -l app=web -o 'jsonpath={.items[0].status.podIP}'")?;
        let own_name = format!("http://{pod}:8080/get?http://web.default.svc.cluster.local/hostname");
        let name = eventually(|| hosts[1].run(&format!("curl -sSf -m 3 {own_name}")))?;

        hosts[0].power_off()?;
        let again = hosts[1].run(&format!("curl -sSf -m 3 {own_name}"))?;
        ensure!(again == name, "{again:?} answers, not {name:?}");
        // The response may be lost when the process ends.
        let _ = hosts[1].run(&format!("curl -sS -m 3 http://{pod}:8080/exit/3"));
        step("its container is started again", || {
            eventually(|| hosts[1].run(&format!("curl -sSf -m 3 {own_name}"))).map(drop)
        })?;

        let launched = hosts[0].launched().to_owned();
        hosts[0].launch(&launched)?;
        step("the server hears of it", || {
            let line = "get pods -l app=web -o 'jsonpath={.items[*].status.containerStatuses[*].restartCount}'";
            k.until(line, |restarts| restarts == "1")?;
            wait_nodes(&k, hosts, 2)
        })?;
        super::life::an_agent_starts_alone(hosts)
    })
}

fn writes_go_on(k: &Kubectl) -> anyhow::Result<()> {
    testkit::timed("the first write", WRITES_LIMIT, || k.create_config_map(testkit::HANG_LIMIT, "after"))
}

/// A new Deployment gets its pods, so the controllers and the scheduler work on another server.
fn loops_go_on(k: &Kubectl) -> anyhow::Result<()> {
    k.run("create deployment new --image=coracle.invalid/web:v1 --replicas=3")?;
    let line = "get pods -l app=new -o 'jsonpath={.items[*].spec.nodeName}'";
    testkit::timed("scheduling", LOOPS_LIMIT, || k.until(line, |nodes| nodes.split_whitespace().count() == 3)).map(drop)
}

/// The agent's pods respond, and its heartbeats arrive through the remaining servers.
fn agent_goes_on(k: &Kubectl, agent: &Host) -> anyhow::Result<()> {
    let address = k.run("get service web -o 'jsonpath={.spec.clusterIP}'")?;
    // Endpoints on the dead host remain until the cluster notices. The others respond.
    eventually(|| agent.run(&format!("curl -sS -m 1 http://{address}/hostname")))?;
    let line = format!("-n kube-node-lease get lease {} -o 'jsonpath={{.spec.renewTime}}'", agent.name);
    let before = k.run(&line)?;
    let begun = Instant::now();
    k.until(&line, |now| now != before).context("the agent's heartbeat")?;
    println!("  the agent's heartbeat: {:.1} s", begun.elapsed().as_secs_f64());
    let pod = k.run(&format!(
        "get pods -A --field-selector spec.nodeName={} -o 'jsonpath={{.items[0].metadata.name}}'",
        agent.name
    ))?;
    ensure!(k.run(&format!("exec {pod} -- hostname"))?.trim() == pod, "exec on the agent");
    Ok(())
}

/// Returns a node's containers with their start times, so that a replaced container is noticed.
pub fn containers(k: &Kubectl, node: &str) -> anyhow::Result<String> {
    k.run(&format!(
        "get pods -l app=web --field-selector spec.nodeName={node} \
         -o 'jsonpath={{range .items[*].status.containerStatuses[*]}}{{.containerID}} {{.restartCount}} {{end}}'"
    ))
}
