//! Faults that a node finds by their results. One cluster has them all, and each remedy is followed as it is printed.

use anyhow::ensure;

use super::{CLIENTS, shell, until_avoided};
use crate::hosts::remedies::{follow, until_clean, verdict};
use crate::hosts::together::{self, hosts, step};
use crate::hosts::{Host, explained};
use crate::kubectl::{Kubectl, eventually};

/// No machine on the switch has that address.
const FLAGS: &str = " --node-external-ip=172.30.8.200 --default-local-storage-path=/run/volumes";
const CLOSED_FIREWALL: &str =
    "nft 'add table inet filter; add chain inet filter forward { type filter hook forward priority 0; policy drop; }'";
const LOST_QUERIES: &str =
    "nft 'table ip lost { chain in { type filter hook prerouting priority -300; udp dport 53 drop; }; }'";
const WITH_VOLUME: &str = "
apiVersion: v1
kind: Pod
metadata: {name: data}
spec:
  nodeSelector: {kubernetes.io/hostname: agent-3}
  containers: [{name: main, image: 'coracle.invalid/web:v1', volumeMounts: [{name: data, mountPath: /data}]}]
  volumes:
  - name: data
    ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}
";

pub fn are_judged() -> anyhow::Result<()> {
    explained(hosts(1, 3)?, |hosts| {
        shell(&hosts[3], "mkdir -p /run/volumes; mount -t tmpfs -o size=8M volumes /run/volumes")?;
        together::start(hosts, 1, FLAGS)?;
        let k = hosts[0].kubectl()?;
        k.apply(CLIENTS)?;
        k.apply(WITH_VOLUME)?;
        k.run("create service clusterip client --clusterip=10.43.0.80 --tcp=80:8080")?;
        k.apply(&deployment("pinned", "nodeName: agent-2", "[]"))?;
        k.apply(&deployment("local", "nodeName: server-1", "[]"))?;
        k.until("get pods -o jsonpath={.items[*].status.phase}", |phases| phases.matches("Running").count() == 7)?;

        step("a server's pods reach the API without its external address", || {
            k.until_ok("exec deployment/local -- nc -w 3 10.43.0.1 443 -e true")
        })?;
        // The status must be clean in spite of this pod.
        k.apply(&deployment("broken", "nodeName: server-1", "[/missing]"))?;

        step("a closed firewall, a broken runc and a full disk for logs", || usual_faults(&k, hosts))?;
        step("lost queries, a wrong route and a full disk for volumes", || other_faults(&k, hosts))?;

        step("a pod that keeps returning does not hold up a removal", || {
            hosts[0].run(&format!("timeout 90 {} machine remove agent-2 --yes", hosts[0].program.display()))?;
            k.lacks("node/agent-2")
        })
    })
}

fn deployment(name: &str, place: &str, command: &str) -> String {
    format!(
        "
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      {place}
      terminationGracePeriodSeconds: 1
      containers: [{{name: main, image: 'coracle.invalid/web:v1', command: {command}}}]
"
    )
}

fn preferring(node: &str) -> String {
    let term = format!("{{matchFields: [{{key: metadata.name, operator: In, values: [{node}]}}]}}");
    format!(
        "affinity: {{nodeAffinity: {{preferredDuringSchedulingIgnoredDuringExecution: [{{weight: 100, preference: {term}}}]}}}}"
    )
}

fn usual_faults(k: &Kubectl, hosts: &mut [Host]) -> anyhow::Result<()> {
    shell(&hosts[1], CLOSED_FIREWALL)?;
    shell(&hosts[2], "mount --bind /bin/false $(command -v runc)")?;
    shell(&hosts[3], "mount -t tmpfs -o size=64k,nr_inodes=1 full /var/log/pods")?;
    k.apply(&deployment("new", &preferring("agent-2"), "[]"))?;

    // Only a minority of the nodes refuses new pods, so one is repaired first.
    verdict(&hosts[0], "agent-3", "/var/log/pods")?;
    k.until("get node agent-3 -o jsonpath={.spec.taints}", |taints| taints.contains("coracle.io/faulty"))?;
    shell(&hosts[3], "umount /var/log/pods")?;

    let runtime = verdict(&hosts[0], "agent-2", "runc")?;
    ensure!(runtime.reason == "PodsCannotStart", "{}", runtime.message);
    until_avoided(k, &hosts[2])?;
    follow(&mut hosts[0], &runtime.remedy, "")?;
    k.run("rollout status deployment/new")?;

    let firewall = verdict(&hosts[0], "agent-1", "inet filter forward")?;
    until_avoided(k, &hosts[1])?;
    until_served_by(&hosts[0], 3)?;

    follow(&mut hosts[1], &firewall.remedy, "")?;
    shell(&hosts[2], "umount --lazy $(command -v runc)")?;
    until_healed(k, &hosts[0])
}

fn other_faults(k: &Kubectl, hosts: &mut [Host]) -> anyhow::Result<()> {
    shell(&hosts[1], LOST_QUERIES)?;
    shell(&hosts[2], "ip rule add iif coracle.1 blackhole")?;
    shell(&hosts[3], "! cat /dev/zero >/run/volumes/filler")?;
    shell(&hosts[0], "ip link set group 67 down")?;

    verdict(&hosts[0], "agent-3", "/run/volumes is full")?;
    shell(&hosts[3], "rm /run/volumes/filler")?;
    for (position, symptom, cause) in [(1, "do not reach DNS", "dport 53 drop"), (2, "the other nodes", "blackhole")] {
        let found = verdict(&hosts[0], &hosts[position].name, symptom)?;
        let shown = follow(&mut hosts[position], &found.remedy, "")?;
        ensure!(shown.contains(cause), "{shown}");
    }

    shell(&hosts[1], "nft delete table ip lost")?;
    shell(&hosts[2], "ip rule delete iif coracle.1 blackhole")?;
    until_healed(k, &hosts[0])
}

/// Waits until no request to the Service fails, and so many pods answer.
fn until_served_by(client: &Host, pods: usize) -> anyhow::Result<()> {
    eventually(|| {
        let answers = client.run(
            "curl -sSf --fail-early -m 3 --noproxy * -w \\n -H Connection:close http://10.43.0.80/hostname?[1-60]",
        )?;
        let names: std::collections::BTreeSet<&str> = answers.split_whitespace().collect();
        ensure!(names.len() == pods, "{names:?} answer");
        Ok(())
    })
}

fn until_healed(k: &Kubectl, server: &Host) -> anyhow::Result<()> {
    until_clean(server)?;
    k.until("get nodes -o jsonpath={.items[*].spec.taints}", |taints| !taints.contains("coracle.io/faulty"))?;
    until_served_by(server, 4)
}
