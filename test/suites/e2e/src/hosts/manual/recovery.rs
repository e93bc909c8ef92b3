//! Follows the guide to recovery: one application survives each mishap, up to the loss of all machines.

use anyhow::{Context as _, ensure};

use super::{Manual, machine, mount_own_directories, notes};
use crate::hosts::scenarios::{explained, wait_nodes};
use crate::hosts::together::step;
use crate::hosts::{GATEWAY, Host};
use crate::kubectl::eventually;

const PAGE: &str = "docs/recovery.md";
const SPOIL: &str = "-n notes exec deployment/notes -- sh -c 'echo Nonsense >/data/notes.txt'";

pub fn followed() -> anyhow::Result<()> {
    let manual = Manual::read()?;
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    explained(notes::machines(3)?, |hosts| {
        notes::install(&manual, hosts)?;
        let server = &hosts[0];
        notes::deploy(&manual, server, "local-path")?;
        notes::set_up_backups(&manual, server, ("docs/backup.md", "1. Turn backups on", 0), &bucket)?;

        step("a deleted application", || deleted_application(&manual, server))?;
        step("a bad upgrade", || bad_upgrade(&manual, server))?;
        step("wrong data", || wrong_data(&manual, server))?;
        step("a deleted namespace", || deleted_namespace(&manual, server))?;
        step("a snapshot", || snapshot(&manual, server))?;
        step("a lost disk", || lost_disk(&manual, hosts))?;
        step("a lost node", || lost_node(&manual, hosts))?;
        step("a lost quorum", || lost_quorum(&manual, hosts))?;
        step("all machines are lost", || lost_cluster(&manual, hosts))?;
        manual.finish(&[PAGE])
    })
}

fn deleted_application(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    server.kubectl()?.run("-n notes delete deployment/notes service/notes ingress/notes pvc/data")?;
    for number in 0..3 {
        manual.follow(server, (PAGE, "Restore a deleted application", number), &[])?;
    }
    notes::until_served(server)
}

fn bad_upgrade(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    server.coracle("backup now")?;
    k.run("-n notes set env deployment/notes FORMAT=new")?;
    k.run("-n notes rollout status deployment/notes")?;
    k.run(SPOIL)?;

    let listed = manual.follow(server, (PAGE, "Undo a bad upgrade", 0), &[])?;
    let row = listed.lines().rfind(|line| line.contains("sets back deployment/notes"));
    let version = row.and_then(|line| line.split_whitespace().next()).context("no backup is listed")?;
    manual.follow(server, (PAGE, "Undo a bad upgrade", 1), &[("VERSION_ID", version)])?;
    let variables = k.run("-n notes exec deployment/notes -- env")?;
    ensure!(!variables.contains("FORMAT"), "the upgraded pod still runs");
    notes::until_served(server)
}

fn wrong_data(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    const STEP: &str = "Restore the data of a PVC";
    server.kubectl()?.run(SPOIL)?;
    let listed = manual.follow(server, (PAGE, STEP, 0), &[])?;
    // The other backups are from after the bad upgrade, or of the deleted PVC.
    let backup = listed.lines().rfind(|line| line.contains(" backup ") && line.contains("stays until deleted"));
    let version = backup.and_then(|line| line.split_whitespace().nth(2)).context("no backup is listed")?;

    manual.follow(server, (PAGE, STEP, 1), &[("VERSION_ID", version)])?;
    notes::until_served(server)
}

fn deleted_namespace(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    server.kubectl()?.run("delete namespace notes")?;
    manual.follow(server, (PAGE, "Restore a namespace", 0), &[])?;
    notes::until_served(server)
}

fn snapshot(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    const STEP: &str = "Restore the store from a snapshot";
    let k = server.kubectl()?;
    server.coracle("backup now")?;
    k.run("create configmap later")?;
    k.run("-n notes delete ingress notes")?;

    let listed = manual.follow(server, (PAGE, STEP, 0), &[])?;
    let names = listed.split_whitespace().filter(|word| word.starts_with("on-demand-server-1"));
    manual.follow(server, (PAGE, STEP, 1), &[("SNAPSHOT_NAME", names.max().context("no snapshot is listed")?)])?;
    eventually(|| manual.follow(server, (PAGE, STEP, 2), &[]))?;
    k.lacks("configmap later")?;
    notes::until_served(server)
}

fn lost_disk(manual: &Manual, hosts: &[Host]) -> anyhow::Result<()> {
    let row = notes::volume(&hosts[0])?;
    let home = hosts.iter().find(|host| row["node"] == host.name).context("no host has the volume")?;
    std::fs::remove_dir_all(home.path(row["path"].as_str().context("no path")?))?;

    manual.follow(&hosts[0], (PAGE, "Recover from a lost disk", 0), &[])?;
    notes::until_served(&hosts[0])
}

/// Cuts the power of this host, after it has got the PVC.
fn lose_with_the_data(hosts: &mut [Host], lost: usize) -> anyhow::Result<()> {
    if notes::volume(&hosts[0])?["node"] != hosts[lost].name {
        hosts[0].coracle(&format!("volume move -n notes data --to {}", hosts[lost].name))?;
        notes::until_served(&hosts[0])?;
    }
    hosts[0].coracle("backup now")?;
    hosts[lost].switch_off()
}

fn lost_node(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    const STEP: &str = "Recover from a lost node";
    lose_with_the_data(hosts, 2)?;
    manual.follow(&hosts[0], (PAGE, STEP, 0), &[("NODE", "server-3")])?;
    manual.follow(&hosts[0], (PAGE, STEP, 1), &[])?;
    notes::until_served(&hosts[0])
}

fn lost_quorum(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    const STEP: &str = "Recover from a lost quorum";
    lose_with_the_data(hosts, 1)?;
    eventually(|| manual.follow_to_exit_code(1, &hosts[0], (PAGE, STEP, 0), &[]))?;
    manual.follow(&hosts[0], (PAGE, STEP, 1), &[])?;
    manual.follow(&hosts[0], (PAGE, STEP, 2), &[])?;
    notes::until_served(&hosts[0])?;

    let token = manual.follow(&hosts[0], (PAGE, STEP, 3), &[])?;
    hosts[1].boot()?;
    mount_own_directories(&hosts[1])?;
    manual.follow(&hosts[1], (PAGE, STEP, 4), &[("ADDRESS", &hosts[0].address), ("TOKEN", &token)])?;
    wait_nodes(&hosts[0].kubectl()?, &mut hosts[..2], 2)?;
    notes::until_served(&hosts[1])
}

fn lost_cluster(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    let blank = machine("server-4", 4)?;
    notes::copy_recovery_file(&hosts[0], &blank)?;
    hosts[0].coracle("backup now")?;
    hosts[..2].iter_mut().try_for_each(Host::switch_off)?;

    for number in 0..3 {
        manual.follow(&blank, (PAGE, "Recover the whole cluster", number), &[])?;
    }
    notes::until_served(&blank)
}
