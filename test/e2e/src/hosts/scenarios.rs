//! What the scenarios with several hosts share. Each starts with fresh hosts.

use std::time::Duration;

use anyhow::ensure;

use super::Host;
use crate::kubectl::{Kubectl, eventually};

pub type Scenario = fn() -> anyhow::Result<()>;

const READY: Duration = Duration::from_secs(90);

/// Waits until this many nodes are Ready.
pub fn wait_nodes(k: &Kubectl, hosts: &mut [Host], count: usize) -> anyhow::Result<()> {
    let line = "get nodes -o 'jsonpath={.items[*].status.conditions[?(@.type==\"Ready\")].status}'";
    let outcome = eventually(READY, || {
        let statuses = k.run(line)?;
        ensure!(statuses.split(' ').filter(|s| *s == "True").count() == count, "nodes are {statuses:?}");
        k.run("get serviceaccount default")?;
        Ok(())
    });
    for host in hosts {
        host.check_alive()?;
    }
    outcome
}

/// Runs a scenario, and prints the state of its hosts if it fails.
pub fn explained(mut hosts: Vec<Host>, scenario: impl FnOnce(&mut [Host]) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let outcome = scenario(&mut hosts);
    if outcome.is_err() {
        explain(&hosts);
    }
    outcome
}

/// Prints objects and the ends of the logs.
pub fn explain(hosts: &[Host]) {
    if let Ok(k) = hosts[0].kubectl() {
        for line in ["get nodes,pods -A -o wide", "get events -A --sort-by=.metadata.creationTimestamp"] {
            let output = k.run(&format!("--request-timeout=10s {line}"));
            println!("--- kubectl {line}\n{}", output.unwrap_or_else(|error| format!("{error:#}")));
        }
    }
    for host in hosts {
        println!("--- {} ({})\n{}", host.name, host.address, host.log_tail(15));
    }
}

/// Two independent clusters of one server each, which share only the switch.
pub fn apart() -> anyhow::Result<()> {
    let hosts = vec![Host::start("one", 1)?, Host::start("two", 2)?];
    explained(hosts, |hosts| {
        for host in hosts.iter_mut() {
            host.launch("server")?;
        }
        for number in 0..2 {
            let k = hosts[number].kubectl()?;
            wait_nodes(&k, &mut hosts[number..=number], 1)?;
            k.run("create deployment web --image=coracle.invalid/web:v1 --replicas=2")?;
        }
        for host in hosts.iter() {
            let k = host.kubectl()?;
            k.run("wait --for=condition=Available deployment/web --timeout=60s")?;
            ensure!(
                k.run("get nodes -o name")?.trim() == format!("node/{}", host.name),
                "the node has the host's name"
            );
            let ip = k.run("get pods -l app=web -o 'jsonpath={.items[0].status.podIP}'")?;
            let answer = host.run(&format!("curl -s -m 3 http://{ip}:8080/hostname"))?;
            ensure!(answer.starts_with("web-"), "the host does not reach its pod: {answer}");
        }
        // Killing one host does not affect the other.
        hosts[0].power_off()?;
        let k = hosts[1].kubectl()?;
        k.run("delete pod -l app=web --wait=false")?;
        k.run("wait --for=condition=Available deployment/web --timeout=60s")?;
        Ok(())
    })
}
