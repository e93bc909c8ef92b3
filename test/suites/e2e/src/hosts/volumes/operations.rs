//! Restores, moves and promotions in the situations in which a wrong choice would lose data.

use std::fs;

use anyhow::ensure;
use serde_json::{Value, json};

use super::application::{Application, class};
use super::{STORAGE, lean_hosts, refused, text, time};
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::hosts::{GATEWAY, Host, s3};
use crate::kubectl::{Kubectl, eventually};

const TEAM_RESTORE: &str = "
apiVersion: coracle.io/v1
kind: VolumeOperation
metadata: {name: undo, namespace: team}
spec: {action: Restore, claims: [data-db-0], replace: true}
";
const BACKUP_OF_ONE: &str = "
apiVersion: coracle.io/v1
kind: VolumeOperation
metadata: {name: small, namespace: whole}
spec: {action: Backup, claims: [small]}
";

type Case = fn(&[Host], &Kubectl) -> anyhow::Result<()>;

const CASES: &[(&str, Case)] = &[
    ("a backup has one ID for all claims of its namespace", one_id),
    ("a restore and a move take a pod's other claim along", claims_of_a_pod),
    ("a re-created claim gets its old data", recreated_claim),
    ("a class fills a re-created claim", restore_on_create),
    ("a retained volume is bound again", retained_volume),
    ("a team restores only its own claim", team_restores),
    ("copies and moves keep to suitable nodes", suitable_nodes),
    ("a person chooses one of two versions", two_versions),
    ("a copy takes over from a lost disk", lost_disk),
    ("a person accepts an empty directory", accepted_loss),
];

pub fn chosen_right() -> anyhow::Result<()> {
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    let hosts = lean_hosts(1, 2)?;
    let (_, recipient) = s3::recovery_key("recovery.key")?;
    let config = format!("{}{recipient}volume-backups: true\ndisable-snapshots: true\n", bucket.settings("one"));
    explained(hosts, |hosts| {
        hosts[0].write("etc/config.yaml", &config)?;
        step("nodes are Ready", || start(hosts, 1, ""))?;
        let k = hosts[0].kubectl()?;

        // Each case has its own namespace, so one run shows all failures.
        let mut failures = Vec::new();
        for (name, case) in CASES {
            if let Err(error) = step(name, || case(hosts, &k)) {
                println!("    {error:#}");
                failures.push(*name);
            }
        }
        ensure!(failures.is_empty(), "these cases failed: {failures:?}");
        Ok(())
    })
}

pub fn none_without_a_controller() -> anyhow::Result<()> {
    explained(lean_hosts(1, 1)?, |hosts| {
        start(hosts, 1, "")?;
        Application::start(hosts, "shop", "local-path", &["data"])?;
        let place = "-n shop get pod db-0 -o jsonpath={.spec.nodeName}/{.metadata.uid}";
        let before = hosts[0].kubectl()?.run(place)?;

        restart_with(&mut hosts[0], "disable-controller-manager: true\n")?;
        refused(&hosts[0], "volume -n shop move data-db-0 --to server-1", &["no controller takes the operation"])?;
        let k = hosts[0].kubectl()?;
        ensure!(k.run("get volumeoperations -A -o name")?.trim().is_empty(), "the operation is left behind");

        // A second application shows that the controllers of volumes work again.
        restart_with(&mut hosts[0], "")?;
        Application::start(hosts, "other", "local-path", &["data"])?.volume("move data-db-0 --to server-1")?;
        ensure!(before.starts_with("agent-1/") && k.run(place)? == before, "the pod has moved after all");
        Ok(())
    })
}

fn restart_with(server: &mut Host, config: &str) -> anyhow::Result<()> {
    server.terminate()?;
    server.write("etc/config.yaml", config)?;
    server.relaunch()?;
    server.kubectl()?.until_ok("get --raw /readyz").map(drop)
}

/// The IDs of a claim's backups, the oldest first. Those that nobody has requested are left out.
fn requested_ids(app: &Application<'_>, claim: &str) -> anyhow::Result<Vec<String>> {
    let all: Vec<Value> = serde_json::from_str(&app.volume(&format!("backups {claim} -o json"))?)?;
    let requested = all.iter().filter(|row| row["notes"][0] == "stays until deleted");
    Ok(requested.map(|row| text(&row["id"]).to_owned()).collect())
}

