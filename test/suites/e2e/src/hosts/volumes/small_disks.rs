//! Backups on a small disk and with a busy bucket, of deleted claims and hand-written volumes, and for a new key.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::application::{Application, class};
use super::recovery::Administrator;
use super::{STORAGE, lean_host, lean_hosts, refused, text};
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::hosts::{GATEWAY, Host, s3};
use crate::kubectl::{Kubectl, eventually};

/// It takes four fifths of the disk, and is written to all the time.
const DATABASE: &str = "cd /claims/data; head -c 41943040 /dev/urandom >big; \
    (while usleep 100000; do dd if=/dev/urandom of=big bs=8k count=1 seek=$((RANDOM % 50 * 100)) conv=notrunc; \
    head -c 100 big >>log || touch /refused; done) >/dev/null 2>&1 &";
/// The parent of the hand-written volumes. Each host has its own.
const DISKS: &str = "/var/lib/coracle/disks";
const HAND_WRITTEN: [&str; 2] = ["plain", "mounted"];

struct Site<'a> {
    hosts: &'a [Host],
    k: Kubectl,
    bucket: &'a bucket::Server,
}

type Case = fn(&Site<'_>) -> anyhow::Result<()>;

const CASES: &[(&str, Case)] = &[
    ("a database takes four fifths of its disk, and no job fills the rest", large_database),
    ("a deleted claim keeps its last writes, also while the bucket is busy", deleted_claim),
    ("a retained volume gets a last backup, and one that has opted out none", released_volumes),
    ("hand-written volumes get backups, and only a restore touches them", hand_written),
];

pub fn keep_all_data() -> anyhow::Result<()> {
    let hosts = lean_hosts(1, 0)?;
    let (_, recipient) = s3::recovery_key("first.key")?;
    let (key, new_recipient) = s3::recovery_key("second.key")?;
    let admin = Administrator { bucket: bucket::Server::start(GATEWAY.parse()?)?, key };
    let bucket = &admin.bucket;
    explained(hosts, |hosts| {
        hosts[0].write("etc/config.yaml", &format!("{}{recipient}volume-backups: true\n", bucket.settings("one")))?;
        mount(&hosts[0], STORAGE)?;
        prepare_disks(&hosts[0])?;
        step("the node is Ready", || start(hosts, 1, ""))?;

        let mut failures = Vec::new();
        let mut run = |name: &'static str, case: &mut dyn FnMut() -> anyhow::Result<()>| {
            if let Err(error) = step(name, case) {
                println!("    {error:#}");
                failures.push(name);
            }
        };
        let site = Site { hosts, k: hosts[0].kubectl()?, bucket };
        for (name, case) in CASES {
            run(name, &mut || case(&site));
        }
        run("a new recovery key opens all backups", &mut || new_key(&site, &admin.key, &new_recipient));

        run("a snapshot does not know of the backups", &mut || forgetful_snapshot(&site));

        hosts[0].switch_off()?;
        run("hand-written volumes return on a blank machine", &mut || blank_machine(&admin));
        ensure!(failures.is_empty(), "these cases failed: {failures:?}");
        Ok(())
    })
}

fn mount(host: &Host, path: &str) -> anyhow::Result<()> {
    host.run(&format!("mkdir -p {path}"))?;
    host.run(&format!("mount -t tmpfs -o size=50m,nr_inodes=1000 small {path}")).map(drop)
}

fn prepare_disks(host: &Host) -> anyhow::Result<()> {
    mount(host, &format!("{DISKS}/mounted"))
}

impl Site<'_> {
    fn exec(&self, namespace: &str, script: &str) -> anyhow::Result<()> {
        self.k.run(&format!("-n {namespace} exec db-0 -- sh -c '{script}'")).map(drop)
    }

    fn until_no_volume(&self, namespace: &str) -> anyhow::Result<()> {
        self.k.until("get pv -o jsonpath={..claimRef.namespace}", |all| !all.contains(namespace)).map(drop)
    }
}

fn backups(app: &Application<'_>) -> anyhow::Result<Vec<Value>> {
    Ok(serde_json::from_str(&app.volume("backups -o json")?)?)
}

fn large_database(site: &Site<'_>) -> anyhow::Result<()> {
    let server = &site.hosts[0];
    let app = Application::start(site.hosts, "large", "local-path", &["data"])?;
    site.exec("large", DATABASE)?;
    for _ in 0..2 {
        println!("    {}", app.volume("backup data-db-0")?);
    }
    app.refused("restore data-db-0 --as copy", &["No space left on device", STORAGE, "of 50.0 MiB are free"])?;
    // A backup takes all PVCs of the namespace, and fails for one without data.
    site.k.run("-n large delete pvc copy")?;
    app.refused("restore data-db-0 --replace", &["needs at least 40."])?;
    site.exec("large", "test ! -e /refused")?;

    app.stop()?;
    check_with_restic(site, &app)?;
    let directory = server.path(text(&app.row()?["path"]));
    fs::remove_file(directory.join("big"))?;
    for number in 0..600 {
        fs::write(directory.join(number.to_string()), "")?;
    }
    // Files in use need inodes on the stage, until they have cooled.
    app.volume("backup data-db-0")?;
    app.refused("restore data-db-0 --replace", &["of 1000 inodes are free"])?;
    eventually(|| {
        let left = server.run(&format!("ls -A {STORAGE}/_copies"))?;
        ensure!(left.trim().is_empty(), "the jobs have left {left}");
        Ok(())
    })?;

    app.delete()?;
    site.until_no_volume("large")
}

