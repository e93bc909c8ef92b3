//! A release before the last one is refused before anything changes, and both ways in that message work.
//!
//! `CORACLE_TOO_OLD_BINARY` names the program of such a release. Two servers and an agent run it as services.

use std::path::{Path, PathBuf};
use std::process::Child;

use anyhow::{Context as _, ensure};

use super::{EVICTION, pack, traces, unpack};
use crate::host::{binary, previous_binary, repository};
use crate::hosts::together::{self, step};
use crate::hosts::{Host, explained, sshd};
use crate::kubectl::eventually;

const REFUSAL: &str = "runs a release of Coracle before";
const SYSTEMCTL: &str = "/usr/local/sbin/systemctl";
const SERVICES: [&str; 3] = ["coracle", "coracle", "coracle-agent"];
const NODES: &str = "get nodes -o jsonpath={..kubeletVersion}";

pub fn is_refused_until_all_stop() -> anyhow::Result<()> {
    let Some(old) = too_old_binary() else { return Ok(()) };
    explained(together::hosts(2, 1)?, |hosts| {
        let join = step("the old release runs", || install_old(hosts, &old))?;
        let install = unpack(&pack("new", &binary())?)?;
        step("no installation changes anything", || installations_are_refused(hosts, &install))?;
        step("a new machine does not join", || {
            let blank = Host::start("blank-new", 30)?;
            ["server", "agent"].into_iter().try_for_each(|role| join_fails(&blank, &binary(), role, &join))
        })?;

        for (host, service) in hosts.iter().zip(SERVICES) {
            host.run(&format!("{SYSTEMCTL} stop {service}"))?;
        }
        step("an old server gives no quorum, and an upgraded one does", || upgrade_servers(hosts, &install))?;
        step("an old agent is refused and named", || agent_is_refused(hosts))?;
        step("an old machine does not join", || old_machine_is_refused(&hosts[0], &old, &join))?;

        hosts[2].run(&format!("{SYSTEMCTL} stop coracle-agent"))?;
        hosts[2].run(&install)?;
        step("all are new", || all_run(hosts, &binary()))
    })
}

pub fn moves_by_way_of_the_last() -> anyhow::Result<()> {
    let Some(old) = too_old_binary() else { return Ok(()) };
    let Some(last) = previous_binary() else { return Ok(()) };
    explained(together::hosts(2, 1)?, |hosts| {
        step("the old release runs", || install_old(hosts, &old))?;
        for (name, program) in [("last", last), ("new", binary())] {
            let install = unpack(&pack(name, &program)?)?;
            step(&format!("the {name} release comes to one machine at a time"), || {
                hosts.iter().try_for_each(|host| host.run(&install).map(drop))?;
                all_run(hosts, &program)
            })?;
        }
        Ok(())
    })
}

fn too_old_binary() -> Option<PathBuf> {
    // With version 2, nodes would ask the stand-in of systemd for control groups.
    let has_version_1 = !Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let program = std::env::var_os("CORACLE_TOO_OLD_BINARY").map(PathBuf::from).filter(|_| has_version_1);
    if program.is_none() {
        testkit::skip("it needs a program in CORACLE_TOO_OLD_BINARY, and control groups of version 1");
    }
    program
}

/// Returns the flags with which a machine joins.
fn install_old(hosts: &[Host], old: &Path) -> anyhow::Result<String> {
    hosts.iter().try_for_each(sshd::provide_systemd)?;
    let install = unpack(&pack("old", old)?)?;
    hosts[0].run(&format!("{install} server --cluster-init {EVICTION}"))?;

    let join = format!("--server https://{}:6443 --token {}", hosts[0].address, hosts[0].token()?);
    hosts[1].run(&format!("{install} server {join} {EVICTION}"))?;
    hosts[2].run(&format!("{install} agent {join} {EVICTION}"))?;
    hosts[0].kubectl()?.until_ok("create configmap kept")?;
    all_run(hosts, old).map(|()| join)
}

