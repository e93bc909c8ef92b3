//! The test damages images as a power cut does, with each containerd of this machine. `test/suites/machine` cuts real power.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::Host;
use super::images::run_on;
use super::pulls::{CTR, containerd_versions, use_containerd};
use super::registry::{Image, Registry};
use super::scenarios::explained;
use super::together::{hosts, start, step};
use crate::host::shell;
use crate::kubectl::eventually;

const NODE: &str = "server-1";
const RECORD: &str = "data/agent/kubelet/synced-layers.json";
const LAYERS: &str = "data/agent/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots";
const BLOBS: &str = "data/agent/containerd/io.containerd.content.v1.content/blobs/sha256";
/// The layer of this image is the only blob above [`LARGE`].
const LOST: &str = "registry.example/lost:1";
const LARGE: u64 = 32 << 20;
const PULLED: &str = "registry.example/pulled:1";
const PODS: [(&str, &str); 3] = [("imported", "coracle.invalid/web:v1"), ("pulled", PULLED), ("lost", LOST)];

pub fn heal() -> anyhow::Result<()> {
    let registry = Registry::start(5014, None)?;
    registry.push(&Image::build("pulled:1", 1024)?, "pulled:1")?;
    registry.push(&Image::build("lost:1", LARGE)?, "lost:1")?;
    let mirrors = json!({"mirrors": {"registry.example": {"endpoint": [format!("http://{}", registry.address)]}}});

    for programs in containerd_versions() {
        explained(hosts(1, 0)?, |hosts| {
            use_containerd(&hosts[0], programs.as_deref())?;
            hosts[0].write("etc/registries.yaml", &mirrors.to_string())?;
            start(hosts, 1, " --disable-default-registry-endpoint")?;
            let host = &mut hosts[0];
            step("layers and a blob that missed the disk return", || unsynced_files_return(host))?;
            step("synced layers stay", || synced_layers_stay(host))?;
            step("the pause image that an earlier version broke returns", || inherited_pause_returns(host))?;
            step("a broken image is removed and pulled again", || removal_heals(host))
        })?;
    }
    Ok(())
}

/// The pod's status may be from before a reboot, so this asks the pod itself.
fn answers(host: &Host, pod: &str) -> anyhow::Result<()> {
    let k = host.kubectl()?;
    eventually(|| k.run(&format!("exec {pod} -- /web get http://127.0.0.1:8080/")).map(drop))
}

fn all_answer(host: &Host) -> anyhow::Result<()> {
    PODS.iter().try_for_each(|(pod, _)| answers(host, pod))
}

fn reboot(host: &mut Host, meanwhile: impl FnOnce(&Path) -> anyhow::Result<()>) -> anyhow::Result<()> {
    host.switch_off()?;
    meanwhile(&host.dir)?;
    host.boot()?;
    host.relaunch()
}

/// Empties the files of this name in all layers.
fn empty(disk: &Path, name: &str) -> anyhow::Result<()> {
    shell(&format!("find {} -type f -name {name} -exec truncate --size=0 {{}} +", disk.join(LAYERS).display()))
        .map(drop)
}

/// Gives each layer a child that the garbage collection removes, as after an interrupted pull. containerd then refuses to
/// remove the layer itself.
fn lose_children(host: &Host) -> anyhow::Result<()> {
    for (number, (name, _)) in layers(host)?.into_iter().enumerate() {
        host.run(&format!("{CTR} snapshots prepare child-{number} {name}"))?;
        host.run(&format!("{CTR} snapshots label child-{number} containerd.io/gc.root="))?;
    }
    host.run(&format!("{CTR} leases create --id collection"))?;
    host.run(&format!("{CTR} leases delete --sync collection"))?;
    ensure!(!host.run(&format!("{CTR} snapshots list"))?.contains("child-"), "the children have stayed");
    Ok(())
}

fn unsynced_files_return(host: &mut Host) -> anyhow::Result<()> {
    let k = host.kubectl()?;
    PODS.iter().try_for_each(|(pod, image)| run_on(&k, pod, NODE, image))?;
    all_answer(host)?;
    lose_children(host)?;

    reboot(host, |disk| {
        fs::write(disk.join(RECORD), json!({"boot": "the last", "layers": {}}).to_string())?;
        empty(disk, "web")?;
        empty(disk, "pause")?;
        let deleted = shell(&format!("find {} -size +{LARGE}c -print -delete", disk.join(BLOBS).display()))?;
        ensure!(deleted.lines().count() == 1, "the test has deleted these blobs: {deleted}");
        Ok(())
    })?;
    all_answer(host)
}

/// The names of the layers of images, and the times of their creation.
fn layers(host: &Host) -> anyhow::Result<Vec<(String, String)>> {
    let listed = host.run(&format!("{CTR} snapshots list"))?;
    let names = listed.lines().filter(|line| line.contains("Committed")).filter_map(|line| line.split(' ').next());
    let with_time = |name: &str| {
        let info: serde_json::Value = serde_json::from_str(&host.run(&format!("{CTR} snapshots info {name}"))?)?;
        Ok((name.to_owned(), info["Created"].as_str().context("no time")?.to_owned()))
    };
    names.map(with_time).collect()
}

fn synced_layers_stay(host: &mut Host) -> anyhow::Result<()> {
    let before = layers(host)?;
    ensure!(before.len() > PODS.len(), "the node has the layers {before:?}");
    eventually(|| {
        let record = fs::read_to_string(host.dir.join(RECORD))?;
        ensure!(before.iter().all(|(name, _)| record.contains(name)), "the node has recorded {record}");
        Ok(())
    })?;

    reboot(host, |_| Ok(()))?;
    all_answer(host)?;
    let after = layers(host)?;
    ensure!(after == before, "the layers were {before:?}, and are {after:?}");
    Ok(())
}

fn inherited_pause_returns(host: &mut Host) -> anyhow::Result<()> {
    reboot(host, |disk| {
        fs::remove_file(disk.join(RECORD))?;
        empty(disk, "pause")
    })?;
    all_answer(host)
}

fn removal_heals(host: &Host) -> anyhow::Result<()> {
    let k = host.kubectl()?;
    k.run("delete pods --all --grace-period=1")?;
    empty(&host.dir, "web")?;
    // The label keeps a layer from containerd's garbage collection, as a lease or another image does.
    for (name, _) in layers(host)? {
        host.run(&format!("{CTR} snapshots label {name} containerd.io/gc.root=test"))?;
    }

    eventually(|| host.coracle(&format!("image rm {PULLED}")))?;
    run_on(&k, "again", NODE, PULLED)?;
    answers(host, "again")
}
