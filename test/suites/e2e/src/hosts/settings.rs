//! A node with running pods gets a configuration file as people have it for k3s.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::Host;
use super::application::pod_processes;
use super::scenarios::{explained, wait_nodes};
use super::together::{hosts, start, step};
use crate::host::shell;
use crate::kubectl::{Kubectl, eventually};

/// The memory that the reservation leaves to all pods. The hosts' eviction threshold is 100 MiB of it.
const MIB_FOR_PODS: u64 = 400;

const CONFIG: &str = "
disable: [servicelb, metrics-server]
disable-network-policy: yes
node-external-ip: 192.0.2.50
etcd-snapshot-retention: 3
kubelet-arg:
  - system-reserved=cpu=500m,memory=RESERVEDKi
  - allowed-unsafe-sysctls=net.core.somaxconn
  - cpu-manager-policy=static
  - seccomp-default
  - pod-max-pids=50
";

/// The custom resource comes before its definition.
const MANIFESTS: [(&str, &str); 3] = [
    ("a.yaml", "{apiVersion: example.com/v1, kind: Colour, metadata: {name: blue}}"),
    (
        "b/definition.yaml",
        "\u{feff}---\r
apiVersion: apiextensions.k8s.io/v1\r
kind: CustomResourceDefinition\r
metadata: {name: colours.example.com}\r
spec:
  group: example.com
  scope: Namespaced
  names: {plural: colours, kind: Colour}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
",
    ),
    ("chart.yaml", "{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: grafana}}"),
];

const NAMES: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns-custom, namespace: kube-system}
data:
  lan.server: "lan:53 {\n hosts {\n 192.0.2.5 nas.lan\n }\n}"
  api.override: rewrite name api.example kubernetes.default.svc.cluster.local
  odd.override: template IN A
"#;

const ALIAS: &str = "
apiVersion: v1
kind: Service
metadata: {name: alias, namespace: kube-public}
spec: {type: ExternalName, externalName: old.default.svc.cluster.local}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: alias, namespace: kube-public}
spec: {defaultBackend: {service: {name: alias, port: {number: 80}}}}
";

pub fn take_effect() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        start(hosts, 1, "")?;
        let k = hosts[0].kubectl()?;
        k.run("cordon agent-1")?;
        k.run("run old --image=coracle.invalid/web:v1 --expose --port=8080")?;
        k.run("wait --for=condition=Ready pod/old")?;
        step("new settings restart no pod", || reconfigure(&k, hosts))?;
        step("manifests are applied", || manifests(&k, &hosts[0]))?;
        step("an agent serves the user's names", || names(&k, &hosts[0]))?;
        step("an Ingress reaches an ExternalName Service", || {
            k.run(r#"patch service old --type=merge -p '{"spec": {"ports": [{"port": 80, "targetPort": 8080}]}}'"#)?;
            k.apply(ALIAS)?;
            eventually(|| shell(&format!("curl -sS --fail -m 5 http://{}/hostname", hosts[0].address))).map(drop)
        })?;
        step("containers get their runtime and rules", || containers(&k, &hosts[0]))?;
        step("a container gets a CPU for itself", || processors(&k))?;
        step("pods cannot take the reserved memory", || memory(&k))?;
        step("a pod runs under crun", || crun(&k, &hosts[0]))?;
        step("a cloud's controller initialises an agent", || cloud(&k, &mut hosts[1]))
    })
}

fn reconfigure(k: &Kubectl, hosts: &mut [Host]) -> anyhow::Result<()> {
    let capacity = k.run("get node server-1 -o jsonpath={.status.capacity.memory}")?;
    let capacity: u64 = capacity.trim_end_matches("Ki").parse()?;
    for (node, is_reserved) in [("server-1", true), ("agent-1", false)] {
        let config: Value = serde_json::from_str(&k.run(&format!("get --raw /api/v1/nodes/{node}/proxy/configz"))?)?;
        let memory = &config["kubeletconfig"]["kubeReserved"]["memory"];
        ensure!(memory.as_str().is_some_and(|amount| amount != "0") == is_reserved, "{node} reserves {memory}");
    }

    let before = pod_processes(&hosts[0]);
    hosts[0].write("etc/config.yaml", &CONFIG.replace("RESERVED", &(capacity - (MIB_FOR_PODS << 10)).to_string()))?;
    let handler =
        "[plugins.'io.containerd.grpc.v1.cri'.containerd.runtimes.own]\nruntime_type = 'io.containerd.runc.v2'";
    hosts[0].write("etc/containerd.d/own.toml", handler)?;
    MANIFESTS.iter().try_for_each(|(name, text)| hosts[0].write(&format!("data/server/manifests/{name}"), text))?;
    hosts[0].terminate()?;
    hosts[0].relaunch()?;
    let allocatable = format!("{}Mi 192.0.2.50", MIB_FOR_PODS - 100);
    let line = "get node server-1 -o 'jsonpath={.status.allocatable.memory} {.status.addresses[1].address}'";
    k.until(line, |text| text == allocatable)?;
    wait_nodes(k, hosts, 2)?;
    k.until_ok("exec old -- true")?;
    ensure!(pod_processes(&hosts[0]) == before, "the pod has restarted");
    let log = hosts[0].log_tail(1000);
    ensure!(log.matches("metrics-server has no meaning").count() == 1, "the log does not name the setting once");
    ensure!(log.contains("configuration of containerd has changed"), "containerd has not restarted");
    ensure!(!hosts[0].run("nft list tables")?.contains("coracle_policy"), "policies are still enforced");
    Ok(())
}

