//! The rows in which the application has one pod, on the machine that loses power.

use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use e2e::hosts::application::{LOAD_BALANCER_IP, VIP, pod_processes};
use e2e::hosts::{Host, traffic};
use e2e::kubectl::eventually;
use serde_json::{Value, json};
use testkit::Wait;

use super::AFTERWARDS;

/// Longer than Kubernetes' grace period and default toleration together.
const PATIENCE: Duration = Duration::from_secs(400);

#[derive(Clone, Copy)]
pub enum Workload {
    Deployment,
    StatefulSet { has_permit: bool },
}

/// Replaces the pods of the Deployment `web` with one pod on this machine. Nothing ties the pod to the machine.
pub fn install(workload: Workload, hosts: &[Host], machine: usize) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    let web: Value = serde_json::from_str(&k.run("get deployment web -o json")?)?;
    let mut single = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "single"},
        "spec": {"replicas": 1, "selector": web["spec"]["selector"], "template": web["spec"]["template"]},
    });
    if let Workload::StatefulSet { has_permit } = workload {
        single["kind"] = json!("StatefulSet");
        if has_permit {
            single["metadata"]["annotations"] = json!({"coracle.io/failover": "permit"});
        }
    }
    k.run("delete deployment web --cascade=foreground")?;
    let others = format!("-l kubernetes.io/hostname!={}", hosts[machine].name);
    k.run(&format!("cordon {others}"))?;
    k.apply(&single.to_string())?;
    eventually(answers)?;
    k.run(&format!("uncordon {others}"))?;
    let is_placed = pod_processes(&hosts[machine]).iter().any(|process| process.pod.starts_with("single-"));
    ensure!(is_placed, "the pod runs on another machine");
    if matches!(workload, Workload::StatefulSet { has_permit: true }) {
        k.until("get events --field-selector reason=PermitGranted -o name", |events| !events.is_empty())?;
    }
    Ok(())
}

fn answers() -> anyhow::Result<()> {
    traffic::ask(LOAD_BALANCER_IP, 80).and_then(|_| traffic::ask(VIP, 80)).map(drop)
}

/// Waits until the application has answered for a while. The clients' requests show if it never does.
pub fn wait_for_return() {
    if Wait::polling().within(PATIENCE).until_blocking(answers).is_ok() {
        sleep(AFTERWARDS);
    }
}
