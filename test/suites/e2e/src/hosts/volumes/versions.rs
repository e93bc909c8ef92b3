//! Each version of a claim can be restored, and a restored volume follows its pod.

use std::fs;

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::application::Application;
use super::{lean_hosts, refused, row_in, text, time};
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::kubectl::eventually;

type Case = fn(&mut [Host]) -> anyhow::Result<()>;

const CASES: &[(&str, Case)] = &[
    ("a restore is taken back", way_back),
    ("each kind of version becomes a new claim", new_claims),
    ("a node returns after a recovery", returning_node),
];

pub fn restored() -> anyhow::Result<()> {
    explained(lean_hosts(1, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 1, " --volume-backups --disable-snapshots"))?;
        let mut failures = Vec::new();
        for (name, case) in CASES {
            failures.extend(step(name, || case(hosts)).err().map(|error| format!("{error:#}")));
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    })
}

/// The ID of the newest version of this kind.
fn version(server: &Host, namespace: &str, kind: &str) -> anyhow::Result<String> {
    let list = server.coracle(&format!("backup ls -n {namespace} data-db-0"))?;
    let mut rows = list.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    Ok(rows.rfind(|row| row.get(3) == Some(&kind)).with_context(|| format!("no {kind} in {list}"))?[2].to_owned())
}

fn way_back(hosts: &mut [Host]) -> anyhow::Result<()> {
    let app = Application::start(hosts, "regret", "local-path", &["data"])?;
    app.volume("backup data-db-0")?;
    app.write("morning")?;
    app.volume("restore data-db-0 --replace")?;
    app.expect("blank")?;
    app.write("noon")?;

    let said = app.volume("choose data-db-0 --node agent-1")?;
    app.expect("morning")?;
    app.volume("choose data-db-0 --node agent-1")?;
    app.expect("morning")?;
    let undo = said.split('`').find_map(|part| part.strip_prefix("coracle ")).context(said.clone())?;
    hosts[0].coracle(&format!("{undo} --yes"))?;
    app.expect("noon")?;
    app.refused("restore data-db-0 --version 0000", &["has no version", "coracle backup ls -n regret data-db-0"])?;
    app.discard()
}

fn new_claims(hosts: &mut [Host]) -> anyhow::Result<()> {
    let app = Application::start(hosts, "kinds", "local-path", &["data"])?;
    app.write("backup")?;
    app.volume("backup data-db-0")?;
    app.write("set-aside")?;
    // The restore adds later backups.
    let backup = version(&hosts[0], "kinds", "backup")?;
    app.volume(&format!("restore data-db-0 --version {backup}"))?;
    app.expect("backup")?;
    app.write("standby")?;
    app.volume("standby data-db-0 --interval 1h")?;
    eventually(|| time(&app.row()?["standby"]["time"]))?;
    app.write("current")?;

    for kind in ["backup", "set-aside", "standby", "current"] {
        let id = if kind == "backup" { backup.clone() } else { version(&hosts[0], "kinds", kind)? };
        app.volume(&format!("restore data-db-0 --as {kind} --version {id}"))?;
        let row = row_in(&hosts[0], "kinds", kind)?;
        let host = hosts.iter().find(|host| row["node"] == host.name).context("no node")?;
        let found = fs::read_to_string(host.path(text(&row["path"])).join("db"))?;
        ensure!(found.trim() == kind, "the new claim {kind} has {found:?}");
    }
    app.expect("current")?;

    app.volume(&format!("restore data-db-0 --version {}", version(&hosts[0], "kinds", "standby")?))?;
    app.expect("standby")?;
    app.discard()
}

/// Two replicas must not share a node, and for a while there is only one.
fn returning_node(hosts: &mut [Host]) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    let app = Application::start(hosts, "pair", "local-path", &["data"])?;
    let apart = json!([{"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "db"}}}]);
    let pod = json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": apart}}});
    k.run(&format!(
        "-n pair patch statefulset db -p '{}'",
        json!({"spec": {"replicas": 2, "template": {"spec": pod}}})
    ))?;
    k.run("-n pair rollout status statefulset db")?;
    app.write("saved")?;
    app.volume("backup --all")?;
    app.write("later")?;
    let later = version(&hosts[0], "pair", "current")?;

    hosts[1].terminate()?;
    k.run("delete node agent-1")?;
    refused(&hosts[0], "volume restore -n pair data-db-0", &["the data are back", "do not run"])?;
    hosts[1].relaunch()?;

    let app = Application::new(hosts, "pair", "local-path", &["data"])?;
    app.expect("saved")?;
    let remedy = format!("recover -n pair pvc/data-db-0 --version {later}");
    refused(&hosts[0], "status", &["agent-1 has returned", &remedy])?;
    hosts[0].coracle(&format!("{remedy} --yes"))?;
    app.expect("later")
}
