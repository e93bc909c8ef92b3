//! The cases with upgrades of the Helm release `wiki`.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;
use testkit::Wait;

use super::Namespace;
use crate::hosts::volumes::recover_output::RecoverOutput;
use crate::hosts::volumes::{lose_directory, row_in, time};
use crate::kubectl::eventually;

const POD: &str = "wiki-0";
const CLAIM: &str = "data-wiki-0";
const WIKI: &str = "release/wiki";
const POLICY: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: no-version-1}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: SPACE}}
    objectSelector: {matchLabels: {version: '1'}}
    resourceRules: [{apiGroups: ['*'], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [RESOURCE]}]
  validations: [{message: version 1 is forbidden, expression: 'false'}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: no-version-1}
spec: {policyName: no-version-1, validationActions: [Deny]}
";

/// Leaves revision 1 with a backup of the word `precious`, and returns the words that go back to it.
fn install(namespace: &Namespace<'_>, values: &str) -> anyhow::Result<String> {
    namespace.helm.write_chart("wiki", include_str!("chart.yaml"))?;
    namespace.helm.run(&format!("install wiki ./wiki --set {values}"))?;
    namespace.write(POD, "precious")?;
    Ok(undo_to(&namespace.back_up(WIKI)?))
}

fn undo_to(id: &str) -> String {
    format!("{WIKI} --version {id} --yes")
}

fn upgrade(namespace: &Namespace<'_>, values: &str) -> anyhow::Result<()> {
    namespace.helm.run(&format!("upgrade wiki ./wiki --set {values}")).map(drop)
}

/// Checks that the pod and Helm have version 1 with its data, and that the plan has said so.
fn check_first_revision(namespace: &Namespace<'_>, output: &RecoverOutput) -> anyhow::Result<()> {
    namespace.expect(POD, "1 precious")?;
    let release = namespace.helm.json("status wiki")?;
    let (status, values) = (&release["info"]["status"], &release["config"]);
    ensure!(status == "deployed" && values["version"] == 1, "Helm has {status} {values}");

    let promise = output.line_with("It will run")?;
    ensure!(promise.contains("revision 1") && promise.contains("busybox:test"), "the plan says: {promise}");
    Ok(())
}

/// Upgrades after the deletion of an object with an immutable field, and undoes that.
fn replace_and_undo(namespace: &Namespace<'_>, object: &str, [first, values]: [&str; 2]) -> anyhow::Result<()> {
    let good = install(namespace, first)?;
    namespace.kubectl(&format!("delete {object}"))?;
    upgrade(namespace, values)?;
    namespace.expect(POD, "2 ruined")?;

    let undo = namespace.recover(&good)?;
    check_first_revision(namespace, &undo)?;
    undo.line_with("These objects are deleted and created again").map(drop)
}

pub fn changed_claim_template(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    replace_and_undo(namespace, "statefulset wiki --cascade=orphan", ["version=1", "version=2,size=2Mi"])?;
    // Helm would fail here on the StatefulSet of revision 2.
    upgrade(namespace, "version=3")?;
    namespace.expect(POD, "3 precious")
}

pub fn changed_selector(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    replace_and_undo(namespace, "statefulset wiki --cascade=foreground", ["version=1", "version=2,selector=other"])
}

pub fn immutable_config_map(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    replace_and_undo(namespace, "configmap wiki", ["version=1,immutable=true", "version=2,immutable=true"])
}

/// The undo would update the ConfigMap, and create the StatefulSet again. A policy refuses each in turn.
pub fn refused_objects(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    const STATE: &str = "get pods,statefulsets,configmaps,secrets,pvc -o \
        'jsonpath={range .items[*]}{.metadata.uid} {.metadata.generation} {.metadata.labels};{end}'";
    let good = install(namespace, "version=1")?;
    namespace.kubectl("delete statefulset wiki --cascade=orphan")?;
    upgrade(namespace, "version=2,size=2Mi")?;
    namespace.expect(POD, "2 ruined")?;
    let before = namespace.kubectl(STATE)?;

    for resource in ["configmaps", "statefulsets"] {
        namespace.k.apply(&POLICY.replace("SPACE", namespace.name).replace("RESOURCE", resource))?;
        eventually(|| namespace.k.refused(&trial_write(namespace, resource)))?;

        let undo = RecoverOutput::attempt(namespace.server, &namespace.command(&good))?;
        ensure!(!undo.has_succeeded, "the undo has succeeded although {resource} are refused");
        undo.line_with("version 1 is forbidden")?;
        undo.line_with("nothing was changed")?;
        ensure!(namespace.kubectl(STATE)? == before, "the undo has changed objects although {resource} are refused");
        namespace.expect(POD, "2 ruined")?;
    }

    namespace.k.run("delete validatingadmissionpolicybinding no-version-1")?;
    namespace.k.until_ok(&trial_write(namespace, "statefulsets"))?;
    check_first_revision(namespace, &namespace.recover(&good)?)
}

/// A line for kubectl that fails while the policy holds.
fn trial_write(namespace: &Namespace<'_>, resource: &str) -> String {
    format!("-n {} label {resource} wiki version=1 --overwrite --dry-run=server", namespace.name)
}

/// After a bad upgrade, the user turns on a debug log, and first picks the wrong backup.
pub fn second_upgrade(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    let good = install(namespace, "version=1")?;
    upgrade(namespace, "version=2")?;
    namespace.expect(POD, "2 ruined")?;
    let bad = namespace.back_up(WIKI)?;
    upgrade(namespace, "version=2,log=debug")?;
    namespace.expect_output(POD, "echo $LOG", "debug")?;

    let undo = namespace.recover(&undo_to(&bad))?;
    namespace.expect_output(POD, "echo $VERSION $LOG", "2 info")?;
    ensure!(undo.line_with("It will run")?.contains("revision 2"), "the plan does not name revision 2");
    check_first_revision(namespace, &namespace.recover(&good)?)
}