fn events(k: &Kubectl, expected: &str) -> anyhow::Result<()> {
    k.until("-n kube-system get events -o 'jsonpath={.items[*].message}'", |text| text.contains(expected)).map(drop)
}

fn manifests(k: &Kubectl, server: &Host) -> anyhow::Result<()> {
    k.until_ok("get colour blue")?;
    k.until("get helmchart grafana -o 'jsonpath={.status.conditions[*].message}'", |text| {
        text.contains("needs spec.chart")
    })?;
    server.write("data/server/manifests/a.yaml", &MANIFESTS[0].1.replace("blue}", "blue, labels: {shade: dark}}"))?;
    k.until("get colour blue -o jsonpath={.metadata.labels.shade}", |text| text == "dark")?;
    server.write("data/server/manifests/b/names.yaml", NAMES)
}

/// Starts a pod with these additions to its spec and its container.
fn sleeper(k: &Kubectl, name: &str, mut spec: Value, mut container: Value) -> anyhow::Result<()> {
    (container["name"], container["image"]) = ("main".into(), "coracle.invalid/busybox:test".into());
    if container["command"].is_null() {
        container["command"] = json!(["sleep", "3600"]);
    }
    (spec["containers"], spec["terminationGracePeriodSeconds"]) = (json!([container]), 0.into());
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    eventually(|| k.apply(&pod.to_string())).map(drop)
}

/// Waits until a command in a pod prints `expected`.
fn prints(k: &Kubectl, pod: &str, command: &str, expected: &str) -> anyhow::Result<()> {
    k.until(&format!("exec {pod} -- {command}"), |text| text.contains(expected)).map(drop)
}

fn names(k: &Kubectl, server: &Host) -> anyhow::Result<()> {
    sleeper(k, "asker", json!({"nodeName": "agent-1"}), json!({}))?;
    for (name, address) in [("nas.lan", "192.0.2.5"), ("api.example", "10.43.0.1"), ("server-1", &server.address)] {
        prints(k, "asker", &format!("nslookup -type=a {name}."), &format!("Address: {address}\n"))?;
    }
    events(k, "the key odd.override is ignored")
}

fn containers(k: &Kubectl, server: &Host) -> anyhow::Result<()> {
    let sysctls = json!({"sysctls": [{"name": "net.core.somaxconn", "value": "777"}]});
    k.apply("{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: own}, handler: own}")?;
    sleeper(k, "ruled", json!({"runtimeClassName": "own", "securityContext": sysctls}), json!({}))?;
    prints(k, "ruled", "cat /proc/sys/net/core/somaxconn", "777")?;
    prints(k, "ruled", "grep Seccomp: /proc/1/status", "2")?;
    let forks = k.refused("exec ruled -- sh -c 'for i in $(seq 60); do sleep 2 & done'")?;
    ensure!(forks.contains("can't fork"), "a pod has more than 50 processes: {forks}");
    ensure!(server.run("ls /run/netns")?.contains("cni-"), "Istio would not find the network namespaces");
    Ok(())
}

fn crun(k: &Kubectl, server: &Host) -> anyhow::Result<()> {
    // crun refuses a machine that has both versions of cgroups mounted. This fails where there is only one. Commands in
    // older containers fail afterwards.
    let _ = server.run("umount /sys/fs/cgroup/unified");
    sleeper(k, "crun", json!({"runtimeClassName": "crun"}), json!({}))?;
    k.run("wait --for=condition=Ready pod/crun")?;
    let id = k.run("get pod crun -o jsonpath={.status.containerStatuses[0].containerID}")?;
    let state = server
        .run(&format!("crun --root /run/containerd/runc/k8s.io state {}", id.trim_start_matches("containerd://")));
    ensure!(state.context("crun does not know the container")?.contains("running"), "crun does not run the container");
    Ok(())
}

