//! Follows the manual: the `sh` blocks of its guides run unchanged on hosts, except for the placeholders in capitals. A scenario
//! fails if it leaves out a block of its guides. The one in this file is part of CI.

pub mod air_gap;
pub mod applications;
pub mod automation;
pub mod backup;
mod blocks;
pub mod cluster;
pub mod failover;
pub mod from_k3s;
mod machine;
pub mod notes;
mod page;
pub mod patching;
pub mod recovery;
pub mod storage;
pub mod two_machines;

use anyhow::ensure;

pub(super) use self::blocks::Manual;
pub(super) use self::machine::{HOME, machine, mount_own_directories};
use self::page::Page;
use super::Host;
use super::scenarios::{explained, wait_nodes};
use super::together::step;
use crate::kubectl::eventually;

const INSTALL: &str = "docs/install.md";
const SETTINGS: &str = "docs/settings.md";

pub fn followed() -> anyhow::Result<()> {
    let mut hosts = notes::machines(2)?;
    hosts.push(machine("agent-1", 11)?);
    let manual = Manual::read()?;
    let install = Page::new(&manual, INSTALL);
    explained(hosts, |hosts| {
        step("install a server", || first_server(&install, &hosts[0]))?;
        step("deploy as the README does", || deploy(&manual, &hosts[0]))?;
        step("add a worker", || add_worker(&install, hosts))?;
        step("change settings", || change_settings(&manual, &hosts[0]))?;
        step("remove the worker", || {
            hosts[0].coracle("machine remove agent-1 --yes")?;
            install.run(&hosts[2], "Uninstall", 0)
        })?;
        step("add a server", || add_server(&manual, hosts))?;
        step("upgrade", || {
            manual.follow(&hosts[0], (cluster::UPGRADE, "2. Upgrade the servers, one at a time", 1), &[])
        })?;
        manual.finish(&["README.md", INSTALL, SETTINGS])
    })
}

fn first_server(page: &Page, server: &Host) -> anyhow::Result<()> {
    page.run(server, "1. Verify the download", 0)?;
    page.run(server, "2. Install the server", 0)?;
    page.repeat(server, "3. Use kubectl", 0)?;
    page.run(server, "3. Use kubectl", 1)?;
    page.run_all(server, "4. Run an application", 0..2)?;
    server.kubectl()?.run("delete deployment,service,ingress hello")?;
    page.run(server, "If it does not work", 0).map(drop)
}

fn deploy(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    // The README uses the kubeconfig of `hack/up`.
    server.run(&format!("mkdir -p {HOME}/build/up"))?;
    server.run(&format!("cp /etc/coracle/coracle.yaml {HOME}/build/up/kubeconfig.yaml"))?;
    let listed = manual.follow(server, ("README.md", "Run it", 1), &[])?;
    ensure!(listed.contains("service/web"), "listed: {listed}");
    server.kubectl()?.run("rollout status deployment/web").map(drop)
}

fn add_worker(page: &Page, hosts: &mut [Host]) -> anyhow::Result<()> {
    const STEP: &str = "Add a worker";
    let token = page.run(&hosts[0], STEP, 0)?;
    page.with("ADDRESS", &hosts[0].address).with_token(&token).run_all(&hosts[2], STEP, 1..3)?;
    wait_nodes(&hosts[0].kubectl()?, hosts, 2)?;
    page.run(&hosts[0], STEP, 3).map(drop)
}

fn change_settings(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    const MACHINE: &str = "Change a setting of one machine";
    const FILES: &str = "Keep cluster settings in files";
    let page = Page::new(manual, SETTINGS).with("NODE", &server.name);
    page.run_all(server, "Change a cluster setting", 0..2)?;
    manual.follow_to_exit_code(1, server, (SETTINGS, "Change a cluster setting", 2), &[])?;
    page.run(server, "Undo a change", 0)?;

    page.run_all(server, MACHINE, 0..3)?;
    eventually(|| {
        let capacity = page.run(server, MACHINE, 3)?;
        ensure!(capacity.ends_with(" 200"), "the node has room for {capacity}");
        Ok(())
    })?;

    page.run(server, FILES, 0)?;
    page.repeat(server, FILES, 1).map(drop)
}

fn add_server(manual: &Manual, hosts: &[Host]) -> anyhow::Result<()> {
    let page = Page::new(manual, cluster::CLUSTER).with_token(&hosts[0].token()?);
    page.run(&hosts[0], "2. Add a virtual IP", 0)?;
    page.run(&hosts[1], "3. Join two more servers", 0)?;

    let status: serde_json::Value = serde_json::from_str(&eventually(|| hosts[1].coracle("status -o json"))?)?;
    ensure!(status["mayStopOne"] == false, "two servers need each other, but the status is {status}");
    let retention = hosts[1].coracle("settings --get snapshot-retention")?;
    ensure!(retention == "20", "the new server keeps {retention} snapshots");
    Ok(())
}
