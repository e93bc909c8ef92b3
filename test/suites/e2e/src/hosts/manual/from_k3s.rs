//! Follows the guides to a move from k3s, to troubleshooting and to monitoring, with one application.
//!
//! A second Coracle cluster stands in for k3s. `test/suites/upstream/k3s-move` imports from Kubernetes' own programs.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use rustix::fs::XattrFlags;

use super::{HOME, Manual, machine, notes};
use crate::hosts::Host;
use crate::hosts::scenarios::{explained, wait_nodes};
use crate::hosts::together::step;
use crate::kubectl::eventually;

const FROM_K3S: &str = "docs/from-k3s.md";
const TROUBLESHOOTING: &str = "docs/troubleshooting.md";
const MONITORING: &str = "docs/monitoring.md";

/// The import takes its helper image from this object of k3s.
const LOCAL_PATH_CONFIG: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: local-path-config, namespace: kube-system}
data:
  helperPod.yaml: 'spec: {containers: [{image: coracle.invalid/busybox:test}]}'
";
/// An ACL as the kernel stores it: the user with the ID 1 may read and write, and all others may read.
const ACL: &[u8] = b"\x02\0\0\0\x01\0\x06\0\xff\xff\xff\xff\x02\0\x06\0\x01\0\0\0\x04\0\x04\0\xff\xff\xff\xff\
    \x10\0\x06\0\xff\xff\xff\xff\x20\0\x04\0\xff\xff\xff\xff";
const ATTRIBUTES: [(&str, &[u8]); 3] =
    [("user.note", b"\0\n\xff"), ("trusted.note", b"kept"), ("system.posix_acl_access", ACL)];
const K3S_UNIT: &str = "[Service]\nExecStart=/usr/local/bin/k3s server --node-ip 192.0.2.99 --node-label flag=k3s\n";
const PENDING_POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: report}
spec:
  nodeSelector: {disk: fast}
  containers: [{name: main, image: coracle.invalid/web:v1}]
";
/// Replaces Debian's service, and runs as its user.
const RESTART_PROMETHEUS: (&str, &str) = (
    "systemctl restart prometheus",
    "setpriv --reuid=prometheus --regid=prometheus --clear-groups prometheus --web.listen-address=127.0.0.1:9090 \
     --config.file=/etc/prometheus/prometheus.yml --storage.tsdb.path=/var/lib/prometheus >prometheus.log 2>&1 &",
);

pub fn followed() -> anyhow::Result<()> {
    let mut hosts = notes::machines(1)?;
    hosts.push(machine("old-1", 2)?);
    let manual = Manual::read()?;

    explained(hosts, |hosts| {
        step("run an application in the old cluster", || {
            notes::install(&manual, &mut hosts[1..])?;
            hosts[1].kubectl()?.apply(LOCAL_PATH_CONFIG)?;
            notes::deploy(&manual, &hosts[1], "local-path")
        })?;
        step("install with the old settings", || install(&manual, hosts))?;

        let (new, old) = (&hosts[0], &hosts[1]);
        step("import the application", || import(&manual, new, old))?;
        step("mend workloads", || mend_workloads(&manual, new))?;
        step("examine the machines", || examine_machines(&manual, new, old))?;
        step("set up Prometheus", || monitor(&manual, new))?;
        step("go back", || {
            manual.follow(new, (FROM_K3S, "Go back to k3s", 0), &[])?;
            notes::until_served(old)
        })?;
        manual.finish(&[FROM_K3S, TROUBLESHOOTING, MONITORING])
    })
}

fn install(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    let (new, old) = (&hosts[0], &hosts[1]);
    let copies = new.path(&format!("{HOME}/old/etc/rancher/k3s"));
    fs::create_dir_all(&copies)?;
    fs::copy(old.kubeconfig(), copies.join("k3s.yaml"))?;

    let config = new.dir.join("etc/config.yaml");
    fs::write(copies.join("config.yaml"), fs::read_to_string(&config)? + "node-label: [from=k3s]\n")?;
    fs::remove_file(config)?;
    let units = new.path(&format!("{HOME}/old/etc/systemd/system"));
    fs::create_dir_all(&units)?;
    fs::write(units.join("k3s.service"), K3S_UNIT)?;

    manual.follow(new, (FROM_K3S, "1. Bring your settings", 0), &[])?;
    manual.follow(new, (FROM_K3S, "2. Install Coracle", 0), &[])?;
    let k = new.kubectl()?;
    wait_nodes(&k, &mut hosts[..1], 1)?;
    let labelled = k.run("get nodes -l from=k3s,flag=k3s -o name")?;
    ensure!(labelled.contains("server-1"), "the old settings have no effect");
    Ok(())
}

