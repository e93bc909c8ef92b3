//! The disks decide where a volume's data is: after a restore of the store, beside a copy of the cluster, and after the
//! loss of a directory.

use std::fs;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use super::application::{Application, class};
use super::{STORAGE, lean_host, lean_hosts, row_in, standby_class, text, time, until_event};
use crate::hosts::Host;
use crate::hosts::joining::refused;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::kubectl::eventually;

const CLAIM: &str = "data-db-0";

pub fn followed() -> anyhow::Result<()> {
    let mut all = lean_hosts(1, 1)?;
    all.push(lean_host("spare", 4)?);
    explained(all, |hosts| {
        step("nodes are Ready", || start(&mut hosts[..2], 1, " --volume-backups --disable-snapshots"))?;
        hosts[0].kubectl()?.apply(&standby_class(""))?;
        step("no container starts on a lost directory", || lost_directory(hosts))?;
        step("a volume leaves a full disk", || full_disk(hosts))?;
        step("a copy of the cluster changes no directory", || spare(hosts))?;
        step("a restore goes back before a deletion, a move and a new claim", || before_changes(hosts))?;
        step("a restore goes back before a promotion", || before_promotion(hosts))
    })
}

fn save(server: &Host) -> anyhow::Result<String> {
    Ok(server.coracle("snapshot save")?.split_whitespace().next().context("no snapshot")?.to_owned())
}

fn restore(server: &mut Host, snapshot: &str) -> anyhow::Result<()> {
    server.terminate()?;
    server.coracle(&format!("snapshot restore {snapshot}"))?;
    server.relaunch()?;
    server.kubectl()?.until_ok("get --raw /readyz").map(drop)
}

fn until_row(server: &Host, namespace: &str, field: &str, expected: &str) -> anyhow::Result<()> {
    eventually(|| {
        let row = row_in(server, namespace, CLAIM)?;
        ensure!(row[field] == expected, "{field} is not {expected:?}: {row}");
        Ok(())
    })
}

/// The first container that answers must see this word.
fn expect(server: &Host, namespace: &str, word: &str) -> anyhow::Result<()> {
    let seen = server.kubectl()?.until_ok(&format!("-n {namespace} exec db-0 -- cat /started /claims/data/db"))?;
    ensure!(seen.trim() == word, "the pod in {namespace} sees {seen:?} instead of {word:?}");
    Ok(())
}

fn container(server: &Host, namespace: &str) -> anyhow::Result<String> {
    server.kubectl()?.run(&format!("-n {namespace} get pod db-0 -o jsonpath={{..containerID}}"))
}

fn lost_directory(hosts: &[Host]) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    k.apply(&class("host", ""))?;
    k.run("annotate storageclass host defaultVolumeType=hostPath")?;
    let app = Application::start(hosts, "lost", "host", &["data"])?;
    app.write("precious")?;
    let directory = hosts[1].path(text(&app.row()?["path"]));
    let away = hosts[1].path("/var/lib/coracle/away");
    let until_said = |words: &str| k.until("-n lost get events -o jsonpath={..message}", |all| all.contains(words));

    fs::rename(&directory, &away)?;
    k.until("get pv -o jsonpath={..annotations}", |record| record.contains("Missing"))?;
    app.expect("precious")?;

    let is_main =
        |pid: &u32| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.starts_with(b"sleep\x003600"));
    crate::host::shell(&format!("kill -KILL {}", hosts[1].processes().into_iter().find(is_main).context("no pod")?))?;
    until_said("is not mounted yet")?;
    k.run("-n lost delete pod db-0")?;
    fs::create_dir(&directory).context("the node has created the directory")?;
    until_said("was created anew and is empty")?;

    fs::rename(&away, &directory)?;
    app.expect("precious")?;
    app.delete()
}

/// The restore makes the node renew a stamp on that disk.
fn full_disk(hosts: &mut [Host]) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    let until_no_volume = || k.until("get pv -o name", |names| names.trim().is_empty());
    until_no_volume()?;
    hosts[1].run(&format!("mount -t tmpfs -o size=1m full {STORAGE}"))?;
    Application::start(hosts, "full", "local-path", &["data"])?.write("precious")?;
    ensure!(fs::write(hosts[1].path(STORAGE).join("filler"), vec![1; 2 << 20]).is_err(), "the disk has room");

    let snapshot = save(&hosts[0])?;
    restore(&mut hosts[0], &snapshot)?;
    k.until("get node agent-1 -o jsonpath={.spec.taints}", |taints| taints.contains("coracle.io/faulty"))?;
    k.run("-n full delete pod db-0")?;
    expect(&hosts[0], "full", "precious")?;
    hosts[0].coracle(&format!("volume move -n full {CLAIM} --to server-1"))?;
    expect(&hosts[0], "full", "precious")?;

    k.run("delete namespace full")?;
    until_no_volume()?;
    hosts[1].run(&format!("umount --lazy {STORAGE}"))?;

    // New pods avoid the node until its next look at the disk.
    k.until("get node agent-1 -o jsonpath={.spec.taints}", |taints| !taints.contains("NoSchedule")).map(drop)
}

