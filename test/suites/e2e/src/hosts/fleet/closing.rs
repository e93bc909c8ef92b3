//! Before an upgrade from the last release changes anything, it names what it closes.

use anyhow::{Context as _, ensure};

use super::{at_terminal, cluster, file_with, pack, traces, unpack, write};
use crate::host::{binary, previous_binary, repository, shell, work_dir};
use crate::hosts::together::step;
use crate::hosts::{Host, explained, sshd, terminal};

const POD: &str = r#"run web --image=coracle.invalid/web:v1 '--overrides={"spec":{"nodeName":"agent-1"}}'"#;
const INGRESS: &str = "create ingress typo --rule=typo.example/*=web:8080 \
    --annotation=nginx.ingress.kubernetes.io/allow-list-source-range=198.51.100.0/24";
const OF_SERVER: &str = "warning: Ingress default/typo";
const OF_AGENT: &str = "wait for a server: default/web";
const QUESTION: &str = "Go on with the upgrade?";

pub fn is_named() -> anyhow::Result<()> {
    let Some(previous) = previous_binary() else { return Ok(()) };
    explained(vec![Host::start("server-1", 1)?, Host::start("agent-1", 11)?], |hosts| {
        let _servers = sshd::start(hosts)?;
        let (old, new) = (pack("old", &previous)?, pack("new", &binary())?);
        write(&file_with(&old, hosts, ""))?;
        step("the last release runs", || cluster("apply"))?;
        let k = hosts[0].kubectl()?;
        k.run(POD)?;
        k.run("wait --for=condition=Ready pod/web")?;
        k.run(INGRESS)?;

        let install = unpack(&new)?;
        step("the answer no changes nothing", || declined(hosts, &install, &new))?;
        step("the Debian package names the same", || {
            ensure!(configure_package(&hosts[0])?.contains(OF_SERVER));
            Ok(())
        })?;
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
            ensure!(!said.contains("not checked"), "a machine has not reached the cluster");
            Ok(())
        })?;
        step("a later upgrade names nothing", || {
            ensure!(configure_package(&hosts[0])?.is_empty());
            on_host(&hosts[0], &install, "n", 0, &["coracle is ready"])
        })?;
        step("over SSH, an uninstall needs a flag", || {
            // Not every sshd has that directory in its PATH.
            let login = format!("ssh -F {}/ssh_config root@{}", work_dir().display(), hosts[0].address);
            let line = format!("{login} /usr/local/bin/coracle-uninstall");
            let refusal = shell(&line).err().context("it has not asked")?.to_string();
            ensure!(refusal.contains("--purge") && refusal.contains("--keep-data"), "{refusal}");
            k.run("get ingress typo").map(drop)
        })
    })
}

fn on_host(host: &Host, line: &str, answers: &str, code: i32, parts: &[&str]) -> anyhow::Result<()> {
    terminal::converse(host.command("script".as_ref()), line, answers, code, parts)
}

/// Runs the package's last script with the unpacked program, and returns what it says. The stand-in restarts nothing for it.
fn configure_package(host: &Host) -> anyhow::Result<String> {
    let mut script = host.command("sh".as_ref());
    script.arg(repository().join("hack/package/postinst")).args(["configure", "0.6.0"]);
    script.env("PATH", format!("{}/unpacked:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin", work_dir().display()));

    let output = script.output()?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{said}");
    Ok(said)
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
