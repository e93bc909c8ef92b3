//! Permits in an administrator's day: they come and go without a restart of the pod, and outlast maintenance.
//! `test/suites/chaos` has the faults.

use std::time::Duration;

use anyhow::ensure;

use super::Host;
use super::application::pod_processes;
use super::scenarios::explained;
use super::stateful::{WORKLOAD, until_running};
use super::together::{hosts, start, step};
use crate::kubectl::{Kubectl, eventually};

const RECORD: &str = r"get node agent-1 -o 'jsonpath={.metadata.annotations.coracle\.io/permits}'";
/// Longer than a permit and the timer in the kernel together.
pub(super) const BEYOND_A_PERMIT: Duration = Duration::from_secs(21);

fn until_event(k: &Kubectl, pod: &str, reason: &str, words: &str) -> anyhow::Result<()> {
    let line =
        format!("get events --field-selector=involvedObject.name={pod},reason={reason} -o jsonpath={{..message}}");
    k.until(&line, |messages| messages.contains(words)).map(drop)
}

/// Starts a pod without a controller, and waits until it runs with a permit.
pub(super) fn run_with_permit(k: &Kubectl, pod: &str, node: &str) -> anyhow::Result<()> {
    let place = format!(r#"'--overrides={{"spec": {{"nodeName": "{node}"}}}}'"#);
    k.run(&format!("run {pod} --image=coracle.invalid/web:v1 --annotations=coracle.io/failover=permit {place}"))?;
    until_event(k, pod, "PermitGranted", "has a permit")?;
    k.run(&format!("wait --for=condition=Ready pod/{pod}")).map(drop)
}

fn until_covered(k: &Kubectl) -> anyhow::Result<()> {
    k.until(RECORD, |record| record.contains("Granted") && record.contains("Network")).map(drop)
}

fn until_no_guard(host: &Host) -> anyhow::Result<()> {
    eventually(|| {
        ensure!(host.guard().is_none(), "a guard runs");
        Ok(())
    })
}

/// Runs `work`. Then the pods must keep their processes and their network for longer than a permit.
fn undisturbed(hosts: &mut [Host], work: impl FnOnce(&mut [Host]) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let before = pod_processes(&hosts[3]);
    let address = hosts[0].kubectl()?.run("get pod db-0 -o jsonpath={.status.podIP}")?;
    work(hosts)?;
    // Only time can show that nothing happens.
    std::thread::sleep(BEYOND_A_PERMIT);
    ensure!(pod_processes(&hosts[3]) == before, "a pod was stopped");
    hosts[3].run(&format!("curl --silent --fail --max-time 3 http://{address}:8080/hostname")).map(drop)
}

fn restart_and_rotate(hosts: &mut [Host]) -> anyhow::Result<()> {
    for host in hosts.iter_mut() {
        host.terminate()?;
        host.relaunch()?;
        if host.name.starts_with("server") {
            super::joining::wait_members(host, 3)?;
        }
    }
    hosts[0].coracle("certificate rotate-ca").map(drop)
}

/// A pod that would need a watchdog runs without a permit if its namespace forbids resets, or its host has none.
fn refuse(k: &Kubectl) -> anyhow::Result<()> {
    k.run("annotate namespace default coracle.io/failover=none")?;
    let pod = r#"{"spec": {"nodeName": "server-1", "hostNetwork": true}}"#;
    k.run(&format!(
        "run host --image=coracle.invalid/web:v1 --annotations=coracle.io/failover=permit '--overrides={pod}'"
    ))?;
    until_event(k, "host", "PermitRefused", "may not reset machines")?;
    k.run("wait --for=condition=Ready pod/host")?;
    ensure!(!k.run("get events")?.contains("/run/no-watchdog"), "the node has tried its watchdog");

    k.run("annotate namespace default coracle.io/failover-")?;
    until_event(k, "host", "PermitRefused", "/run/no-watchdog")?;
    k.run("delete pod host --grace-period=1").map(drop)
}

/// The pod is replaced while Coracle is away, as by a restore.
fn replace_unseen(k: &Kubectl, agent: &mut Host) -> anyhow::Result<()> {
    let before = pod_processes(agent);
    agent.terminate()?;
    k.run("delete pod db-0 --force")?;
    let successor = r"get pod db-0 -o 'jsonpath={.spec.nodeName},{.metadata.annotations.coracle\.io/failover}'";
    k.until(successor, |found| found == "agent-1,permit")?;
    agent.relaunch()?;
    let running = eventually(|| {
        let running = pod_processes(agent);
        ensure!(running.iter().any(|process| !before.contains(process)), "the successor has not started");
        Ok(running)
    })?;
    ensure!(running.len() == 1, "both pods run: {running:?}");
    k.run("wait --for=condition=Ready pod/db-0").map(drop)
}

pub fn follow_the_administrator() -> anyhow::Result<()> {
    explained(hosts(3, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 3, ""))?;
        let k = hosts[0].kubectl()?;
        step("a pod that cannot be stopped is refused", || refuse(&k))?;
        k.run("cordon server-1 server-2 server-3")?;
        k.apply(&WORKLOAD.replace("KIND", "StatefulSet").replace("APP", "db"))?;
        k.run("rollout status statefulset/db")?;
        step("a running pod gets a permit, and outlasts restarts and new CAs", || {
            undisturbed(hosts, |hosts| {
                k.run("annotate namespace default coracle.io/failover=permit")?;
                until_event(&k, "db-0", "PermitGranted", "after 15 s")?;
                restart_and_rotate(hosts)
            })
        })?;
        let k = hosts[0].kubectl()?;
        step("a disarmed node keeps its pod during a cut", || {
            undisturbed(hosts, |hosts| {
                k.run("annotate node --all coracle.io/disarm-permits=true")?;
                until_event(&k, "db-0", "PermitRefused", "disarmed")?;
                until_no_guard(&hosts[3])?;
                hosts[3].unplug()
            })?;
            hosts[3].plug_in()
        })?;
        step("an armed node stops it without a quorum, and starts it again", || {
            k.run("annotate node --all coracle.io/disarm-permits-")?;
            until_covered(&k)?;
            let uid = k.run("get pod db-0 -o jsonpath={.metadata.uid}")?;
            hosts[1..3].iter_mut().try_for_each(Host::kill)?;
            until_running(&hosts[3], &[])?;
            hosts[1..3].iter_mut().try_for_each(Host::relaunch)?;
            until_running(&hosts[3], &["db"])?;
            k.until("get pod db-0 -o jsonpath={..restartCount},{..ready}", |status| status == "1,true")?;
            ensure!(k.run("get pod db-0 -o jsonpath={.metadata.uid}")? == uid, "the pod was replaced");
            Ok(())
        })?;
        step("a successor on the same node waits for the old pod", || replace_unseen(&k, &mut hosts[3]))?;
        step("without the annotation, nothing is left", || {
            undisturbed(hosts, |hosts| {
                k.run("annotate namespace default coracle.io/failover-")?;
                k.until("get nodes,pods -o jsonpath={..annotations}", |all| {
                    !all.contains("permits") && !all.contains("failover")
                })?;
                hosts.iter().try_for_each(until_no_guard)
            })
        })?;

        k.run("delete statefulset db --cascade=foreground")?;
        k.run("delete events --field-selector=reason=PermitGranted")?;
        outlast_a_restore(hosts)
    })
}