fn spare(hosts: &mut [Host]) -> anyhow::Result<()> {
    let app = Application::start(hosts, "idle", "local-path", &["data"])?;
    app.write("precious")?;
    app.stop()?;
    let path = text(&app.row()?["path"]).to_owned();
    Application::start(hosts, "copied", "often", &["data"])?;

    fs::copy(hosts[0].path(&save(&hosts[0])?), hosts[2].dir.join("data/moved"))?;
    crate::hosts::backup::out_of_reach(&hosts[2], || hosts[2].coracle("snapshot restore /var/lib/coracle/moved"))?;
    hosts[2].launch("server")?;
    let copy = hosts[2].kubectl()?;
    // Otherwise the deletion would wait for a last backup, which the node refuses too.
    copy.until_ok("annotate pv --all --overwrite coracle.io/backup=none")?;
    copy.until_ok("delete namespace idle --wait=false")?;
    let said = until_event(&copy, "VolumeFailedDelete")?;
    ensure!(said.contains("but the node follows"), "{said}");

    // Controllers in a process of their own send no ID.
    let (root, name) = path.rsplit_once('/').context("no path")?;
    let answer = copy.run(&format!("delete --raw /api/v1/nodes/agent-1/proxy/localVolumes/{name}?path={root}"));
    ensure!(format!("{answer:?}").contains("Conflict"), "{answer:?}");
    hosts[2].switch_off()?;

    let k = hosts[0].kubectl()?;
    k.run("-n idle scale statefulset db --replicas=1")?;
    expect(&hosts[0], "idle", "precious")?;
    k.run("delete namespace copied").map(drop)
}

fn before_changes(hosts: &mut [Host]) -> anyhow::Result<()> {
    let deleted = Application::start(hosts, "deleted", "local-path", &["data"])?;
    let moved = Application::start(hosts, "moved", "local-path", &["data"])?;
    deleted.write("saved")?;
    hosts[0].coracle("volume backup -A")?;
    let snapshot = save(&hosts[0])?;

    let k = hosts[0].kubectl()?;
    let volume = deleted.volume_name()?;
    deleted.delete()?;
    k.until("get pv -o name", |all| !all.contains(&volume))?;
    Application::start(hosts, "later", "local-path", &["data"])?;
    moved.volume(&format!("move {CLAIM} --to server-1"))?;
    moved.expect("blank")?;
    moved.write("new")?;
    let undisturbed = container(&hosts[0], "idle")?;

    restore(&mut hosts[0], &snapshot)?;
    let server = &hosts[0];
    expect(server, "moved", "new")?;
    until_row(server, "deleted", "state", "missing")?;
    until_row(server, "later", "state", "orphaned")?;
    refused(server, "status", &["deleted/data-db-0"])?;

    server.coracle(&format!("volume restore -n deleted {CLAIM}"))?;
    expect(server, "deleted", "saved")?;
    expect(server, "moved", "new")?;
    ensure!(container(server, "idle")? == undisturbed, "the restore has restarted a pod");
    k.run("-n idle delete pod db-0")?;
    expect(server, "idle", "precious")?;
    k.run("delete namespace deleted moved idle").map(drop)
}

fn before_promotion(hosts: &mut [Host]) -> anyhow::Result<()> {
    let app = Application::start(hosts, "promoted", "often", &["data"])?;
    app.write("old")?;
    let written = Timestamp::now();
    eventually(|| {
        ensure!(time(&app.row()?["standby"]["time"])? > written, "the copy is from before the write");
        Ok(())
    })?;
    let snapshot = save(&hosts[0])?;

    hosts[1].switch_off()?;
    until_row(&hosts[0], "promoted", "state", "node is lost")?;
    hosts[0].coracle(&format!("volume promote -n promoted {CLAIM} --machine-is-off"))?;
    expect(&hosts[0], "promoted", "old")?;
    hosts[0].kubectl()?.run("-n promoted exec db-0 -- sh -c 'echo new >/claims/data/db'")?;

    restore(&mut hosts[0], &snapshot)?;
    hosts[1].boot()?;
    hosts[1].relaunch()?;
    expect(&hosts[0], "promoted", "new")?;
    until_row(&hosts[0], "promoted", "node", "server-1")?;
    refused(&hosts[0], "status", &["a promotion has lost writes"])
}
