//! From `coracle backup setup` to a blank machine: every workload returns or is named.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::recover_output::RecoverOutput;
use super::{claims, lean_host, lean_hosts, refused};
use crate::host::{EVICTION, work_dir};
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::hosts::{GATEWAY, Host};
use crate::kubectl::eventually;

const VOLUMES: &str = "
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {storageClassName: manual, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce],
  hostPath: {path: /var/lib/coracle/handmade, type: DirectoryOrCreate}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: share}
spec: {storageClassName: nfs, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], nfs: {server: nas.invalid, path: /a}}
";
const NAMED: [&str; 5] = [
    "shop/handmade",
    "the NFS share nas.invalid:/a",
    "host path /var/lib/coracle/photos has no backup (deployment shop/gallery)",
    "the label disk=ssd (deployment shop/labelled)",
    "only nodes have the image coracle.invalid/busybox:test",
];
const STRANDED: [&str; 2] = ["deployment shop/labelled", "coracle kubectl label node NODE disk=ssd"];

pub fn named() -> anyhow::Result<()> {
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    let file = work_dir().join(format!("coverage-{}.key", bucket.address.port())).display().to_string();
    let setup = format!("backup setup {}/one --access-key=test --secret-key=test --recovery-key={file}", bucket.url());
    let mut hosts = lean_hosts(1, 0)?;
    hosts.push(lean_host("blank", 2)?);

    explained(hosts, |hosts| {
        let mut failures = Vec::new();
        let mut case = |name: &'static str, check: &dyn Fn() -> anyhow::Result<()>| {
            if let Err(error) = step(name, check) {
                println!("    {error:#}");
                failures.push(name);
            }
        };

        start(&mut hosts[..1], 1, "")?;
        step("four applications run", || deploy(&hosts[0]))?;
        case("the setup names what it does not cover", &|| says(&hosts[0], &setup, &NAMED));
        case("the status names the same", &|| eventually(|| says(&hosts[0], "status --strict", &NAMED)));
        case("the list has objects and claims", &|| says(&hosts[0], "backup ls", &["server,bucket", "covered"]));
        hosts[0].switch_off()?;

        let blank = &hosts[1];
        let recover = format!("recover {file} --yes");
        blank.write("etc/config.yaml", &EVICTION.trim_start_matches('-').replacen('=', ": ", 1))?;
        case("the test names the same", &|| says(blank, &format!("backup test {file} --skip-volumes"), &NAMED[1..]));
        case("a PVC without a backup fails it", &|| refused(blank, &format!("backup test {file}"), &["shop/share"]));
        case("the plan names the same", &|| says(blank, &format!("{recover} --dry-run"), &NAMED));
        case("an unfinished recovery is not green", &|| interrupt(blank, &recover));
        case("the recovery names what does not run", &|| names_stranded(blank, &recover));
        case("the data is back", &|| check_data(blank));
        case("the status keeps the list until the remedy", &|| follow_remedy(blank));
        ensure!(failures.is_empty(), "these cases failed: {failures:?}");
        Ok(())
    })
}

pub(super) fn says(host: &Host, line: &str, parts: &[&str]) -> anyhow::Result<()> {
    let said = host.coracle(line)?;
    let missing = Vec::from_iter(parts.iter().filter(|part| !said.contains(**part)));
    ensure!(missing.is_empty(), "{line} does not say {missing:?}:\n{said}");
    Ok(())
}

pub(super) fn application(name: &str, mut volume: Value, selector: &Value) -> String {
    volume["name"] = "data".into();
    let container = json!({"name": "main", "image": "coracle.invalid/busybox:test", "command": ["sleep", "3600"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let pod = json!({"terminationGracePeriodSeconds": 1, "nodeSelector": selector, "volumes": [volume], "containers": [container]});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": "shop"},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": {"metadata": {"labels": {"app": name}}, "spec": pod}}})
    .to_string()
}

fn deploy(server: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    k.run("create namespace shop")?;
    k.run("label node server-1 disk=ssd")?;
    k.apply(VOLUMES)?;
    k.apply(&claims(&["share"], "nfs"))?;
    for (name, class) in [("covered", "local-path"), ("handmade", "manual")] {
        k.apply(&claims(&[name], class))?;
        k.apply(&application(name, json!({"persistentVolumeClaim": {"claimName": name}}), &json!({})))?;
    }
    let photos = json!({"hostPath": {"path": "/var/lib/coracle/photos", "type": "DirectoryOrCreate"}});
    k.apply(&application("gallery", photos, &json!({})))?;
    k.apply(&application("labelled", json!({"emptyDir": {}}), &json!({"disk": "ssd"})))?;

    k.until("-n shop get deployments -o jsonpath={..readyReplicas}", |ready| ready == "1 1 1 1")?;
    for name in ["covered", "handmade"] {
        k.run(&format!("-n shop exec deployment/{name} -- touch /data/saved"))?;
    }
    Ok(())
}

fn interrupt(blank: &Host, line: &str) -> anyhow::Result<()> {
    let mut command = blank.command(&blank.program).args(line.split(' ')).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(command.stdout.take().context("no output")?).lines().map_while(Result::ok);
    let waits = lines.any(|line| line.starts_with("Waiting up to"));
    command.kill()?;
    command.wait()?;

    ensure!(waits, "the recovery has not waited for the old node");
    refused(blank, "status", &["`coracle recover` has not finished"])
}

fn names_stranded(blank: &Host, recover: &str) -> anyhow::Result<()> {
    let output = RecoverOutput::attempt(blank, &format!("coracle {recover}"))?;
    ensure!(!output.has_succeeded, "the recovery has succeeded although a workload does not run");
    STRANDED.iter().try_for_each(|part| output.line_with(part).map(drop))
}

fn check_data(server: &Host) -> anyhow::Result<()> {
    for name in ["covered", "handmade"] {
        server.kubectl()?.run(&format!("-n shop exec deployment/{name} -- ls /data/saved"))?;
    }
    Ok(())
}

fn follow_remedy(server: &Host) -> anyhow::Result<()> {
    const PROBLEM: &str = "deployment shop/labelled ran before the recovery";
    server.coracle("backup now")?;
    eventually(|| says(server, "status", &[PROBLEM]))?;

    let k = server.kubectl()?;
    k.run("label node blank disk=ssd")?;
    eventually(|| server.coracle("status --strict"))?;
    k.lacks("-n kube-system configmap/coracle-recovery")
}
