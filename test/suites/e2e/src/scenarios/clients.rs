//! Independent client libraries with their default settings: kube-rs and Python's `kubernetes`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, AttachParams, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use serde_json::json;
use tokio::io::AsyncReadExt as _;

use super::in_namespace;
use crate::cluster::Cluster;
use crate::host;
use crate::kube_clients::kube_client;

pub fn all(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "clients", |cluster| {
        let k = &cluster.kubectl;
        k.run("-n clients run shell --image=coracle.invalid/busybox:test --command -- sleep 3600")?;
        k.run("-n clients wait --for=condition=Ready pod/shell")?;
        let runtime = tokio::runtime::Runtime::new()?;
        runtime.block_on(kube_rs(&cluster.kubeconfig)).context("kube-rs")?;
        endpoints(cluster)?;
        python(&cluster.kubeconfig).context("python")
    })
}

/// Paths and ports that monitoring and load balancers use.
fn endpoints(cluster: &Cluster) -> anyhow::Result<()> {
    let node = crate::families::at(host::node_ip(), 0);
    // As in Kubernetes, anonymous users have the verb `get` on /healthz, but not `head`.
    for (scheme, port, code) in [("https", 6443, "2 403"), ("https", 10250, "2 401"), ("http", 10256, "1.1 200")] {
        let url = format!("{scheme}://{}:{port}/healthz", node.trim_end_matches(":0"));
        let head = host::shell(&format!("curl --silent --show-error --insecure --head {url}"))?;
        ensure!(head.starts_with(&format!("HTTP/{code}")), "HEAD {url}: {head}");
    }
    let checks = cluster.kubectl.run("get --raw /metrics/slis")?;
    ensure!(checks.contains(r#"kubernetes_healthcheck{name="etcd",type="readyz"} 1"#), "{checks}");
    let summary = cluster.kubectl.run("get --raw /api/v1/nodes/node-1/proxy/stats/summary")?;
    ensure!(serde_json::from_str::<serde_json::Value>(&summary)?["node"]["memory"]["rssBytes"].is_u64(), "{summary}");
    let running = cluster.kubectl.run("get --raw /api/v1/nodes/node-1/proxy/runningpods/")?;
    ensure!(running.contains(r#""namespace":"clients""#), "{running}");
    let close_wait = std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait")?;
    ensure!(close_wait.trim() == "3600", "half-closed connections are kept for {close_wait} s");
    Ok(())
}

async fn kube_rs(kubeconfig: &Path) -> anyhow::Result<()> {
    let client = kube_client(kubeconfig).await?;
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "clients");
    let list = maps.list(&ListParams::default()).await?;
    let version = list.metadata.resource_version.context("a list has a revision")?;
    let mut events = maps.watch(&WatchParams::default(), &version).await?.boxed();

    let map: ConfigMap = serde_json::from_value(json!({"metadata": {"name": "rs"}, "data": {"a": "1"}}))?;
    maps.create(&PostParams::default(), &map).await?;
    let patch = json!({"data": {"b": "2"}});
    let patched = maps.patch("rs", &PatchParams::default(), &Patch::Merge(&patch)).await?;
    ensure!(patched.data.is_some_and(|d| d.len() == 2), "the merge patch did not merge");
    let mut seen = Vec::new();
    while seen.len() < 2 {
        match events.try_next().await?.context("the watch ended")? {
            WatchEvent::Added(map) => seen.push(("added", map.metadata.name)),
            WatchEvent::Modified(map) => seen.push(("modified", map.metadata.name)),
            other => anyhow::bail!("unexpected event {other:?}"),
        }
    }
    ensure!(seen == [("added", Some("rs".into())), ("modified", Some("rs".into()))], "events {seen:?}");

    let pods: Api<Pod> = Api::namespaced(client, "clients");
    let mut attached = pods.exec("shell", ["echo", "from kube-rs"], &AttachParams::default().stderr(false)).await?;
    let mut said = String::new();
    attached.stdout().context("standard output")?.read_to_string(&mut said).await?;
    ensure!(said == "from kube-rs\n", "exec said {said:?}");
    Ok(())
}

const PYTHON: &str = r#"
import sys
from kubernetes import client, config, watch
from kubernetes.stream import stream

config.load_kube_config(sys.argv[1])
core = client.CoreV1Api()
version = core.list_namespaced_config_map("clients").metadata.resource_version
body = client.V1ConfigMap(metadata=client.V1ObjectMeta(name="py"), data={"a": "1"})
core.create_namespaced_config_map("clients", body)
core.patch_namespaced_config_map("py", "clients", {"data": {"b": "2"}})
seen = []
for event in watch.Watch().stream(core.list_namespaced_config_map, "clients", resource_version=version, timeout_seconds=20):
    seen.append((event["type"], event["object"].metadata.name))
    if len(seen) == 2:
        break
assert seen == [("ADDED", "py"), ("MODIFIED", "py")], seen
assert core.read_namespaced_config_map("py", "clients").data == {"a": "1", "b": "2"}
said = stream(core.connect_get_namespaced_pod_exec, "shell", "clients", command=["echo", "from python"], stdout=True, stderr=False)
assert said == "from python\n", said
assert "Running" in [p.status.phase for p in core.list_namespaced_pod("clients").items]
client.AppsV1Api().list_deployment_for_all_namespaces(limit=1)
try:
    core.read_namespaced_pod("missing", "clients")
    raise SystemExit("no error for a missing pod")
except client.ApiException as error:
    assert error.status == 404 and 'pods \\"missing\\" not found' in error.body, error
print("python ok")
"#;

fn python(kubeconfig: &Path) -> anyhow::Result<()> {
    let interpreter = host::repository().join("build/python/bin/python");
    ensure!(interpreter.exists(), "no Python environment at build/python; hack/test makes it");
    let output = Command::new(interpreter).args(["-c", PYTHON]).arg(kubeconfig).output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(String::from_utf8_lossy(&output.stdout).contains("python ok"), "{error}");
    Ok(())
}
