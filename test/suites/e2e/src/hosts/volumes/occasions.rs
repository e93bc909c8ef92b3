//! Backups have the objects of their moment, follow upgrades, and give their room back. The server has no bucket, and a small
//! disk for its backups.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::application::Application;
use super::undo::DEFINITION;
use super::{lean_hosts, refused, row_in, text};
use crate::helm::Helm;
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::kubectl::{Kubectl, eventually};

const SNAPSHOTS: &str = "/var/lib/coracle/snapshots";
const CONFIG: &str = "volume-backups: true\nsnapshot-retention: 1\nsnapshot-schedule-cron: '@every 1000h'\n";
/// The database keeps its password's hash. The hook migrates it, and stays after an uninstallation, as the PVC does.
const CHART: &str = r#"
{{- $old := lookup "v1" "Secret" .Release.Namespace "vault" }}
apiVersion: v1
kind: Secret
metadata: {name: vault}
data: {KEY: "{{ dig "data" "KEY" (randAlphaNum 12 | b64enc) $old }}"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: vault}
data: {version: "{{ .Values.version }}"}
{{- range until 20 }}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: "page-{{ . }}"}}
{{- end }}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: vault, namespace: kube-system}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: vault}}
---
{apiVersion: example.com/v1, kind: Db, metadata: {name: vault}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: vault}
spec:
  selector: {matchLabels: {app: vault}}
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
  template:
    metadata: {labels: {app: vault}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        command: [sh, -c, '[ -e /data/key ] || echo $KEY >/data/key; exec sleep 3600']
        envFrom: [{secretRef: {name: vault}}]
        volumeMounts: [{name: data, mountPath: /data}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: pre-upgrade}}
spec:
  template:
    spec:
      restartPolicy: Never
      volumes: [{name: data, persistentVolumeClaim: {claimName: data-vault-0}}]
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        command: [sh, -c, 'echo {{ .Values.version }} >/data/schema']
        volumeMounts: [{name: data, mountPath: /data}]
"#;
/// The gap after the first backup, and the time for the next one.
const SECOND_BACKUP_LIMIT: Duration = Duration::from_secs(300);

pub fn keep_objects_and_data() -> anyhow::Result<()> {
    explained(lean_hosts(1, 0)?, |hosts| {
        hosts[0].write("etc/config.yaml", CONFIG)?;
        hosts[0].run(&format!("mkdir -p {SNAPSHOTS}"))?;
        hosts[0].run(&format!("mount -t tmpfs -o size=50m small {SNAPSHOTS}"))?;
        step("the node is Ready", || start(hosts, 1, ""))?;

        let helm = Helm::new(hosts[0].kubeconfig_at(&hosts[0].address)?, "vault")?;
        helm.write_chart("vault", CHART)?;
        step("a full disk is freed", || full_disk(hosts))?;
        step("an upgrade brings a backup, also after a restart", || one_upgrade(&mut hosts[0], &helm))?;
        step("ten quick upgrades bring few", || many_upgrades(&hosts[0], &helm))?;
        step("the objects outlive their release and all snapshots", || uninstallation(&hosts[0], &helm))?;
        step("a backup during an upgrade says so", || upgrade_during_backup(&hosts[0], &helm))?;
        step("the data gets its backup without the objects", || unwritable_objects(&hosts[0]))?;
        step("one command cleans up", || clean_up(&hosts[0]))
    })
}

fn listed(server: &Host, namespace: &str, part: &str) -> anyhow::Result<Vec<Value>> {
    let all: Value = serde_json::from_str(&server.coracle(&format!("backup ls -n {namespace} -o json"))?)?;
    all[part].as_array().cloned().with_context(|| format!("there are no {part} in {all}"))
}

fn after_upgrades(server: &Host) -> anyhow::Result<usize> {
    Ok(listed(server, "vault", "versions")?.iter().filter(|row| row["notes"][0] == "after a change").count())
}

