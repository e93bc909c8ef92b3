//! The clusters of released versions go on from their data directories, and return from their buckets.
//! `test/released/README.md` describes them.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::backups::in_directory;
use super::coverage::says;
use super::recover_output::RecoverOutput;
use super::recovery::Administrator;
use super::{lean_host, refused, row_in, text};
use crate::helm::Helm;
use crate::host::{EVICTION, shell};
use crate::hosts::scenarios::explained;
use crate::hosts::secrets::unpack_release;
use crate::hosts::together::step;
use crate::hosts::{GATEWAY, Host};
use crate::kubectl::eventually;

const DIRECTORY: &str = "/run/usb/coracle";
const PLAIN_SNAPSHOT: &str = "on-demand-h1-1799499843";
const SETTINGS: [[&str; 2]; 4] =
    [["etcd-s3-folder", "fixture"], ["log-archive", "true"], ["snapshot-retention", "9"], ["volume-backups", "true"]];

pub fn recovered() -> anyhow::Result<()> {
    explained(vec![lean_host("h1", 1)?, lean_host("blank", 2)?, lean_host("wiki", 3)?], |hosts| {
        let files = hosts[0].dir.clone();
        unpack_release(&hosts[0], "bucket-5c331791.tar.zst")?;

        step("a server starts on the data directory", || {
            hosts[0].launch("server")?;
            check(&hosts[0], &files)?;
            hosts[0].switch_off()
        })?;
        step("a blank machine recovers from the bucket", || {
            let blank = &mut hosts[1];
            let admin = serve_bucket(&files, blank)?;
            admin.recover(blank, "--yes")?;
            check(blank, &files)?;
            blank.coracle("volume backup -n notes data --verify")?;
            blank.switch_off()
        })?;
        step("a bad upgrade in a bucket is undone", || undo_bad_upgrade(&hosts[2], "bucket-578eb274.tar.zst"))
    })
}

pub fn last_bucket_recovered() -> anyhow::Result<()> {
    explained(vec![lean_host("wiki", 1)?, lean_host("h2", 2)?], |hosts| {
        step("the bucket recovers a blank machine", || undo_bad_upgrade(&hosts[0], "bucket-fb6f2741.tar.zst"))?;
        step("the directory recovers a blank machine", || recover_plain_directory(&hosts[1]))?;
        step("a setup encrypts the directory", || encrypt_directory(&hosts[1]))
    })
}

fn recover_plain_directory(blank: &Host) -> anyhow::Result<()> {
    unpack_release(blank, "directory-fb6f2741.tar.zst")?;
    blank.write("etc/config.yaml", &EVICTION.trim_start_matches('-').replacen('=', ": ", 1))?;
    blank.run("mkdir -p /run/usb")?;
    blank.run("mount -t tmpfs disk /run/usb")?;
    shell(&format!("cp -a {} {}", blank.dir.join("coracle").display(), blank.path(DIRECTORY).display()))?;

    says(blank, &format!("backup ls {DIRECTORY}"), &[PLAIN_SNAPSHOT])?;
    says(blank, &format!("backup test {DIRECTORY} {PLAIN_SNAPSHOT}"), &["The backup of default/data"])?;
    says(blank, &format!("recover {DIRECTORY} --yes"), &["is complete."])?;
    check_pod(blank, &fs::read_to_string(blank.dir.join("volume.sha256"))?)
}

/// The server goes on with plain snapshots there, as one does that has been upgraded.
fn encrypt_directory(server: &Host) -> anyhow::Result<()> {
    const KEY: &str = "--recovery-key=/etc/coracle/recovery.key";
    server.coracle("backup now")?;
    refused(server, "status", &["are not encrypted"])?;
    let status = String::from_utf8(server.command(&server.program).arg("status").output()?.stdout)?;
    ensure!(status.contains(&format!("`coracle backup setup {DIRECTORY}`")), "the step is missing: {status}");

    says(server, &format!("backup setup {DIRECTORY} {KEY}"), &["are encrypted now", "Backups are on"])?;
    server.coracle("backup now")?;
    let plain = server.run(&format!("find {DIRECTORY} -maxdepth 1 -type f -size +0 ! -name *.age ! -name *.json"))?;
    ensure!(plain.is_empty(), "these files are not encrypted: {plain}");
    says(server, &format!("backup test {DIRECTORY} {KEY}"), &["The backup of default/data"])?;
    says(server, &format!("backup test {DIRECTORY} {PLAIN_SNAPSHOT} {KEY}"), &["The backup of default/data"])?;
    eventually(|| server.coracle("status")).map(drop)
}

