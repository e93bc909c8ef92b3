//! `/metrics`: the counters of this process, and the present state of the node.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use jiff::Timestamp;
use kubelet_base::pod::PodExt as _;
use kubelet_volumes::volumes::{ClaimedVolume, VolumeUsage};

use super::metric_text::{family, labels};
use crate::kubelet::Kubelet;

pub async fn render(kubelet: &Kubelet) -> String {
    // The rules for the availability of the API take these from every target.
    let mut out = component_base::metrics::render_plain_of(|name| !name.starts_with("apiserver_"));
    let mut gauge = |name: &str, help: &str, samples: Vec<(String, i64)>| {
        family(&mut out, name, "gauge", help);
        for (labels, value) in samples {
            // Writing to a String cannot fail.
            let _ = writeln!(out, "{name}{labels} {value}");
        }
    };
    gauge("kubelet_node_name", "The node's name", vec![(labels(&[("node", &kubelet.config.node_name)]), 1)]);
    let uids: Vec<String> = kubelet.pods().iter().map(|pod| pod.uid().to_owned()).collect();
    let states: Vec<Vec<&str>> = uids.iter().map(|uid| container_states(kubelet, uid)).collect();
    let running = states.iter().filter(|states| states.contains(&"running")).count();
    gauge("kubelet_running_pods", "Pods with a running container", vec![(String::new(), running as i64)]);
    let finished = kubelet.finished_pods();
    let exited = finished.iter().filter_map(|pod| pod.finished()).map(|pod| pod.exited_containers).sum();
    let all_states = states.iter().flatten().copied().chain(std::iter::repeat_n("exited", exited));
    let containers = count(all_states.map(|state| labels(&[("container_state", state)])));
    gauge("kubelet_running_containers", "Containers by state", containers);
    let volumes = uids.iter().flat_map(|uid| volume_plugins(&kubelet.directories().pod(uid).join("volumes")));
    let volumes = count(volumes.map(|plugin| labels(&[("plugin_name", &plugin), ("state", "actual_state_of_world")])));
    gauge("volume_manager_total_volumes", "Volumes of pods", volumes);
    for (role, identity) in kubelet.config.server.iter().flat_map(|server| &server.certificates) {
        let facts = identity.certificate().and_then(|certificate| pki::inspect::certificate_facts(&certificate));
        let left = facts.map(|facts| (String::new(), facts.not_after - Timestamp::now().as_second()));
        let name = format!("kubelet_certificate_manager_{role}_ttl_seconds");
        gauge(&name, "Time until the certificate expires", left.into_iter().collect());
    }
    out + &volume_metrics(kubelet).await
}

/// The end of a metric's name, its help, and its value.
type Family = (&'static str, &'static str, fn(&VolumeUsage) -> u64);

/// The metrics used by alerts about full volumes. A claim used by several pods appears once.
async fn volume_metrics(kubelet: &Kubelet) -> String {
    let mut claims: Vec<(ClaimedVolume, VolumeUsage)> = kubelet.volumes.usage().await;
    claims.sort_by(|(a, _), (b, _)| (&a.namespace, &a.claim).cmp(&(&b.namespace, &b.claim)));
    claims.dedup_by(|(a, _), (b, _)| (&a.namespace, &a.claim) == (&b.namespace, &b.claim));
    const FAMILIES: [Family; 6] = [
        ("available_bytes", "Number of available bytes in the volume", |found| found.file_system.available),
        ("capacity_bytes", "Capacity in bytes of the volume", |found| found.file_system.capacity),
        ("used_bytes", "Number of used bytes in the volume", |found| found.used.bytes),
        ("inodes", "Maximum number of inodes in the volume", |found| found.file_system.inodes),
        ("inodes_free", "Number of free inodes in the volume", |found| found.file_system.inodes_free),
        ("inodes_used", "Number of used inodes in the volume", |found| found.used.inodes),
    ];
    let mut out = String::new();
    for (name, help, value) in FAMILIES {
        let name = format!("kubelet_volume_stats_{name}");
        let _ = writeln!(out, "# HELP {name} [ALPHA] {help}\n# TYPE {name} gauge");
        for (claimed, found) in &claims {
            let labels = labels(&[("namespace", &claimed.namespace), ("persistentvolumeclaim", &claimed.claim)]);
            let _ = writeln!(out, "{name}{labels} {}", value(found));
        }
    }
    out
}

/// `/metrics/probes`
pub fn render_probes(kubelet: &Kubelet) -> String {
    let mut out = String::new();
    family(&mut out, "prober_probe_total", "counter", "Attempts of probes");
    for pod in kubelet.pods() {
        for ((container, kind, result), count) in kubelet.probes.counts(pod.uid()) {
            let labels = labels(&[
                ("container", &container),
                ("namespace", pod.namespace()),
                ("pod", pod.name()),
                ("pod_uid", pod.uid()),
                ("probe_type", kind),
                ("result", result),
            ]);
            let _ = writeln!(out, "prober_probe_total{labels} {count}");
        }
    }
    out
}

fn container_states(kubelet: &Kubelet, uid: &str) -> Vec<&'static str> {
    let status = kubelet.statuses.get(uid).unwrap_or_default();
    let all = [status.init_container_statuses, status.container_statuses, status.ephemeral_container_statuses];
    let states = all.into_iter().flatten().flatten().filter_map(|container| container.state);
    states.filter_map(|state| state.running.map(|_| "running").or(state.terminated.map(|_| "exited"))).collect()
}

/// The plugin of each volume in a pod's directory.
fn volume_plugins(directory: &Path) -> Vec<String> {
    let entries = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    let of = |plugin: std::fs::DirEntry| {
        vec![plugin.file_name().to_string_lossy().replace('~', "/"); entries(&plugin.path()).count()]
    };
    entries(directory).flat_map(of).collect()
}

fn count(all: impl Iterator<Item = String>) -> Vec<(String, i64)> {
    let mut counts = BTreeMap::new();
    all.for_each(|labels| *counts.entry(labels).or_default() += 1);
    counts.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn probes_are_counted_by_pod() {
        let bench = crate::worker::tests::Bench::new();
        let container =
            serde_json::json!({"name": "a", "image": "busybox:1", "startupProbe": {"exec": {"command": ["true"]}}});
        bench.run("counted", serde_json::json!({"containers": [container]}));
        let series = r#"pod="counted",pod_uid="counted",probe_type="Startup",result="successful"} 1"#;
        bench.until(series, |b| render_probes(&b.kubelet).contains(series)).await;
    }
}
