//! What collectors and dashboards find at the endpoints for metrics.

mod names;

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use self::names::AbsentNames;
use super::claims::{claim, fresh_directory};
use super::in_namespace;
use crate::cluster::Cluster;
use crate::kubectl::{Kubectl, eventually};
use crate::resolver::{FORWARDED_NAME, OutsideResolver};

const NODE: &str = "/api/v1/nodes/node-1/proxy";
/// It has everything for which the summary has a key.
const POD: &str = "
---
apiVersion: v1
kind: Pod
metadata: {name: steady, namespace: metrics}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: scratch, emptyDir: {}}, {name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - name: steady
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'dd if=/dev/zero of=/scratch/file bs=1M count=3; touch /tmp/written; exec sleep 3600']
    resources: {limits: {memory: 64Mi}}
    volumeMounts: [{name: scratch, mountPath: /scratch}, {name: data, mountPath: /data}]
";

pub fn all(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "metrics", |cluster| {
        let k = &cluster.kubectl;
        let source = format!("hostPath: {{path: '{}'}}", fresh_directory("metrics")?.display());
        k.apply(&(claim("metrics", "data", &source) + POD))?;
        k.run("-n metrics wait --for=condition=Ready pod/steady")?;
        k.until_ok("-n metrics exec steady -- ls /tmp/written")?;
        containers(k)?;

        // Some metrics begin with the first event that they count.
        let resolver = OutsideResolver::start(("127.0.0.1", 0))?;
        k.apply(&resolver.manifest()?)?;
        let lookup = format!("-n metrics exec steady -- nslookup -type=a {FORWARDED_NAME}");
        let asked = k.until(&lookup, |it| it.contains("127.0.0.1"));
        k.run("-n kube-system delete configmap coredns-custom")?;
        asked?;
        k.run("get componentstatuses")?;

        let absent = AbsentNames::read()?;
        absent.check_metrics(|path| k.run(&format!("get --raw {}", path.replace("node", NODE))))?;
        eventually(|| summary(k, &absent))?;
        k.run("delete persistentvolume metrics-data --wait=false").map(drop)
    })
}

/// The path that kube-prometheus uses.
fn containers(k: &Kubectl) -> anyhow::Result<()> {
    let wanted = |line: &&str| {
        line.starts_with("container_memory_working_set_bytes{container=\"steady\"")
            && line.contains(",image=\"coracle.invalid/busybox:test\",")
    };
    let all = k.until(&format!("get --raw {NODE}/metrics/cadvisor"), |text| text.lines().any(|line| wanted(&line)))?;
    let id = all.lines().find(wanted).and_then(|line| line.split("id=\"").nth(1)?.split('"').next());
    let id = id.unwrap_or_default().trim_start_matches('/');
    let group = ["/sys/fs/cgroup", "/sys/fs/cgroup/memory"].map(|root| Path::new(root).join(id));
    for name in ["network_receive_errors_total", "spec_memory_limit_bytes", "oom_events_total", "last_seen"] {
        let is_it = |line: &str| line.starts_with(&format!("container_{name}{{")) && line.contains("pod=\"steady\"");
        ensure!(all.lines().any(|line| is_it(line) && !line.contains("image=\"\"")), "the pod has no {name}");
    }
    ensure!(!id.is_empty() && group.iter().any(|path| path.exists()), "there is no control group {id}");
    Ok(())
}

fn summary(k: &Kubectl, absent: &AbsentNames) -> anyhow::Result<()> {
    let summary: Value = serde_json::from_str(&k.run(&format!("get --raw {NODE}/stats/summary"))?)?;
    absent.check_summary(&summary)?;

    let pod = summary["pods"].as_array().into_iter().flatten().find(|pod| pod["podRef"]["name"] == "steady");
    let pod = pod.context("the summary lacks the pod")?;
    for (key, range) in [
        ("/ephemeral-storage/usedBytes", 3 << 20..4 << 20),
        ("/containers/0/logs/usedBytes", 1..1 << 20),
        ("/containers/0/memory/availableBytes", 32 << 20..64 << 20),
        ("/network/txBytes", 1..1 << 20),
        ("/process_stats/process_count", 1..2),
    ] {
        ensure!(pod.pointer(key).and_then(Value::as_u64).is_some_and(|it| range.contains(&it)), "{key} of {pod}");
    }
    Ok(())
}