fn until_upgrades_have_their_backup(k: &Kubectl) -> anyhow::Result<()> {
    let records = r"get pv -o jsonpath={..annotations.coracle\.io/copies}";
    k.within(SECOND_BACKUP_LIMIT, records, |all| !all.contains("awaitingBackup")).map(drop)
}

/// Returns when the controller has noticed the upgrade.
fn upgrade(k: &Kubectl, helm: &Helm, flags: &str) -> anyhow::Result<()> {
    helm.run(&format!("upgrade vault ./vault {flags}"))?;
    k.until(r"get pv -o jsonpath={..annotations.coracle\.io/copies}", |all| all.contains("awaitingBackup")).map(drop)
}

fn full_disk(hosts: &[Host]) -> anyhow::Result<()> {
    let server = &hosts[0];
    let k = server.kubectl()?;
    let app = Application::start(hosts, "full", "local-path", &["data"])?;
    let rewrite = || k.run("-n full exec db-0 -- sh -c 'head -c 18000000 /dev/urandom >/claims/data/big'");
    for _ in 0..2 {
        rewrite()?;
        app.volume("backup data-db-0")?;
    }
    rewrite()?;
    app.refused("backup data-db-0", &["No space left on device", "coracle backup delete"])?;

    let oldest = text(&listed(server, "full", "versions")?[0]["id"]).to_owned();
    refused(server, &format!("backup delete {oldest}"), &["nothing was deleted"])?;
    server.coracle(&format!("backup delete {oldest} --yes"))?;
    app.volume("backup data-db-0 --expire")?;

    // The retention has deleted the backup with the large file, but its data would stay for a day.
    k.run("-n full exec db-0 -- rm /claims/data/big")?;
    app.volume("backup data-db-0 --expire")?;
    rewrite()?;
    app.volume("backup data-db-0 --expire")?;

    k.run("-n full annotate pvc data-db-0 coracle.io/backup=none")?;
    let volume = app.volume_name()?;
    eventually(|| app.volume(&format!("delete-backups {volume}")))?;
    app.discard()
}

fn one_upgrade(server: &mut Host, helm: &Helm) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    k.apply(DEFINITION)?;
    k.run("wait --for=condition=Established crd/dbs.example.com")?;
    helm.run("install vault ./vault --create-namespace --set version=1 --wait")?;
    k.run("-n vault wait --for=condition=BackedUp pvc/data-vault-0 --timeout=2m")?;
    ensure!(after_upgrades(server)? == 0, "the installation has got a second backup");

    upgrade(&k, helm, "--set version=2")?;
    server.terminate()?;
    server.relaunch()?;
    until_upgrades_have_their_backup(&k)?;
    ensure!(after_upgrades(server)? == 1, "{:?}", listed(server, "vault", "versions")?);
    Ok(())
}

fn many_upgrades(server: &Host, helm: &Helm) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    for version in 3..12 {
        helm.run(&format!("upgrade vault ./vault --set version={version} --no-hooks"))?;
    }
    upgrade(&k, helm, "--set version=12")?;
    until_upgrades_have_their_backup(&k)?;

    let all = listed(server, "vault", "versions")?;
    let backups = all.iter().filter(|row| row["kind"] == "backup").count();
    let occasional = after_upgrades(server)?;
    ensure!((2..=3).contains(&occasional) && backups == occasional + 1, "{all:?}");
    eventually(|| {
        let files = server.run(&format!("find {SNAPSHOTS}/volumes -path */vault_*/objects/* -type f"))?;
        ensure!(files.lines().count() == backups, "{backups} backups have these objects: {files}");
        Ok(())
    })
}