/// The machines have other addresses than they had, and an empty containerd.
pub fn nodes_go_on() -> anyhow::Result<()> {
    explained(vec![lean_host("h1", 1)?, lean_host("h2", 2)?, lean_host("w5", 3)?, lean_host("w6", 4)?], |hosts| {
        unpack_release(&hosts[0], "server-fb6f2741.tar.zst")?;
        unpack_release(&hosts[1], "agent-fb6f2741.tar.zst")?;
        hosts[0].launch("server --volume-backups --snapshot-dir=/var/lib/coracle/usb/coracle")?;
        let join = format!("agent --server=https://{}:6443 --token=lab-token-lab-token", hosts[0].address);
        hosts[1].launch(&join)?;

        for (host, archive) in hosts[2..].iter_mut().zip(["wiki-578eb274.tar.zst", "wiki-fb6f2741.tar.zst"]) {
            step(&format!("the store of {archive} has its last write"), || {
                unpack_release(host, archive)?;
                host.launch("server --disable-agent --node-name=h1")?;
                host.kubectl()?.until_ok("-n notes get configmap/only-in-log secret/acme-wiki.example")?;
                host.switch_off()
            })?;
        }
        let sum = fs::read_to_string(hosts[1].dir.join("volume.sha256"))?;
        step("the pod returns with its volume and its Secret", || check_pod(&hosts[0], &sum))?;
        step("the directories are migrated", || check_directories(&hosts[0], &hosts[1]))?;
        step("the backup in the directory is restored", || {
            hosts[0].coracle("volume restore data --as old --node h2 --time 2027-01-09T13:05:00Z")?;
            let row = row_in(&hosts[0], "default", "old")?;
            let found = in_directory(&hosts[1].path(text(&row["path"])), "sha256sum numbers")?;
            ensure!(found == sum, "the backup has other data: {found}");
            Ok(())
        })
    })
}

fn check_pod(server: &Host, sum: &str) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    let password = k.until_ok("exec deploy/notes -- cat /login/password")?;
    ensure!(password == "throwaway", "the pod has another Secret");

    let numbers = k.run("exec deploy/notes -- cat /data/numbers")?;
    fs::write(server.dir.join("numbers"), numbers)?;
    let found = in_directory(&server.dir, "sha256sum numbers")?;
    ensure!(found == sum, "the pod has other data: {found}");
    Ok(())
}

fn check_directories(server: &Host, agent: &Host) -> anyhow::Result<()> {
    for host in [server, agent] {
        host.run("test -s /var/lib/coracle/VERSION")?;
    }
    server.run("test ! -e /var/lib/coracle/agent/reserves-no-memory")?;
    let copies = agent.run("find /var/lib/coracle/agent/kubelet/checkpoints -name secret-*")?;
    ensure!(copies.is_empty(), "the agent keeps a plain Secret: {copies}");
    Ok(())
}

/// Serves the bucket among these unpacked files, and gives its new address to a blank machine.
fn serve_bucket(files: &Path, blank: &Host) -> anyhow::Result<Administrator> {
    let key = files.join("recovery.key").display().to_string();
    let admin = Administrator { bucket: bucket::Server::start(GATEWAY.parse()?)?, key };
    admin.bucket.load(&files.join("bucket"), "")?;
    blank.write("etc/config.yaml", &format!("{}node-name: h1\n", admin.blank_config("fixture")))?;
    Ok(admin)
}