/// The two claims share neither a pod nor a node, and the backup of the large one ends later.
fn one_id(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    let app = Application::start(hosts, "whole", "local-path", &["data"])?;
    app.volume("backup data-db-0")?;
    app.volume("restore data-db-0 --as small --node agent-2")?;
    k.until("-n whole get pvc small -o jsonpath={.status.phase}", |phase| phase == "Bound")?;
    app.write("good")?;
    k.run("-n whole exec db-0 -- sh -c 'head -c 10000000 /dev/urandom >/claims/data/tables'")?;

    let said = hosts[0].coracle("backup now -n whole")?;
    let good = requested_ids(&app, "small")?.concat();
    ensure!(good.len() == 8 && said.matches(&good).count() == 2, "the small claim has {good:?}: {said}");

    app.write("ruined")?;
    k.apply(BACKUP_OF_ONE)?;
    eventually(|| {
        let (large, small) = (requested_ids(&app, "data-db-0")?, requested_ids(&app, "small")?);
        ensure!(small.len() == 2 && large[1..] == small, "the claims have the backups {large:?} and {small:?}");
        Ok(())
    })?;
    hosts[0].coracle(&format!("recover -n whole pvc/data-db-0 --version {good} --yes"))?;
    app.expect("good")?;

    hosts[0].coracle(&format!("backup delete {good} --yes"))?;
    ensure!(!app.volume("backups")?.contains(&good), "a claim still has the deleted backup");
    app.discard()
}

fn claims_of_a_pod(hosts: &[Host], _: &Kubectl) -> anyhow::Result<()> {
    let app = Application::start(hosts, "split", "local-path", &["data", "log"])?;
    app.write("first")?;
    app.volume("backup --all")?;
    app.write("second")?;
    app.volume("restore data-db-0 --replace")?;
    app.expect("first first")?;

    app.write("third")?;
    app.volume("restore data-db-0 --replace --alone")?;
    app.expect("first third")?;

    app.stop()?;
    app.volume("move data-db-0 --to server-1")?;
    app.apply()?;
    app.expect("first third")?;

    let old = hosts[1].path(text(&app.row()?["oldDirectories"][0]["path"]));
    app.refused("prune", &["--yes"])?;
    ensure!(old.join("db").exists(), "the old data was deleted without consent");
    app.volume("prune --yes")?;
    ensure!(!old.exists() && app.row()?["oldDirectories"] == json!([]), "the old data is left");
    app.expect("first third")?;
    app.discard()
}

fn recreated_claim(hosts: &[Host], _: &Kubectl) -> anyhow::Result<()> {
    let app = Application::start(hosts, "again", "local-path", &["data"])?;
    app.write("precious")?;
    app.volume("backup data-db-0")?;
    app.delete()?;

    app.apply()?;
    app.expect("blank")?;
    app.until_state("began empty")?;

    // A backup of the new volume changes neither the advice nor its result.
    let remedy = "recover -n again statefulset/db";
    refused(&hosts[0], "status", &["again/data-db-0: it began empty", remedy])?;
    app.volume("backup data-db-0")?;
    refused(&hosts[0], "status", &["again/data-db-0: it began empty", remedy])?;
    hosts[0].coracle(&format!("{remedy} --yes"))?;
    app.expect("precious")?;
    app.until_state("ready")?;
    app.discard()
}

fn restore_on_create(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    k.apply(&class("filled", "parameters: {restoreOnCreate: 'true'}"))?;
    let app = Application::start(hosts, "git", "filled", &["data", "log"])?;
    app.write("precious")?;
    app.volume("backup --all")?;
    app.delete()?;

    app.apply()?;
    app.expect("precious precious")?;
    app.discard()
}

fn retained_volume(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    k.apply(&class("kept", "reclaimPolicy: Retain"))?;
    let app = Application::start(hosts, "retained", "kept", &["data"])?;
    app.volume("move data-db-0 --to agent-2")?;
    app.volume("backup data-db-0")?;
    app.expect("blank")?;
    app.write("newer")?;
    app.delete()?;
    app.until_state("released")?;

    hosts[0].coracle("volume move --from agent-2 --to server-1")?;
    ensure!(app.row()?["node"] == "server-1", "the released volume has stayed");

    app.volume("restore data-db-0")?;
    app.apply()?;
    app.expect("newer")?;
    app.discard()
}

fn team_restores(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    let app = Application::start(hosts, "team", "local-path", &["data", "log"])?;
    app.write("own")?;
    app.volume("backup data-db-0")?;
    app.write("mistake")?;

    let file = crate::host::work_dir().join("undo.yaml");
    fs::write(&file, TEAM_RESTORE)?;
    let create = format!("--as=ann create -f {}", file.display());
    k.run("-n team create rolebinding edit --clusterrole=edit --user=ann")?;
    k.until_ok("--as=ann -n team auth can-i create pods")?;
    ensure!(k.refused(&create)?.contains("Forbidden"), "an editor is refused for another reason");

    k.run("-n team create rolebinding volumes --clusterrole=coracle:volume-operator --user=ann")?;
    k.until_ok("--as=ann -n team auth can-i create volumeoperations.coracle.io")?;
    k.run(&create)?;
    k.run("--as=ann -n team wait volumeoperation/undo --for=condition=Complete")?;
    app.expect("own own")?;

    let other = Application::start(hosts, "other", "local-path", &["data"])?;
    other.write("theirs")?;
    let theirs = other.volume_name()?;
    k.run("-n team delete statefulset/db pvc/data-db-0 pvc/log-db-0 volumeoperation/undo")?;
    let spec =
        json!({"volumeName": theirs, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let metadata = json!({"namespace": "team", "name": "data-db-0"});
    k.apply(
        &json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}).to_string(),
    )?;

    for line in ["restore data-db-0 --replace", "move data-db-0 --to server-1", "acknowledge data-db-0"] {
        app.refused(line, &["another claim"])?;
    }
    k.run(&create)?;
    k.run("-n team wait volumeoperation/undo --for=condition=Failed")?;
    other.expect("theirs")?;
    app.discard()?;
    other.discard()
}