fn uninstallation(server: &Host, helm: &Helm) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    helm.run("uninstall vault --wait")?;
    // These push out all backups from the time of the release.
    for _ in 0..2 {
        server.coracle("volume backup -n vault --all --expire")?;
    }
    k.run("delete namespace vault")?;
    k.run("delete crd dbs.example.com")?;
    k.until("get pv -o name", |names| names.trim().is_empty())?;
    ensure!(after_upgrades(server)? == 0, "older backups are left: {:?}", listed(server, "vault", "versions")?);
    for snapshot in listed(server, "vault", "snapshots")? {
        server.coracle(&format!("snapshot delete {}", text(&snapshot["name"])))?;
    }

    server.coracle("recover -n vault release/vault --yes")?;
    let seen = k.until_ok("-n vault exec vault-0 -- sh -c 'grep -qx $KEY /data/key && cat /data/schema'")?;
    let version = k.run("-n vault get configmap vault -o jsonpath={.data.version}")?;
    ensure!([seen.trim(), version.trim()] == ["12"; 2], "version {version} runs on the schema {seen}");
    k.run("-n vault get db/vault clusterrole/vault configmap/page-9")?;
    k.run("-n kube-system get configmap/vault").map(drop)
}

fn upgrade_during_backup(server: &Host, helm: &Helm) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    let hook = "pre.hook.backup.velero.io";
    let command = json!(["sh", "-c", "[ -e /gate ] || { mkfifo /gate; cat /gate; }"]);
    k.run(&format!("-n vault annotate pod vault-0 {hook}/timeout=2m '{hook}/command={command}'"))?;
    let mut backup = server.command(&server.program).args("volume backup -n vault --all".split(' ')).spawn()?;
    k.until_ok("-n vault exec vault-0 -- ls /gate")?;
    upgrade(&k, helm, "--set version=13")?;
    k.run("-n vault exec vault-0 -- sh -c 'echo >/gate'")?;
    ensure!(backup.wait()?.success(), "the backup has failed");

    let output =
        server.command(&server.program).args("recover -n vault release/vault --dry-run".split(' ')).output()?;
    ensure!(String::from_utf8_lossy(&output.stdout).contains("during an upgrade"), "{output:?}");
    Ok(())
}

fn unwritable_objects(server: &Host) -> anyhow::Result<()> {
    let volume = row_in(server, "vault", "data-vault-0")?["volume"].clone();
    let folder = server.path(&format!("{SNAPSHOTS}/volumes/vault_data-vault-0_{}/objects", text(&volume)));
    let aside = folder.with_extension("aside");
    fs::rename(&folder, &aside)?;
    fs::write(&folder, "")?;
    server.coracle("volume backup -n vault --all")?;
    refused(server, "status", &["vault/data-vault-0", "lacks the objects"])?;
    fs::remove_file(&folder)?;
    Ok(fs::rename(aside, folder)?)
}

fn clean_up(server: &Host) -> anyhow::Result<()> {
    server.coracle("snapshot save")?;
    server.coracle("backup now -n vault")?;
    let versions = listed(server, "vault", "versions")?;
    let requested = text(&versions.iter().rfind(|row| row["kind"] == "backup").context("there is no backup")?["id"]);
    refused(server, &format!("backup delete {requested} --yes"), &["newest backup"])?;
    server.coracle(&format!("recover -n vault pvc/data-vault-0 --version {requested} --yes"))?;
    server.kubectl()?.run("-n vault wait --for=condition=BackedUp pvc/data-vault-0 --timeout=1m")?;

    let versions = listed(server, "vault", "versions")?;
    let id_of = |kind: &str| versions.iter().find(|row| row["kind"] == kind).map_or("", |row| text(&row["id"]));
    let snapshots = listed(server, "vault", "snapshots")?;
    let names = [text(&snapshots.last().context("there is no snapshot")?["name"]), requested, id_of("set-aside")];
    refused(server, &format!("backup delete {} {} --yes", names[0], id_of("current")), &["neither a backup"])?;
    let all = Vec::from_iter(snapshots.iter().map(|row| text(&row["name"]))).join(" ");
    refused(server, &format!("backup delete {all} --yes"), &["without a backup of all objects"])?;
    println!("{}", server.coracle(&format!("backup delete {} --yes", names.join(" ")))?);

    let left = server.coracle("backup ls -n vault")?;
    ensure!(names.iter().all(|name| !left.contains(name)), "of {names:?}, some are left: {left}");
    server.coracle("status").map(drop)
}