/// The snapshot has the pod on the server. Its successor runs on an agent that hears nothing of the restore, because its
/// Coracle is stopped. That agent's guard still reads a granted record, for another pod.
fn outlast_a_restore(hosts: &mut [Host]) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    k.run("annotate namespace default coracle.io/failover=permit")?;
    for (app, node) in [("db", "server-1"), ("other", "agent-1")] {
        k.run("cordon server-1 server-2 server-3 agent-1")?;
        k.run(&format!("uncordon {node}"))?;
        k.apply(&WORKLOAD.replace("KIND", "StatefulSet").replace("APP", app))?;
        until_event(&k, &format!("{app}-0"), "PermitGranted", "after 15 s")?;
    }
    let saved = hosts[0].coracle("snapshot save")?;

    k.run("delete pod db-0")?;
    k.until(RECORD, |record| record.matches("Network").count() == 2)?;
    until_running(&hosts[3], &["db", "other"])?;

    step("the restored pod starts after its successor has ended", || {
        for host in hosts.iter_mut().rev() {
            host.kill()?;
        }
        hosts[0].coracle(&format!("snapshot restore {}", saved.split_whitespace().next().unwrap_or_default()))?;
        hosts[0].relaunch()?;

        until_running(&hosts[0], &["db"])?;
        let others = pod_processes(&hosts[3]);
        ensure!(others.iter().all(|process| process.pod != "db-0"), "the pod runs twice: {others:?}");
        until_event(&k, "db-0", "PermitDelayed", "was restored")
    })
}
