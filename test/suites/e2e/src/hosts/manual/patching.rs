//! Follows the guide to patching: one application leaves the drained machine with its data, and another waits for it.

use anyhow::ensure;

use super::machine::shut_down;
use super::page::Page;
use super::{Manual, mount_own_directories, notes};
use crate::hosts::together::step;
use crate::hosts::{Host, explained};

const PAGE: &str = "docs/patching.md";
const NODE: &str = "server-2";

pub fn followed() -> anyhow::Result<()> {
    let manual = Manual::read()?;
    let page = Page::new(&manual, PAGE);
    explained(notes::machines(3)?, |hosts| {
        step("start three servers", || notes::install(&manual, hosts))?;
        let [server, patched] = hosts.get_disjoint_mut([0, 1])?;
        step("run two applications", || notes::on_node(server, NODE, || deploy(&manual, server)))?;
        step("one gets a standby copy", || page.run_all(server, "1. Choose which applications move", 0..3))?;

        // The drain prints the word NODE too.
        let page = page.with("NODE ", &format!("{NODE} ")).with("NODE\n", &format!("{NODE}\n"));
        step("drain", || {
            page.repeat(server, "2. Check the cluster", 0)?;
            page.run(server, "3. Drain the node", 0)?;
            shut_down(patched)?;
            notes::until_served(server)?;
            page.run_all(server, "3. Drain the node", 1..3)
        })?;
        step("the machine returns", || {
            patched.boot()?;
            mount_own_directories(patched)?;
            patched.run("systemctl start coracle")?;
            page.run_all(server, "5. Let pods return", 0..2)?;
            let kept = server.kubectl()?.run("-n wiki exec deployment/wiki -- cat /data/wiki.txt")?;
            ensure!(kept.trim() == notes::FIRST_NOTE, "the wiki has {kept:?}");
            page.repeat(patched, "2. Check the cluster", 0)
        })?;
        manual.finish(&[PAGE])
    })
}

/// The wiki is the tutorial's application under another name.
fn deploy(manual: &Manual, server: &Host) -> anyhow::Result<()> {
    let tutorial = Page::new(manual, "docs/tutorial.md");
    let wiki = tutorial.with("notes", "wiki").with("copied", "local-path");
    wiki.run_all(server, "2. Run an application with data", 1..3)?;
    server.kubectl()?.run("-n wiki delete ingress wiki")?;
    notes::deploy(manual, server, "local-path")
}
