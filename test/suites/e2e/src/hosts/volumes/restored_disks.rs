//! A machine returns from an older image of its disk, while a standby copy or a backup has later writes.

use std::fs;

use anyhow::ensure;
use k8s_openapi::jiff::Timestamp;

use super::application::Application;
use super::upkeep::BACKUPS;
use super::{STORAGE, lean_hosts, standby_class, time};
use crate::host::shell;
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::kubectl::eventually;

const AGENT: usize = 1;
/// A pod without a controller, which counts its starts in the volume of `notes`.
const BARE_POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: bare, namespace: notes}
spec:
  volumes: [{name: data, persistentVolumeClaim: {claimName: data-db-0}}]
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'echo start >>/data/starts; exec sleep 3600']
    volumeMounts: [{name: data, mountPath: /data}]
";

pub fn stand_back() -> anyhow::Result<()> {
    explained(lean_hosts(1, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 1, " --volume-backups --disable-snapshots"))?;
        hosts[0].kubectl()?.apply(&standby_class(""))?;
        step("the standby copy outlives a restored disk", || newer_standby_copy(hosts))?;
        step("the backups expose a restored disk and store", || newer_backup(hosts))?;
        step("a late verdict stops a bare pod", || late_verdict(hosts))
    })
}

fn shop(hosts: &[Host]) -> anyhow::Result<Application<'_>> {
    Application::new(hosts, "shop", "often", &["data", "log"])
}

fn write_and_copy(hosts: &[Host], word: &str) -> anyhow::Result<()> {
    let app = shop(hosts)?;
    app.write(word)?;
    let written = Timestamp::now();
    eventually(|| {
        let row = app.row()?;
        ensure!(time(&row["standby"]["time"])? > written, "it has no new standby copy: {row}");
        Ok(())
    })
}

/// Waits for the verdict. The status must have one problem for it, and no pod may have started.
fn until_named(hosts: &[Host], app: &Application<'_>, namespace: &str) -> anyhow::Result<()> {
    app.until_state("two versions")?;
    let status = hosts[0].command(&hosts[0].program).arg("status").output()?;
    let said = String::from_utf8_lossy(&status.stdout);
    ensure!(!status.status.success() && said.matches("the disk of agent-1 has gone back").count() == 1, "{said}");

    eventually(|| shell(&format!("grep -r missed {}/_stamps", hosts[AGENT].path(STORAGE).display())))?;
    let exec = hosts[0].kubectl()?.run(&format!("-n {namespace} exec db-0 -- true"));
    ensure!(exec.is_err(), "a pod runs on the older data");
    Ok(())
}

fn newer_standby_copy(hosts: &mut [Host]) -> anyhow::Result<()> {
    shop(hosts)?.apply()?;
    shop(hosts)?.expect("blank blank")?;
    write_and_copy(hosts, "yesterday")?;
    hosts[AGENT].back_up_disk()?;
    write_and_copy(hosts, "precious")?;

    hosts[AGENT].restore_disk()?;
    hosts[AGENT].relaunch()?;
    let app = shop(hosts)?;
    until_named(hosts, &app, "shop")?;
    hosts[0].coracle("recover --yes")?;
    app.expect("precious precious")?;
    // This cluster has no schedule.
    app.volume("backup --all")?;
    eventually(|| hosts[0].coracle("status"))?;
    app.delete()
}

fn notes(hosts: &[Host]) -> anyhow::Result<Application<'_>> {
    Application::new(hosts, "notes", "local-path", &["data"])
}

/// The directory of the backups is no part of the images.
fn newer_backup(hosts: &mut [Host]) -> anyhow::Result<()> {
    notes(hosts)?.apply()?;
    notes(hosts)?.expect("blank")?;
    notes(hosts)?.write("yesterday")?;
    notes(hosts)?.volume("backup data-db-0")?;
    hosts.iter_mut().try_for_each(Host::back_up_disk)?;
    notes(hosts)?.write("precious")?;
    notes(hosts)?.volume("backup data-db-0")?;

    hosts.iter_mut().try_for_each(Host::restore_disk)?;
    hosts.iter_mut().try_for_each(Host::relaunch)?;
    let app = notes(hosts)?;
    until_named(hosts, &app, "notes")?;
    app.refused("backup data-db-0", &["has gone back"])?;

    app.volume("choose data-db-0 --node agent-1")?;
    app.expect("yesterday")?;
    app.volume("backup data-db-0")?;
    eventually(|| hosts[0].coracle("status")).map(drop)
}

fn until_started(hosts: &[Host], times: usize) -> anyhow::Result<()> {
    eventually(|| {
        let starts = shell(&format!("grep -rh --include=starts start {}", hosts[AGENT].path(STORAGE).display()))?;
        ensure!(starts.lines().count() == times, "the bare pod has not started {times} times: {starts:?}");
        Ok(())
    })
}

/// The backups are out of sight during the first comparison, so the pods start on the older data.
fn late_verdict(hosts: &mut [Host]) -> anyhow::Result<()> {
    hosts[0].kubectl()?.apply(BARE_POD)?;
    until_started(hosts, 1)?;
    hosts.iter_mut().try_for_each(Host::back_up_disk)?;
    notes(hosts)?.write("precious")?;
    notes(hosts)?.volume("backup data-db-0")?;

    hosts.iter_mut().try_for_each(Host::restore_disk)?;
    let backups = hosts[0].path(BACKUPS);
    fs::rename(&backups, backups.with_extension("away"))?;
    hosts.iter_mut().try_for_each(Host::relaunch)?;
    until_started(hosts, 2)?;
    fs::rename(backups.with_extension("away"), &backups)?;
    notes(hosts)?.refused("backup data-db-0", &["has gone back"])?;

    let k = hosts[0].kubectl()?;
    k.until("-n notes get events -o jsonpath={..message}", |said| said.contains("Stopping the pod for the PVC"))?;
    let state = "-n notes get pod bare -o jsonpath={.status.containerStatuses[0].state}";
    k.until(state, |state| !state.contains("running"))?;
    until_started(hosts, 2)?;

    notes(hosts)?.volume("choose data-db-0 --node agent-1")?;
    until_started(hosts, 3)?;
    notes(hosts)?.expect("yesterday")
}