/// The switch has no route to the CA that the cluster's settings name.
fn undo_bad_upgrade(blank: &Host, archive: &str) -> anyhow::Result<()> {
    const STATE: &str = "-n notes exec deployment/wiki -- sh -c 'echo $VERSION; cat /data/db'";
    unpack_release(blank, archive)?;
    let admin = serve_bucket(&blank.dir, blank)?;

    let recovery = RecoverOutput::run(blank, &format!("coracle recover {} --yes", admin.key))?;
    ensure!(!recovery.has_taken_objects_of_data("wiki"), "it has set objects back that fit");
    let k = blank.kubectl()?;
    k.run("-n notes get configmap/only-in-log secret/acme-wiki.example")?;
    k.until(STATE, |state| state == "2\nruined\n")?;
    check_certificate(blank)?;

    let command = format!("coracle recover -n notes release/wiki --recovery-key {} --yes", admin.key);
    let rows = RecoverOutput::run(blank, &format!("{command} --dry-run"))?.rows()?;
    // A backup without objects takes those of its time from the log.
    let choice = match rows.iter().rfind(|row| row.revision == "1") {
        Some(row) => format!("--version {}", row.id),
        None => format!("--to {}", rows[1].time + Duration::from_secs(1)),
    };
    RecoverOutput::run(blank, &format!("{command} {choice}"))?;
    k.until(STATE, |state| state.starts_with("1\n"))?;
    check_sums(blank, &blank.dir, "db numbers")?;

    let release = Helm::new(blank.kubeconfig_at(&blank.address)?, "notes")?.json("status wiki")?;
    let is_first = release["manifest"].as_str().is_some_and(|manifest| manifest.contains("value: \"1\""));
    ensure!(release["info"]["status"] == "deployed" && is_first, "Helm disagrees: {release}");
    Ok(())
}

/// The certificate is taken over: it returns when its Secret is deleted. It is served, and no order has begun.
fn check_certificate(server: &Host) -> anyhow::Result<()> {
    const CHAIN: &str = r"-n notes get secret acme-wiki.example -o 'jsonpath={.data.tls\.crt}'";
    let k = server.kubectl()?;
    let chain = k.run(CHAIN)?;
    k.until("-n kube-system get secrets --field-selector type=coracle.io/acme-host", |all| {
        all.contains("wiki.example")
    })?;
    k.run("-n notes delete secret acme-wiki.example")?;
    ensure!(k.until_ok(CHAIN)? == chain, "the Secret has another certificate");

    let pem = String::from_utf8(STANDARD.decode(&chain)?)?;
    let leaf = pem.split("-----").nth(2).context("no certificate")?.trim();
    let visit =
        format!("curl -ksS -o /dev/null -w %{{certs}} --noproxy * --resolve wiki.example:443:{}", server.address);
    eventually(|| {
        ensure!(shell(&format!("{visit} https://wiki.example/"))?.contains(leaf), "another certificate is served");
        Ok(())
    })?;

    // An order counts as failed from before it is made, and this CA cannot be reached.
    let account = "-n kube-system get secrets --field-selector type=coracle.io/acme-account";
    let history = STANDARD.decode(k.run(&format!("{account} -o jsonpath={{.items[0].data.history}}"))?)?;
    let history: serde_json::Value = serde_json::from_slice(&history)?;
    ensure!(history["hosts"]["wiki.example"]["failures"].as_u64().unwrap_or(0) == 0, "it has ordered: {history}");
    Ok(())
}

/// These files of the volume must have the sums in `volume.sha256`.
fn check_sums(server: &Host, files: &Path, names: &str) -> anyhow::Result<()> {
    let row = row_in(server, "notes", "data")?;
    ensure!(row["state"] == "ready", "{row}");
    let sums = in_directory(&server.path(text(&row["path"])), &format!("sha256sum {names}"))?;
    ensure!(sums == fs::read_to_string(files.join("volume.sha256"))?, "the volume has other data: {sums}");
    Ok(())
}

/// The cluster has its last object and its settings, and its pod runs on the newest files.
fn check(server: &Host, files: &Path) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    let seen = k.until_ok("-n notes exec deploy/app -- ls /data")?;
    ensure!(seen.split_whitespace().eq(["added", "db", "numbers"]), "the pod sees {seen:?}");
    k.run("-n notes get configmap only-in-log").context("the last write is lost")?;

    check_sums(server, files, "added db numbers")?;

    let listed = server.coracle("settings list")?;
    for setting in SETTINGS {
        let is_listed = listed.lines().any(|line| line.split_whitespace().take(2).eq(setting));
        ensure!(is_listed, "the settings lack {setting:?}:\n{listed}");
    }
    Ok(())
}
