//! Fields of pods that few manifests use: limits of the whole pod, restart rules, variables from files, unusual probes.

use anyhow::ensure;

use super::in_namespace;
use crate::cluster::Cluster;

pub fn take_effect(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "fields", |cluster| {
        let k = &cluster.kubectl;
        let get = |pod: &str, path: &str| format!("-n fields get pod {pod} -o 'jsonpath={path}'");
        k.apply(include_str!("pod_fields.yaml"))?;
        k.until(&get("pod-limit", "{..state.terminated.exitCode}"), |code| code == "137")?;
        k.until(&get("restarts", "{.status.phase}"), |phase| phase == "Succeeded")?;
        let restarts = k.run(&get("restarts", "{..restartCount}"))?;
        ensure!(restarts == "1 1 1", "the containers were restarted {restarts} times");
        // It ends when the sandbox's first process has reaped its orphan.
        k.until(&get("orphan", "{.status.phase}"), |phase| phase == "Succeeded")?;
        k.run("-n fields wait --for=condition=Ready pod/probes")?;
        // Readiness probes go on while the pod stops.
        k.run("-n fields delete pod probes --wait=false")?;
        k.run("-n fields wait --for=condition=Ready=False pod/probes")?;
        k.run("-n fields delete pod probes --grace-period=1").map(drop)
    })
}