fn all_run(hosts: &[Host], program: &Path) -> anyhow::Result<()> {
    let said = hosts[0].run(&format!("{} --version", program.display()))?;
    let version = format!("+coracle{}", said.split_whitespace().nth(1).context("it has no version")?);
    for server in &hosts[..2] {
        let k = server.kubectl()?;
        k.until(NODES, |versions| versions.matches(&version).count() == hosts.len())?;
        k.until_ok("wait --for=condition=Ready nodes --all")?;
        k.until_ok("get configmap kept")?;
    }
    Ok(())
}

fn is_refused(host: &Host, line: &str) -> anyhow::Result<()> {
    let said = format!("{:#}", host.run(line).err().with_context(|| format!("{} is not refused", host.name))?);
    ensure!(said.contains(REFUSAL), "{said}");
    Ok(())
}

fn installations_are_refused(hosts: &[Host], install: &str) -> anyhow::Result<()> {
    let before = traces(hosts)?;
    hosts.iter().try_for_each(|host| is_refused(host, install))?;

    let preinst = repository().join("hack/package/preinst");
    is_refused(&hosts[0], &format!("env PATH=/usr/local/sbin:/usr/bin:/bin sh {} upgrade 0.5.0", preinst.display()))?;
    ensure!(traces(hosts)? == before, "a machine was changed");
    Ok(())
}

fn join_fails(blank: &Host, program: &Path, role: &str, join: &str) -> anyhow::Result<()> {
    is_refused(
        blank,
        &format!("env CORACLE_WATCHDOG_DEVICE=/run/no-watchdog timeout 120 {} {role} {join}", program.display()),
    )?;
    for kept in ["server/tls", "agent/cluster"] {
        ensure!(!blank.dir.join("data").join(kept).exists(), "the refused {role} keeps {kept}");
    }
    Ok(())
}

fn until_logged(host: &Host, text: &str) -> anyhow::Result<()> {
    eventually(|| {
        ensure!(std::fs::read_to_string(host.log_path())?.contains(text), "{} has not logged {text:?}", host.name);
        Ok(())
    })
}

/// For a command that waits until the service is ready.
fn begin(host: &Host, line: &str) -> anyhow::Result<Child> {
    Ok(host.command("sh".as_ref()).args(["-c", line]).stdin(std::process::Stdio::null()).spawn()?)
}

fn upgrade_servers(hosts: &[Host], install: &str) -> anyhow::Result<()> {
    let mut first = begin(&hosts[0], install)?;
    let mut too_early = begin(&hosts[1], &format!("{SYSTEMCTL} start coracle"))?;
    until_logged(&hosts[0], &format!("the server at {}:2380 {REFUSAL}", hosts[1].address))?;
    hosts[1].run(&format!("{SYSTEMCTL} stop coracle"))?;
    too_early.wait()?;

    hosts[1].run(install)?;
    ensure!(first.wait()?.success(), "the first server is not ready");
    Ok(())
}

fn agent_is_refused(hosts: &[Host]) -> anyhow::Result<()> {
    let mut starting = begin(&hosts[2], &format!("{SYSTEMCTL} start coracle-agent"))?;
    until_logged(&hosts[2], &format!("node agent-1 {REFUSAL}"))?;
    eventually(|| {
        let status = hosts[0].coracle("status").unwrap_or_else(|error| format!("{error:#}"));
        ensure!(status.contains(&format!("node agent-1: it {REFUSAL}")), "{status}");
        Ok(())
    })?;

    starting.kill()?;
    Ok(starting.wait().map(drop)?)
}

fn old_machine_is_refused(server: &Host, old: &Path, join: &str) -> anyhow::Result<()> {
    let mut blank = Host::start("blank-old", 31)?;
    join_fails(&blank, old, "server", join)?;

    old.clone_into(&mut blank.program);
    blank.launch(&format!("agent {join}"))?;
    until_logged(&blank, &format!("node blank-old {REFUSAL}"))?;
    server.kubectl()?.lacks("node/blank-old")?;
    let members = server.coracle("store status")?;
    ensure!(!members.contains("blank-"), "{members}");
    Ok(())
}
