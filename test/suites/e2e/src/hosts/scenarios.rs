//! What the scenarios with several hosts share. Each starts with fresh hosts.

use anyhow::ensure;
use serde_json::Value;
use testkit::HANG_LIMIT;

use super::Host;
use crate::kubectl::{Kubectl, items};

pub type Scenario = fn() -> anyhow::Result<()>;

/// Waits until this many nodes are Ready and take pods. Fails as soon as one of the hosts' processes has ended.
pub fn wait_nodes(k: &Kubectl, hosts: &mut [Host], count: usize) -> anyhow::Result<()> {
    wait_ready_nodes(k, count, || hosts.iter_mut().try_for_each(Host::check_alive))
}

/// The same with any check of the processes.
pub fn wait_ready_nodes(
    k: &Kubectl,
    count: usize,
    mut check_alive: impl FnMut() -> anyhow::Result<()> + Send,
) -> anyhow::Result<()> {
    k.observe(HANG_LIMIT, "get nodes -o json", |nodes| match check_alive() {
        Ok(()) => are_ready(&serde_json::from_str(&nodes?)?, count).map(Ok),
        // Waiting longer is useless.
        ended => Ok(ended),
    })??;

    k.until_ok("get serviceaccount default -o name")?;
    check_alive()
}

fn are_ready(nodes: &Value, count: usize) -> anyhow::Result<()> {
    let has = |list: &Value, wanted: &dyn Fn(&Value) -> bool| list.as_array().is_some_and(|all| all.iter().any(wanted));
    let is_ready =
        |node: &&Value| has(&node["status"]["conditions"], &|it| it["type"] == "Ready" && it["status"] == "True");
    let ready: Vec<&Value> = items(nodes).iter().filter(is_ready).collect();
    let names: Vec<&Value> = ready.iter().map(|node| &node["metadata"]["name"]).collect();
    ensure!(ready.len() == count, "the Ready nodes are {names:?}");

    // A controller removes it a moment after the node is Ready.
    let is_tainted = |node: &&Value| has(&node["spec"]["taints"], &|it| it["key"] == "node.kubernetes.io/not-ready");
    ensure!(!ready.iter().any(is_tainted), "one of {names:?} is still tainted as not ready");
    Ok(())
}

/// Deletes the pods of the Deployment `web`, and waits until as many new ones are ready, and the old ones are gone.
pub fn replace_web_pods(k: &Kubectl) -> anyhow::Result<()> {
    let line =
        "get pods -l app=web -o 'jsonpath={.items[*].metadata.name};{.items[*].status.containerStatuses[0].ready}'";
    let before = k.run(line)?;
    let old: Vec<&str> = before.split(';').next().unwrap_or_default().split_whitespace().collect();
    ensure!(!old.is_empty(), "there is no pod to replace");

    k.run("delete pod -l app=web --wait=false")?;
    k.until(line, |now| !old.iter().any(|pod| now.contains(pod)) && now.matches("true").count() == old.len()).map(drop)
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
    if hosts[0].kubeconfig().exists()
        && let Ok(k) = hosts[0].kubectl()
    {
        for line in ["get nodes,pods -A -o wide", "get events -A --sort-by=.metadata.creationTimestamp"] {
            let output = k.run(&format!("--request-timeout=10s {line}"));
            println!("--- kubectl {line}\n{}", output.unwrap_or_else(|error| format!("{error:#}")));
        }
    }
    for host in hosts {
        println!("--- {} ({})\n{}", host.name, host.address, host.log_tail(15));
    }
}
