//! The data of local volumes: backups, moves and standby copies.

pub mod application;
pub mod backups;
pub mod coverage;
pub mod databases;
pub mod disks;
pub mod drains;
pub mod fast_clock;
pub mod judged;
pub mod kills;
mod ledger;
pub mod moments;
pub mod occasions;
pub mod operations;
pub mod places;
mod recover_output;
pub mod recovery;
pub mod released;
pub mod restored_disks;
pub mod sharing;
pub mod small_disks;
pub mod standby;
pub mod undo;
pub mod upgrade;
pub mod upkeep;
pub mod versions;

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

use super::Host;
use crate::kubectl::{Kubectl, eventually};

const STORAGE: &str = "/var/lib/coracle/storage";
/// Its pod appends numbers to a file in each of two claims, and then acknowledges them to a [`ledger::Ledger`].
const WRITER: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: data}}
      - {name: log, persistentVolumeClaim: {claimName: log}}
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        command:
        - sh
        - -c
        - |
          i=$(tail -n 1 /data/numbers)
          while usleep 100000; do
            i=$((i + 1)); echo $i >>/data/numbers; echo $i >>/log/numbers; echo $i
            [ ! -e /data/hot ] || echo $i 1<>/data/hot
          done | nc LEDGER
        volumeMounts: [{name: data, mountPath: /data}, {name: log, mountPath: /log}]
";

pub(super) fn lean_hosts(servers: u8, agents: u8) -> anyhow::Result<Vec<Host>> {
    super::hosts(servers, agents)?.into_iter().map(with_busybox_only).collect()
}

pub(super) fn lean_host(name: &str, number: u8) -> anyhow::Result<Host> {
    with_busybox_only(Host::start(name, number)?)
}

/// The import of the other test images takes seconds on each machine.
fn with_busybox_only(host: Host) -> anyhow::Result<Host> {
    for image in std::fs::read_dir(host.dir.join("data/agent/images"))? {
        let path = image?.path();
        if !path.ends_with("busybox.tar") {
            std::fs::remove_file(path)?;
        }
    }
    Ok(host)
}

fn claims(names: &[&str], class: &str) -> String {
    let claim = |name: &&str| {
        format!(
            "---\napiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}, namespace: shop}}\n\
             spec: {{accessModes: [ReadWriteOnce], storageClassName: {class}, resources: {{requests: {{storage: 1Mi}}}}}}\n"
        )
    };
    names.iter().map(claim).collect()
}

/// A class with standby copies and further parameters.
pub(super) fn standby_class(more: &str) -> String {
    application::class("often", &format!("parameters: {{standbyInterval: 10s{more}}}"))
}

/// The row of a claim of the namespace `shop` in `coracle volume ls`.
pub(super) fn row(server: &Host, claim: &str) -> anyhow::Result<Value> {
    row_in(server, "shop", claim)
}

fn row_in(server: &Host, namespace: &str, claim: &str) -> anyhow::Result<Value> {
    let rows: Vec<Value> = serde_json::from_str(&server.coracle(&format!("volume ls -n {namespace} -o json"))?)?;
    rows.into_iter().find(|row| row["claim"] == claim).with_context(|| format!("no volume has the claim {claim}"))
}

/// The command must fail, and name these parts. It prints a line for each volume before its error.
pub(super) fn refused(server: &Host, line: &str, parts: &[&str]) -> anyhow::Result<()> {
    let output = server.command(&server.program).args(line.split(' ')).output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    let is_refused = output.status.code() == Some(1) && parts.iter().all(|part| said.contains(part));
    ensure!(is_refused, "{line} ended with {}, and should have said {parts:?}: {said}", output.status);
    Ok(())
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn time(value: &Value) -> anyhow::Result<Timestamp> {
    text(value).parse().with_context(|| format!("{value} is no time"))
}

/// The directory of a claim's volume, as the test sees it. The first host is a server.
pub(super) fn directory(hosts: &[Host], claim: &str) -> anyhow::Result<PathBuf> {
    let row = row(&hosts[0], claim)?;
    let host = hosts.iter().find(|host| row["node"] == host.name).with_context(|| format!("no host has {row}"))?;
    Ok(host.path(text(&row["path"])))
}

/// Takes a claim's directory from the only machine. The rename comes first, so that no backup sees half of the files.
fn lose_directory(server: &Host, namespace: &str, claim: &str) -> anyhow::Result<()> {
    let lost = server.path("/var/lib/coracle/lost");
    std::fs::rename(server.path(text(&row_in(server, namespace, claim)?["path"])), &lost)?;
    // A pod may still create files there.
    eventually(|| Ok(std::fs::remove_dir_all(&lost)?))
}

/// The last number of the writer in a directory.
fn last_number(directory: &std::path::Path) -> anyhow::Result<u64> {
    let numbers =
        std::fs::read_to_string(directory.join("numbers")).with_context(|| directory.display().to_string())?;
    Ok(numbers.lines().last().context("no number")?.parse()?)
}

fn until_event(k: &Kubectl, reason: &str) -> anyhow::Result<String> {
    k.until(&format!("get events -A --field-selector=reason={reason} -o jsonpath={{..message}}"), |it| !it.is_empty())
}
