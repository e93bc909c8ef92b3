//! The place of the backups: a disk that recovers a blank machine, and a bucket that would end with the cluster.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::coverage::{application, says};
use super::{claims, lean_host, lean_hosts, refused};
use crate::host::{EVICTION, shell};
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::hosts::{GATEWAY, Host};
use crate::kubectl::eventually;

/// A file system in memory plays the disk, and a second mount of it can come and go.
const DISK: &str = "/run/disk";
const MOUNT_POINT: &str = "/var/lib/coracle/usb";
const DIRECTORY: &str = "/var/lib/coracle/usb/coracle";
const FILE: &str = "/etc/coracle/recovery.key";
const INSIDE: &str = "the bucket is inside the cluster";

pub fn disk_recovers_a_blank_machine() -> anyhow::Result<()> {
    let mut hosts = lean_hosts(1, 0)?;
    hosts.push(lean_host("blank", 2)?);
    explained(hosts, |hosts| {
        start(&mut hosts[..1], 1, "")?;
        let (server, blank) = (&hosts[0], &hosts[1]);
        server.kubectl()?.run("create namespace shop")?;
        deploy(server, "early")?;

        step("set up backups on the disk", || {
            plug_in(server)?;
            let beside = format!("backup setup {DIRECTORY} --recovery-key={MOUNT_POINT}/recovery.key");
            refused(server, &beside, &["would lie with the backups"])?;
            says(server, &setup_of_disk(), &["shop/early: backed up", "Backups are on"])?;
            eventually(|| server.coracle("status --strict"))
        })?;
        step("a missing disk is named, and not replaced", || lose_disk(server))?;
        step("an application that is younger than the last snapshot gets a backup", || {
            deploy(server, "late")?;
            server.coracle("backup now -n shop late")?;
            says(server, &format!("backup test {FILE}"), &["The backup of shop/late"])
        })?;

        plug_in(blank)?;
        blank.write("etc/recovery.key", &server.run(&format!("cat {FILE}"))?)?;
        shell(&format!("cp -aT {} {}", server.path(DISK).display(), blank.path(DISK).display()))?;
        hosts[0].switch_off()?;
        step("the disk recovers a blank machine", || recover(&hosts[1]))
    })
}

/// The first server has the earlier backups of volumes, and runs the controllers.
pub fn disk_works_on_any_server() -> anyhow::Result<()> {
    explained(lean_hosts(3, 0)?, |hosts| {
        start(hosts, 3, " --volume-backups")?;
        hosts[0].kubectl()?.run("create namespace shop")?;
        deploy(&hosts[0], "wiki")?;
        hosts[0].coracle("backup now")?;

        plug_in(&hosts[1])?;
        says(&hosts[1], &setup_of_disk(), &["shop/wiki: backed up"])?;
        says(&hosts[1], &format!("backup test {FILE}"), &["The backup of shop/wiki"])?;
        refused(&hosts[0], "backup ls", &["belongs to the server server-2"])?;

        step("the server with the disk archives the log, whichever leads", || {
            hosts[0].coracle("settings set log-archive=true log-archive-interval=1s")?;
            hosts[0].kubectl()?.run("-n shop create configmap only-in-log")?;
            let export = format!("snapshot export --to latest -n shop --recovery-key={FILE}");
            eventually(|| says(&hosts[1], &export, &["only-in-log"]))
        })?;
        for server in hosts.iter() {
            eventually(|| server.coracle("status --strict"))?;
        }
        ensure!(!hosts[0].path(DIRECTORY).exists(), "a server without the disk has created its directory");
        Ok(())
    })
}

fn setup_of_disk() -> String {
    format!("backup setup {DIRECTORY} --recovery-key={FILE}")
}

/// Runs an application of this name with a PVC of this name, and writes the file `saved`.
fn deploy(server: &Host, name: &str) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    k.apply(&claims(&[name], "local-path"))?;
    k.apply(&application(name, json!({"persistentVolumeClaim": {"claimName": name}}), &json!({})))?;
    k.run(&format!("-n shop rollout status deployment/{name}"))?;
    k.run(&format!("-n shop exec deployment/{name} -- touch /data/saved")).map(drop)
}

fn plug_in(host: &Host) -> anyhow::Result<()> {
    host.run(&format!("mkdir -p {DISK} {MOUNT_POINT}"))?;
    host.run(&format!("mount -t tmpfs disk {DISK}"))?;
    host.run(&format!("mount --bind {DISK} {MOUNT_POINT}")).map(drop)
}

fn lose_disk(server: &Host) -> anyhow::Result<()> {
    server.run(&format!("umount {MOUNT_POINT}"))?;
    for command in ["status", "backup now", "recover -n shop --yes", &setup_of_disk()] {
        refused(server, command, &["is not mounted"])?;
    }
    ensure!(!server.path(DIRECTORY).exists(), "the directory is on the system disk now");

    server.run(&format!("mount --bind {DISK} {MOUNT_POINT}"))?;
    server.coracle("backup now --expire")?;
    eventually(|| server.coracle("status --strict")).map(drop)
}

