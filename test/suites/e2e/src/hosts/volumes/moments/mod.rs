//! Each recovery takes objects and data from one moment, or says that it cannot. The cases once ended with a success
//! that was none. Each has its own namespace; `CORACLE_CASES` chooses some, as in `selector,hook`.

mod releases;
mod workloads;

use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::lean_hosts;
use super::recover_output::{BackupRow, RecoverOutput};
use super::recovery::Administrator;
use crate::helm::Helm;
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::together::step;
use crate::kubectl::Kubectl;

/// The time for a pod to give the right answer. Each wrong recovery takes this long to fail.
const ANSWER_LIMIT: Duration = Duration::from_secs(90);

type Case = fn(&Namespace<'_>) -> anyhow::Result<()>;

const CASES: &[(&str, &str, Case)] = &[
    ("one command takes an undo back", "take-back", workloads::take_back),
    ("an undo names the database beside the application", "beside", workloads::database_beside),
    ("a revoked permission returns only by name", "revoked", workloads::revoked_permission),
    ("without root, the advice is only to be root", "nobody", workloads::without_root),
    ("a StatefulSet with another claim template is created again", "template", releases::changed_claim_template),
    ("a StatefulSet with another selector is created again", "selector", releases::changed_selector),
    ("an immutable ConfigMap is created again", "immutable", releases::immutable_config_map),
    ("a refused object stops the undo before its first change", "policy", releases::refused_objects),
    ("an undo hides no earlier backup", "debug", releases::second_upgrade),
    ("a recovery fails if the application crashes", "crash", releases::crashing_revisions),
    ("the list marks a backup during an upgrade", "during", releases::backup_during_upgrade),
    ("the list marks a failed revision", "hook", releases::failed_hook),
    ("a loss soon after an upgrade takes the objects of the data", "early-loss", releases::early_loss),
    ("a later loss finds a backup of the upgrade", "late-loss", releases::late_loss),
    ("a loss after an undo does not bring the ruined data back", "undo-loss", releases::loss_after_undo),
    // These delete the snapshots of the whole cluster, so they come last.
    ("a release outlives the snapshots", "old-release", workloads::release_without_snapshots),
    ("a namespace outlives the snapshots", "old-namespace", workloads::namespace_without_snapshots),
];

/// The namespace of one case.
struct Namespace<'a> {
    name: &'static str,
    admin: &'a Administrator,
    server: &'a Host,
    k: Kubectl,
    helm: Helm,
}

pub fn taken() -> anyhow::Result<()> {
    let chosen = std::env::var("CORACLE_CASES").ok();
    explained(lean_hosts(1, 0)?, |hosts| {
        let admin = Administrator::start_cluster(hosts)?;
        let mut failures = Vec::new();
        for (title, name, case) in CASES {
            if chosen.as_ref().is_some_and(|chosen| !chosen.split(',').any(|word| word == *name)) {
                continue;
            }
            let namespace = Namespace::create(name, &admin, &hosts[0])?;
            if let Err(error) = step(title, || case(&namespace)) {
                println!("    FAILED: {error:#}");
                failures.push(*name);
            }
        }
        ensure!(failures.is_empty(), "these cases failed: {}", failures.join(","));
        Ok(())
    })
}

impl<'a> Namespace<'a> {
    fn create(name: &'static str, admin: &'a Administrator, server: &'a Host) -> anyhow::Result<Self> {
        let k = server.kubectl()?;
        k.run(&format!("create namespace {name}"))?;
        Ok(Self { name, admin, server, k, helm: Helm::new(server.kubeconfig_at(&server.address)?, name)? })
    }

    fn kubectl(&self, line: &str) -> anyhow::Result<String> {
        self.k.run(&format!("-n {} {line}", self.name))
    }

    /// Repeats a script in a workload's started pod until it prints these words.
    fn expect_output(&self, workload: &str, script: &str, words: &str) -> anyhow::Result<()> {
        let line = format!("-n {} exec {workload} -- sh -c 'cat /started && {script}'", self.name);
        let is_right = |seen: &str| seen.split_whitespace().eq(words.split_whitespace());
        self.k.within(ANSWER_LIMIT, &line, is_right).map(drop).with_context(|| format!("expected {words:?}"))
    }

    /// Waits until a workload has this version, followed by the word in each of its PVCs.
    fn expect(&self, workload: &str, words: &str) -> anyhow::Result<()> {
        self.expect_output(workload, "echo $VERSION; cat /data*/db", words)
    }

    /// Writes a word into each PVC of a workload.
    fn write(&self, workload: &str, word: &str) -> anyhow::Result<()> {
        self.expect_output(workload, &format!("echo {word} | tee /data*/db >/dev/null"), "")
    }

    /// Returns the ID of the backup, from the list of an application.
    fn back_up(&self, application: &str) -> anyhow::Result<String> {
        self.server.coracle(&format!("backup now -n {}", self.name))?;
        Ok(self.rows(application)?.pop().context("no backup is listed")?.id)
    }

    fn rows(&self, application: &str) -> anyhow::Result<Vec<BackupRow>> {
        RecoverOutput::run(self.server, &format!("coracle recover -n {} {application} --dry-run", self.name))?.rows()
    }

    fn command(&self, words: &str) -> String {
        format!("coracle recover -n {} {words} --recovery-key {}", self.name, self.admin.key)
    }

    fn recover(&self, words: &str) -> anyhow::Result<RecoverOutput> {
        self.follow(&self.command(words))
    }

    /// Runs a whole command that must succeed.
    fn follow(&self, command: &str) -> anyhow::Result<RecoverOutput> {
        RecoverOutput::run(self.server, command)
    }
}