fn processors(k: &Kubectl) -> anyhow::Result<()> {
    if std::thread::available_parallelism()?.get() < 2 {
        testkit::skip("this machine has one CPU");
        return Ok(());
    }
    let allowed = |pod: &str| -> anyhow::Result<u128> {
        let line = k.run(&format!("exec {pod} -- grep Cpus_allowed: /proc/1/status"))?;
        let mask = line.split_whitespace().last().unwrap_or_default().replace(',', "");
        Ok(u128::from_str_radix(mask.trim_start_matches('0'), 16)?)
    };
    let all = allowed("old")?;
    sleeper(k, "alone", json!({}), json!({"resources": {"limits": {"cpu": "1", "memory": "20Mi"}}}))?;
    eventually(|| {
        let own = allowed("alone")?;
        let shared = allowed("old")?;
        ensure!(own.count_ones() == 1 && shared == all & !own, "{own:x} for one pod, {shared:x} for the others");
        Ok(())
    })?;
    k.run("delete pod alone")?;
    eventually(|| {
        ensure!(allowed("old")? == all, "the CPU has not returned");
        Ok(())
    })
}

/// The kernel kills a pod that takes all at once, and the node evicts one that stays just below the limit.
fn memory(k: &Kubectl) -> anyhow::Result<()> {
    for (name, mib, reason) in [("greedy", 2 * MIB_FOR_PODS, "OOMKilled"), ("large", MIB_FOR_PODS - 70, "Evicted")] {
        let command = format!("dd if=/dev/zero bs={mib}M count=1 | sleep 3600");
        let command =
            if reason == "Evicted" { command } else { format!("exec dd if=/dev/zero of=/dev/null bs={mib}M count=1") };
        sleeper(k, name, json!({"restartPolicy": "Never"}), json!({"command": ["sh", "-c", command]}))?;
        let line = format!(
            "get pod {name} -o 'jsonpath={{.status.reason}} {{.status.containerStatuses[0].state.terminated.reason}}'"
        );
        let mut failures = 0;
        eventually(|| {
            let found = k.run(&format!("--request-timeout=5s {line}")).inspect_err(|_| failures += 1)?;
            // An eviction may come first in either case.
            ensure!(found.contains(reason) || found.contains("Evicted"), "{name}: {found}");
            Ok(())
        })?;
        ensure!(failures == 0, "the API failed {failures} requests");
    }
    let phase = "get pod large -o jsonpath={.status.phase}";
    k.until(phase, |phase| phase == "Failed")?;
    let evicted = k.run("get events --field-selector reason=Evicted -o jsonpath={..involvedObject.name}")?;
    ensure!(evicted.split(' ').all(|pod| ["greedy", "large"].contains(&pod)), "evicted: {evicted}");
    k.run("exec old -- true").map(drop)
}

fn cloud(k: &Kubectl, agent: &mut Host) -> anyhow::Result<()> {
    agent.terminate()?;
    k.run("delete node agent-1")?;
    agent
        .write("etc/config.yaml", "disable: [traefik]\nkubelet-arg: [cloud-provider=external, provider-id=test://1]")?;
    agent.relaunch()?;
    let line = "get node agent-1 -o 'jsonpath={.spec.providerID} {.spec.taints[*].key}'";
    k.until(line, |text| text.starts_with("test://1") && text.contains("cloudprovider.kubernetes.io/uninitialized"))?;
    let addresses =
        json!([{"type": "InternalIP", "address": agent.address}, {"type": "ExternalIP", "address": "192.0.2.60"}]);
    let patch = json!({"status": {"addresses": addresses, "nodeInfo": {"osImage": "wrong"}}});
    k.run(&format!("patch node agent-1 --subresource=status --type=merge -p '{patch}'"))?;
    k.until("get node agent-1 -o jsonpath={.status.nodeInfo.osImage}", |text| text != "wrong")?;
    let kept = k.run("get node agent-1 -o jsonpath={.status.addresses[*].address}")?;
    ensure!(kept.ends_with("192.0.2.60"), "the node has replaced the cloud's addresses: {kept}");
    ensure!(agent.log_tail(100).contains("does not enforce network policies"), "the agent does not follow its server");
    Ok(())
}