fn recover(blank: &Host) -> anyhow::Result<()> {
    blank.write("etc/config.yaml", &EVICTION.trim_start_matches('-').replacen('=', ": ", 1))?;
    // This machine has the disk at another path.
    let directory = format!("{DISK}/coracle");
    blank.run(&format!("umount {MOUNT_POINT}"))?;
    refused(blank, &format!("recover {FILE} --yes"), &["is not mounted"])?;
    refused(blank, &format!("recover {directory} --yes"), &["give their recovery file"])?;
    says(blank, &format!("recover {directory} --recovery-key={FILE} --yes"), &["is complete."])?;
    for name in ["early", "late"] {
        blank.kubectl()?.run(&format!("-n shop exec deployment/{name} -- ls /data/saved"))?;
    }

    says(blank, "backup now", &[&format!("are in {directory}/")])?;
    eventually(|| blank.coracle("status --strict")).map(drop)
}

pub fn bucket_inside_is_not_green() -> anyhow::Result<()> {
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    explained(lean_hosts(1, 0)?, |hosts| {
        start(hosts, 1, "")?;
        let server = &hosts[0];
        server.kubectl()?.run("create namespace shop")?;
        deploy(server, "wiki")?;
        step("a pod with a PVC serves the bucket", || serve_from_pod(server, &bucket))?;

        let inside = format!("http://{}:30900/{}/inside", server.address, bucket::NAME);
        step("all commands say where the bucket is", || {
            says(server, &setup_line(&inside), &["shop/wiki: backed up", "shop/minio: it holds the bucket itself"])?;
            let gap = "PVC shop/minio has no backup: it holds the bucket itself";
            eventually(|| says(server, "status", &[INSIDE, "Service shop/minio", gap, "with a backup: shop/wiki."]))?;
            refused(server, "status --strict", &[])?;
            refused(server, &format!("backup test {FILE}"), &[INSIDE])?;
            ensure!(!bucket.state().objects.keys().any(|key| key.contains("minio")), "the bucket has copied itself");
            Ok(())
        })?;
        step("outside, the same PVC gets its backup", || {
            says(server, &setup_line(&format!("{}/outside", bucket.url())), &["shop/minio: backed up"])?;
            eventually(|| server.coracle("status --strict"))
        })?;
        step("without the log, a new PVC brings one snapshot", || add_claims(server, &bucket))?;
        step("the test opens the objects of a backup", || {
            for (_, object) in bucket.state().objects.iter_mut().filter(|(key, _)| key.contains("/objects/")) {
                object.bytes.truncate(40);
            }
            refused(server, &format!("backup test {FILE}"), &["cannot be restored", "shop/stock"])
        })
    })
}

fn setup_line(url: &str) -> String {
    format!("backup setup {url} --access-key=test --secret-key=test --recovery-key={FILE}")
}

/// The pod passes each connection on to the pretend bucket, so to the cluster it is the S3 server.
fn serve_from_pod(server: &Host, bucket: &bucket::Server) -> anyhow::Result<()> {
    let volume = json!({"persistentVolumeClaim": {"claimName": "minio"}});
    let mut deployment: Value = serde_json::from_str(&application("minio", volume, &json!({})))?;
    let forward = format!("nc -ll -p 9000 -e nc {GATEWAY} {}", bucket.address.port());
    deployment["spec"]["template"]["spec"]["containers"][0]["command"] = json!(Vec::from_iter(forward.split(' ')));
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "minio", "namespace": "shop"},
        "spec": {"type": "NodePort", "selector": {"app": "minio"}, "ports": [{"port": 9000, "nodePort": 30900}]}});

    let k = server.kubectl()?;
    for object in [claims(&["minio"], "local-path"), deployment.to_string(), service.to_string()] {
        k.apply(&object)?;
    }
    eventually(|| server.run(&format!("curl -fsS -m 3 http://{}:30900/{}", server.address, bucket::NAME))).map(drop)
}

fn add_claims(server: &Host, bucket: &bucket::Server) -> anyhow::Result<()> {
    server.coracle("settings set log-archive=false")?;
    let saved = server.coracle("snapshot save")?;
    let earlier = saved.split_whitespace().find(|word| word.starts_with("s3://")).context("nothing was uploaded")?;
    for name in ["orders", "stock"] {
        deploy(server, name)?;
        server.coracle(&format!("volume backup -n shop {name}"))?;
        says(server, &format!("backup test {FILE}"), &[&format!("The backup of shop/{name}")])?;
    }
    let count = bucket.state().objects.keys().filter(|key| key.starts_with("outside/new-pvc-")).count();
    ensure!(count == 2, "one snapshot and its description should be left, not {count} objects");

    let damage = server.kubectl()?.run("get events --field-selector=reason=BackupDamaged -o name")?;
    ensure!(damage.trim().is_empty(), "two uploads of one snapshot have met");

    let named = ["lacks the PVC shop/orders", "lacks the PVC shop/stock", "`coracle recover -n shop`"];
    says(server, &format!("backup test {FILE} {earlier}"), &named)?;
    says(server, &format!("recover {FILE} {earlier} --dry-run"), &named)
}