fn import(manual: &Manual, new: &Host, old: &Host) -> anyhow::Result<()> {
    const START: &str = "5. Start your applications";
    manual.follow(new, (FROM_K3S, "3. Read the plan", 0), &[("OLD_SERVER", &old.address)])?;
    notes::until_served(old)?;

    for (name, value) in ATTRIBUTES {
        rustix::fs::setxattr(file_of_notes(old)?, name, value, XattrFlags::empty())?;
    }
    manual.follow(new, (FROM_K3S, "4. Copy objects and data", 0), &[])?;
    for (name, value) in ATTRIBUTES {
        let mut copy = [0; 64];
        let length = rustix::fs::getxattr(file_of_notes(new)?, name, &mut copy).context(name)?;
        ensure!(copy[..length] == *value, "{name} differs");
    }

    manual.follow(new, (FROM_K3S, START, 0), &[])?;
    notes::until_served(new)?;
    manual.follow(new, (FROM_K3S, START, 1), &[]).map(drop)
}

fn file_of_notes(host: &Host) -> anyhow::Result<PathBuf> {
    Ok(host.path(host.run("find /var/lib/coracle/storage -name notes.txt")?.trim()))
}

fn mend_workloads(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    let follow = |heading, number| manual.follow(server, (TROUBLESHOOTING, heading, number), &[]);
    let k = server.kubectl()?;

    k.apply(PENDING_POD)?;
    k.until("events --for pod/report", |events| events.contains("didn't match Pod's node affinity/selector"))?;
    follow("A pod stays Pending", 0)?;
    follow("A pod stays Pending", 1)?;

    k.run("-n notes set selector service notes app=ntoes")?;
    eventually(|| {
        let code = server.run("curl -s --max-time 3 -o /dev/null -w %{http_code} http://localhost/notes.txt")?;
        ensure!(code == "503", "the Ingress answers {code}");
        Ok(())
    })?;
    follow("An Ingress answers 503", 0)?;
    follow("An Ingress answers 503", 1).map(drop)
}

fn examine_machines(manual: &Manual, server: &Host, other: &Host) -> anyhow::Result<()> {
    const JOIN: &str = "A machine does not join";
    const NO_ANSWER: &str = "kubectl gets no answer";
    let words = [("//SERVER", &*format!("//{}", server.address))];
    let follow = |host, heading, number| manual.follow(host, (TROUBLESHOOTING, heading, number), &words);

    eventually(|| follow(server, "Start with the status", 0))?;
    follow(server, "Read the log", 0)?;
    follow(server, "Report a bug", 0)?;

    follow(other, JOIN, 0)?;
    follow(other, JOIN, 1)?;
    follow(server, JOIN, 2)?;

    server.run("systemctl stop coracle")?;
    manual.follow_to_exit_code(1, server, (TROUBLESHOOTING, NO_ANSWER, 0), &[])?;
    follow(server, NO_ANSWER, 1).map(drop)
}

fn monitor(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    let words = [("SERVER", server.address.as_str()), RESTART_PROMETHEUS];
    let follow = |heading, number| manual.follow(server, (MONITORING, heading, number), &words);
    server.run("mount -t tmpfs -o mode=755 tmpfs /etc/prometheus")?;
    server.run("mount -t tmpfs tmpfs /var/lib/prometheus")?;

    for heading in ["2. Let it read the metrics", "3. Add the targets and alerts"] {
        follow(heading, 0)?;
        follow(heading, 1)?;
    }
    for number in 0..2 {
        eventually(|| follow("A quick look without Prometheus", number))?;
    }

    eventually(|| {
        let targets = follow("4. Check that it works", 0)?;
        ensure!(targets.matches("=> 1 ").count() == 2, "the targets are {targets}");
        Ok(())
    })?;
    let rules = server.run("curl -fsS http://localhost:9090/api/v1/rules")?;
    ensure!(rules.contains("CoracleProblem"), "the rules are {rules}");
    Ok(())
}