/// The same with a version that never becomes Ready, so the first undo cannot help.
pub fn crashing_revisions(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    let good = install(namespace, "version=1")?;
    upgrade(namespace, "version=4")?;
    let restarts = format!("-n {} get pod {POD} -o jsonpath={{..restartCount}}", namespace.name);
    namespace.k.until(&restarts, |count| count.parse().is_ok_and(|count: u32| count > 0))?;
    let bad = namespace.back_up(WIKI)?;
    upgrade(namespace, "version=4,log=debug")?;

    let undo = RecoverOutput::attempt(namespace.server, &namespace.command(&undo_to(&bad)))?;
    ensure!(!undo.has_succeeded && !undo.text.contains("is complete"), "a crashing application counts as recovered");
    ensure!(undo.names_stopped_workload(namespace.name), "the first undo has not named the crashing application");
    check_first_revision(namespace, &namespace.recover(&good)?)
}

/// A scheduled backup meets a migration that is half done.
pub fn backup_during_upgrade(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    let good = install(namespace, "version=1")?;
    namespace.kubectl(&format!("exec {POD} -- touch /data/hold"))?;
    let helm = &namespace.helm;
    std::thread::scope(|scope| {
        scope.spawn(|| helm.run("upgrade wiki ./wiki --set version=2,migration=half-migrated"));
        namespace.expect(POD, "1 half-migrated")?;
        namespace.server.coracle(&format!("backup now -n {} --expire", namespace.name))?;
        namespace.kubectl(&format!("exec {POD} -- rm /data/hold"))
    })?;
    namespace.expect(POD, "2 ruined")?;

    let undo = namespace.recover(&good)?;
    check_first_revision(namespace, &undo)?;
    ensure!(
        namespace.rows(WIKI)?.iter().any(|row| row.note.contains("during an upgrade")),
        "the table lacks that backup"
    );
    Ok(())
}

/// A hook fails halfway, a scheduled backup follows, and then `helm rollback`.
pub fn failed_hook(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    let good = install(namespace, "version=1")?;
    ensure!(upgrade(namespace, "version=3,migration=half-migrated,exitCode=1").is_err(), "the hook has not failed");
    namespace.server.coracle(&format!("backup now -n {} --expire", namespace.name))?;
    namespace.helm.run("rollback wiki 1")?;
    namespace.expect(POD, "1 half-migrated")?;

    let undo = namespace.recover(&good)?;
    check_first_revision(namespace, &undo)?;
    let is_marked = namespace.rows(WIKI)?.iter().any(|row| row.revision == "2" && row.note.contains("failed upgrade"));
    ensure!(is_marked, "the table does not show the backup of the failed upgrade");
    Ok(())
}

/// Upgrades with a good migration, and returns a time before that.
fn migrate(namespace: &Namespace<'_>) -> anyhow::Result<Timestamp> {
    install(namespace, "version=1")?;
    let before = Timestamp::now();
    upgrade(namespace, "version=3,migration=migrated")?;
    namespace.expect(POD, "3 migrated")?;
    Ok(before)
}

fn lose_and_recover(namespace: &Namespace<'_>) -> anyhow::Result<RecoverOutput> {
    lose_directory(namespace.server, namespace.name, CLAIM)?;
    namespace.follow("coracle recover --yes")
}

pub fn early_loss(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    let before = migrate(namespace)?;
    let output = lose_and_recover(namespace)?;
    if output.restored_backup(&format!("{}/{CLAIM}", namespace.name)) > Some(before) {
        testkit::skip("a loss before the backup of an upgrade, since that backup came first");
        return Ok(());
    }

    ensure!(output.has_taken_objects_of_data("wiki"), "the new version runs on the old data");
    check_first_revision(namespace, &output)
}

/// Waits for a backup that nobody asks for. Each look runs a command, so the pauses are long.
fn wait_for_backup() -> Wait<'static> {
    Wait::every(Duration::from_secs(3)).within(super::ANSWER_LIMIT)
}

pub fn late_loss(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    let before = migrate(namespace)?;
    wait_for_backup().until_blocking(|| {
        let newest = time(&row_in(namespace.server, namespace.name, CLAIM)?["backup"]["time"])?;
        ensure!(newest > before, "no backup has followed the upgrade");
        Ok(())
    })?;

    let output = lose_and_recover(namespace)?;
    ensure!(!output.has_taken_objects_of_data("wiki"), "it has set objects back that fit");
    namespace.expect(POD, "3 migrated")
}

/// The backup before a restore has the ruined data, so it must not stay the newest one.
pub fn loss_after_undo(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    let good = install(namespace, "version=1")?;
    upgrade(namespace, "version=2")?;
    namespace.expect(POD, "2 ruined")?;
    let rows = namespace.rows(WIKI)?;
    namespace.recover(&good)?;
    namespace.expect(POD, "1 precious")?;

    wait_for_backup().until_blocking(|| {
        let now = namespace.rows(WIKI)?;
        let newest = now.last().context("no backup is listed")?;
        let is_new = rows.iter().all(|row| row.id != newest.id) && !newest.note.contains("before a restore");
        ensure!(is_new, "no backup has followed the undo");
        Ok(())
    })?;

    let output = lose_and_recover(namespace)?;
    ensure!(!output.has_taken_objects_of_data("wiki"), "it has set objects back that fit");
    namespace.expect(POD, "1 precious")
}