/// The chunks of a file in use are in packs that rustic has not written.
fn check_with_restic(site: &Site<'_>, app: &Application<'_>) -> anyhow::Result<()> {
    let volume = app.volume_name()?;
    let repository = site.hosts[0].dir.join("repository");
    for (key, object) in &site.bucket.state().objects {
        if let Some((_, name)) = key.split_once(&format!("{volume}/")) {
            let path = repository.join(name);
            fs::create_dir_all(path.parent().unwrap_or(&repository))?;
            fs::write(path, &object.bytes)?;
        }
    }

    let mut restic = Command::new("restic");
    restic.env("RESTIC_REPOSITORY", &repository).env("RESTIC_PASSWORD", app.volume(&format!("password {volume}"))?);
    let output = restic.args(["--no-cache", "--no-lock", "check", "--read-data"]).output()?;
    ensure!(output.status.success(), "restic: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn deleted_claim(site: &Site<'_>) -> anyhow::Result<()> {
    let app = Application::start(site.hosts, "deleted", "local-path", &["data", "log"])?;
    app.volume("backup --all")?;
    app.write("morning")?;
    app.stop()?;

    site.bucket.state().busy = Some(bucket::Busy::new("one/volumes/deleted_", Duration::from_secs(3)));
    site.k.run("-n deleted delete pvc --all")?;
    app.volume("restore data-db-0 log-db-0")?;
    app.apply()?;
    app.expect("morning morning")?;
    app.delete()?;
    site.until_no_volume("deleted")
}

fn released_volumes(site: &Site<'_>) -> anyhow::Result<()> {
    site.k.apply(&class("kept", "reclaimPolicy: Retain"))?;
    let kept = Application::start(site.hosts, "kept", "kept", &["data"])?;
    kept.discard()?;

    let cache = Application::start(site.hosts, "cache", "local-path", &["data"])?;
    site.k.run("-n cache annotate pvc data-db-0 coracle.io/backup=none")?;
    cache.delete()?;
    site.until_no_volume("cache")?;
    ensure!(backups(&cache)?.is_empty(), "the claim that has opted out has a backup");
    eventually(|| backups(&kept)?.pop().map(drop).context("the retained volume has no backup"))
}

fn volume(name: &str) -> Value {
    let path = format!("{DISKS}/{name}");
    let mut spec = json!({"storageClassName": name, "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"]});
    if name == "plain" {
        spec["hostPath"] = json!({"path": path, "type": "DirectoryOrCreate"});
    } else {
        let node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["server-1"]});
        spec["local"] = json!({"path": path});
        spec["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}});
    }
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
}

fn hand_written(site: &Site<'_>) -> anyhow::Result<()> {
    let server = &site.hosts[0];
    let begin = |name: &'static str| {
        site.k.apply(&volume(name).to_string())?;
        let app = Application::start(site.hosts, name, name, &["data"])?;
        app.write("saved")?;
        app.volume("backup data-db-0")?;
        app.write("later").map(|()| app)
    };
    let [plain, mounted] = HAND_WRITTEN.map(begin);
    let (plain, mounted) = (plain?, mounted?);
    let found = server.run(&format!("find {DISKS} -mindepth 1"))?;
    ensure!(found.lines().count() == 4, "the backups have left something: {found}");

    mounted.refused("restore data-db-0 --replace", &["is a mount point"])?;
    mounted.expect("later")?;
    refused(server, "volume standby -n mounted data-db-0", &["hand-written"])?;

    let said = plain.volume("restore data-db-0 --replace")?;
    plain.expect("saved")?;
    let undo = said.split('`').find_map(|part| part.strip_prefix("coracle recover")).context(said.clone())?;
    server.coracle(&format!("recover{undo} --yes"))?;
    plain.expect("later")?;
    site.k.apply(&volume("plain").to_string()).map(drop)
}

/// No command asks for a backup here, so the blank machine gets "later" only if the change has started one.
fn new_key(site: &Site<'_>, key: &str, recipient: &str) -> anyhow::Result<()> {
    let server = &site.hosts[0];
    server.coracle(&format!("settings set {}", recipient.trim().replacen(": ", "=", 1)))?;
    eventually(|| server.coracle("status"))?;

    let output = server.command(&server.program).args(["volume", "unlock", "--recovery-key", key]).output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && !said.contains("PVC"), "the key does not open all passwords: {said}");
    server.coracle(&format!("snapshot drill --recovery-key {key}")).map(drop)
}

/// As if it were from before the first backup of `plain`. Its pod only reads by now, so Coracle does not note it again.
fn forgetful_snapshot(site: &Site<'_>) -> anyhow::Result<()> {
    let mount =
        json!([{"op": "add", "path": "/spec/template/spec/containers/0/volumeMounts/0/readOnly", "value": true}]);
    site.k.run(&format!("-n plain patch statefulset db --type=json -p '{mount}'"))?;
    site.k.run("-n plain rollout status statefulset db")?;
    site.k.run("annotate pv plain coracle.io/data-node- coracle.io/copies-")?;
    site.k.until("get pv plain -o jsonpath={.metadata.annotations}", |all| all.contains("ReadOnly"))?;
    site.hosts[0].coracle("snapshot save").map(drop)
}

fn blank_machine(admin: &Administrator) -> anyhow::Result<()> {
    explained(vec![lean_host("blank", 1)?], |hosts| {
        prepare_disks(&hosts[0])?;
        hosts[0].write("etc/config.yaml", &admin.blank_config("one"))?;
        admin.recover(&hosts[0], "--yes")?;
        for name in HAND_WRITTEN {
            Application::new(hosts, name, name, &["data"])?.expect("later")?;
            let found = hosts[0].run(&format!("ls -A {DISKS}/{name}"))?;
            ensure!(found.trim() == "db", "{DISKS}/{name} has {found}");
        }
        hosts[0].coracle("volume backup -A").map(drop)
    })
}