fn suitable_nodes(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    let allowed = "[{matchLabelExpressions: [{key: kubernetes.io/hostname, values: [agent-1, agent-2]}]}]";
    k.apply(&class("trusted", &format!("parameters: {{standbyInterval: 10s}}\nallowedTopologies: {allowed}")))?;
    let app = Application::start(hosts, "trusted", "trusted", &["data"])?;
    k.run("-n trusted wait pvc/data-db-0 --for=condition=StandbyCopy")?;
    ensure!(app.row()?["standby"]["node"] == "agent-2", "{}", app.row()?);

    app.refused("move data-db-0 --to server-1", &["allowedTopologies"])?;
    k.run("cordon agent-2")?;
    app.refused("move data-db-0 --to agent-2", &["unschedulable"])?;
    k.run("uncordon agent-2")?;

    k.run("-n trusted annotate pvc data-db-0 coracle.io/standby-node=typo")?;
    k.until("-n trusted get pvc data-db-0 -o jsonpath={.status.conditions}", |it| it.contains("names no node"))?;
    k.run("-n trusted annotate --overwrite pvc data-db-0 coracle.io/standby-node=server-1")?;
    k.until("-n trusted get pvc data-db-0 -o jsonpath={.status.conditions}", |it| it.contains("allowedTopologies"))?;
    let copy = format!("{STORAGE}/_copies/{}", app.volume_name()?);
    ensure!(!hosts[0].path(&copy).exists(), "an excluded node has a copy");

    app.volume("standby data-db-0 --off")?;
    eventually(|| {
        ensure!(!hosts[2].path(&copy).exists(), "the copy is left");
        Ok(())
    })?;
    app.discard()
}

fn two_versions(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    let app = Application::start(hosts, "twice", "local-path", &["data"])?;
    let rival = hosts[0].path(text(&app.row()?["path"]));
    fs::create_dir_all(&rival)?;
    fs::write(rival.join("db"), "rival")?;
    refused(&hosts[0], "status", &["two versions", "coracle recover -n twice pvc/data-db-0 --version"])?;

    app.volume("choose data-db-0 --node server-1")?;
    app.expect("rival")?;
    let aside = hosts[1].path(text(&app.row()?["oldDirectories"][0]["path"]));
    app.delete()?;
    k.until("get pv -o jsonpath={.items[*].spec.claimRef.namespace}", |all| !all.contains("twice"))?;
    ensure!(app.row()?["state"] == "orphaned" && aside.join("db").exists(), "the other version is gone");

    app.volume("prune --yes")?;
    ensure!(!aside.exists(), "the orphan is left");
    Ok(())
}

fn lose_directory(hosts: &[Host], app: &Application<'_>) -> anyhow::Result<()> {
    let row = app.row()?;
    let agent = &hosts[1];
    let away = agent.path(&format!("/var/lib/coracle/lost-{}", text(&row["volume"])));
    Ok(fs::rename(agent.path(text(&row["path"])), away)?)
}

fn lost_disk(hosts: &[Host], _: &Kubectl) -> anyhow::Result<()> {
    let app = Application::start(hosts, "disk", "local-path", &["data"])?;
    app.volume("backup data-db-0")?;
    app.volume("restore data-db-0 --replace")?;
    app.expect("blank")?;
    app.write("precious")?;
    app.volume("standby data-db-0 --interval 10s")?;
    eventually(|| time(&app.row()?["standby"]["time"]))?;

    lose_directory(hosts, &app)?;
    ensure!(app.row()?["state"] == "missing", "{}", app.row()?);
    refused(&hosts[0], "status", &["disk/data-db-0", "missing"])?;
    let old = hosts[1].path(text(&app.row()?["oldDirectories"][0]["path"]));
    app.volume("prune --yes")?;
    ensure!(old.join("db").exists(), "old data of a missing volume was deleted");

    app.refused("restore data-db-0", &["standby copy"])?;
    app.refused("acknowledge data-db-0", &["standby copy"])?;
    app.volume("promote data-db-0")?;
    app.expect("precious")?;
    app.volume("acknowledge data-db-0")?;
    app.discard()
}

fn accepted_loss(hosts: &[Host], _: &Kubectl) -> anyhow::Result<()> {
    let app = Application::start(hosts, "cache", "local-path", &["data"])?;
    app.write("expendable")?;
    lose_directory(hosts, &app)?;
    app.volume("acknowledge data-db-0")?;
    app.expect("blank")?;
    app.discard()
}
