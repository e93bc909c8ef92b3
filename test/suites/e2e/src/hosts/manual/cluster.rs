//! Follows the guides to a highly available cluster and to its upgrade.

use anyhow::ensure;

use super::page::Page;
use super::{Manual, machine, notes};
use crate::hosts::together::step;
use crate::hosts::{Host, explained, wait_nodes};

pub const CLUSTER: &str = "docs/cluster.md";
pub const UPGRADE: &str = "docs/upgrade.md";

pub fn followed() -> anyhow::Result<()> {
    let mut hosts = notes::machines(3)?;
    hosts.extend([machine("agent-1", 11)?, machine("agent-2", 12)?]);
    let manual = Manual::read()?;
    let page = Page::new(&manual, CLUSTER);
    explained(hosts, |hosts| {
        step("three servers share a virtual IP", || install_servers(&page, hosts))?;
        step("an agent runs the application", || {
            add_agent(&page, hosts, 3)?;
            notes::on_node(&hosts[0], "agent-1", || notes::deploy(&manual, &hosts[0], "local-path"))
        })?;
        step("upgrade", || upgrade(&Page::new(&manual, UPGRADE), hosts))?;
        step("replace the agent", || {
            add_agent(&page, hosts, 4)?;
            page.with("OLD", "agent-1").with("NEW", "agent-2").run(&hosts[0], "Replace a machine", 0)?;
            let volume = notes::volume(&hosts[0])?;
            ensure!(volume["node"] == "agent-2", "the volume is {volume}");
            notes::until_served(&hosts[0])
        })?;
        step("remove the new agent", || {
            page.with("remove NODE", "remove agent-2").run(&hosts[0], "Remove a machine", 0)?;
            page.with("coracle-uninstall", "coracle-uninstall --purge").run(&hosts[4], "Remove a machine", 1)?;
            wait_nodes(&hosts[0].kubectl()?, hosts, 3)?;
            notes::until_served(&hosts[0])
        })?;
        manual.finish(&[CLUSTER, UPGRADE])
    })
}

fn install_servers(page: &Page, hosts: &mut [Host]) -> anyhow::Result<()> {
    page.run(&hosts[0], "1. Install the first server", 0)?;
    let token = page.run(&hosts[0], "1. Install the first server", 1)?;
    page.run(&hosts[0], "2. Add a virtual IP", 0)?;
    for server in &hosts[1..3] {
        page.with_token(&token).run(server, "3. Join two more servers", 0)?;
    }

    wait_nodes(&hosts[0].kubectl()?, hosts, 3)?;
    page.repeat(&hosts[0], "3. Join two more servers", 1)?;
    page.run(&hosts[1], "4. Point kubectl at the virtual IP", 0).map(drop)
}

fn add_agent(page: &Page, hosts: &mut [Host], index: usize) -> anyhow::Result<()> {
    let token = page.run(&hosts[0], "5. Add agents", 0)?;
    page.with_token(&token).run(&hosts[index], "5. Add agents", 1)?;
    wait_nodes(&hosts[0].kubectl()?, hosts, index + 1)
}

/// Installs the same release again. Other scenarios begin with an earlier one.
fn upgrade(page: &Page, hosts: &[Host]) -> anyhow::Result<()> {
    const SERVERS: &str = "2. Upgrade the servers, one at a time";
    const CONTAINERS: &str = "-n notes get pods -o jsonpath={..containerID}";
    let k = hosts[0].kubectl()?;
    let before = k.run(CONTAINERS)?;

    page.run(&hosts[0], "1. Take a backup", 0)?;
    for server in &hosts[..3] {
        page.repeat(&hosts[0], SERVERS, 0)?;
        page.run(server, SERVERS, 1)?;
    }
    page.run(&hosts[3], "3. Upgrade the agents", 0)?;
    page.repeat(&hosts[0], "4. Check the result", 0)?;

    notes::until_served(&hosts[0])?;
    ensure!(k.run(CONTAINERS)? == before, "the upgrade has restarted the application");
    Ok(())
}
