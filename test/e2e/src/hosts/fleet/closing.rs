//! Before an upgrade from the last release changes anything, it names what it closes.

use anyhow::{Context as _, ensure};

use super::{at_terminal, cluster, file_with, pack, traces, unpack, write};
use crate::host::{binary, previous_binary};
use crate::hosts::together::step;
use crate::hosts::tunnels::run_pods;
use crate::hosts::{Host, explained, sshd, terminal};

const INGRESS: &str = "create ingress typo --rule=typo.example/*=web:8080 \
    --annotation=nginx.ingress.kubernetes.io/allow-list-source-range=198.51.100.0/24";
const OF_SERVER: &str = "warning: Ingress default/typo";
const OF_AGENT: &str = "wait for a server: default/agent-1";
const QUESTION: &str = "Go on with the upgrade?";

pub fn is_named() -> anyhow::Result<()> {
    let Some(previous) = previous_binary() else { return Ok(()) };
    explained(vec![Host::start("server-1", 1)?, Host::start("agent-1", 11)?], |hosts| {
        let _servers = sshd::start(hosts)?;
        let (old, new) = (pack("old", &previous)?, pack("new", &binary())?);
        write(&file_with(&old, hosts, ""))?;
        step("the last release runs", || cluster("apply"))?;
        let k = hosts[0].kubectl()?;
        run_pods(&k, &["agent-1"])?;
        k.run(INGRESS)?;

        let install = unpack(&new)?;
        step("the answer no changes nothing", || declined(hosts, &install, &new))?;
        step("an agent needs no server for its upgrade", || {
            let systemctl = |verb| hosts[0].run(&format!("/usr/local/sbin/systemctl {verb} coracle"));
            systemctl("stop")?;
            on_host(&hosts[1], &install, "n", 1, &["not checked: ", OF_AGENT])?;
            systemctl("start")
        })?;

        step("without a terminal, the findings come first, and once", || {
            let said = cluster("apply")?;
            let (before, after) = said.split_once("saved the snapshot").context("it saves no snapshot")?;
            ensure!([OF_SERVER, OF_AGENT].iter().all(|part| before.contains(part) && !after.contains(part)));
            Ok(())
        })?;
        step("a later upgrade asks nothing", || on_host(&hosts[0], &install, "n", 0, &["coracle is ready"]))
    })
}

fn on_host(host: &Host, line: &str, answers: &str, code: i32, parts: &[&str]) -> anyhow::Result<()> {
    terminal::converse(host.command("script".as_ref()), line, answers, code, parts)
}

fn declined(hosts: &[Host], install: &str, archive: &str) -> anyhow::Result<()> {
    let before = traces(hosts)?;
    on_host(&hosts[0], install, "", 1, &[OF_SERVER, QUESTION])?;
    on_host(&hosts[1], install, "n", 1, &[OF_AGENT, "offline-secrets", QUESTION])?;

    write(&file_with(archive, hosts, ""))?;
    at_terminal("apply", "n", 1, &[OF_SERVER, OF_AGENT, QUESTION])?;

    ensure!(traces(hosts)? == before, "a machine was changed");
    Ok(())
}
