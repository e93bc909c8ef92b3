//! The commands of the last release and of this build work at each stage of an upgrade.

use std::path::Path;

use anyhow::ensure;
use k8s_openapi::jiff::Timestamp;

use super::application::Application;
use super::{lean_hosts, standby_class, time};
use crate::host::{binary, previous_binary};
use crate::hosts::Host;
use crate::hosts::scenarios::{explained, wait_nodes};
use crate::hosts::together::{start, step};
use crate::kubectl::eventually;

pub fn commands_work() -> anyhow::Result<()> {
    let Some(old) = previous_binary() else { return Ok(()) };
    let new = binary();
    explained(lean_hosts(1, 1)?, |hosts| {
        for host in hosts.iter_mut() {
            host.program.clone_from(&old);
        }
        start(hosts, 1, " --volume-backups --disable-snapshots --node-monitor-grace-period=20s")?;
        hosts[0].kubectl()?.apply(&standby_class(""))?;
        application(hosts)?.apply()?;
        application(hosts)?.expect("blank blank")?;

        step("a new command restores with an old server", || restore(hosts, &new, "one"))?;
        step("it promotes and moves", || promote_and_move(hosts, &new, "one"))?;

        upgrade(hosts, 0)?;
        step("a new command restores with an old agent", || restore(hosts, &new, "two"))?;
        step("an old command promotes and moves", || promote_and_move(hosts, &old, "two"))?;

        upgrade(hosts, 1)?;
        step("an old command restores after the upgrade", || restore(hosts, &old, "three"))?;
        until_green(hosts, &new)
    })
}

fn application(hosts: &[Host]) -> anyhow::Result<Application<'_>> {
    Application::new(hosts, "shop", "often", &["data", "log"])
}

fn upgrade(hosts: &mut [Host], index: usize) -> anyhow::Result<()> {
    hosts[index].terminate()?;
    hosts[index].program = binary();
    hosts[index].relaunch()?;
    wait_nodes(&hosts[0].kubectl()?, hosts, 2)?;
    until_copied(hosts)
}

fn until_copied(hosts: &[Host]) -> anyhow::Result<()> {
    let app = application(hosts)?;
    let now = Timestamp::now();
    eventually(|| {
        let row = app.row()?;
        ensure!(time(&row["standby"]["time"]).is_ok_and(|time| time > now), "it has no new standby copy: {row}");
        Ok(())
    })
}

fn volume(hosts: &[Host], program: &Path, line: &str) -> anyhow::Result<String> {
    hosts[0].run(&format!("{} volume -n shop {line}", program.display()))
}

fn restore(hosts: &[Host], program: &Path, word: &str) -> anyhow::Result<()> {
    let app = application(hosts)?;
    app.write(word)?;
    volume(hosts, program, "backup --all")?;
    app.write("mistake")?;

    volume(hosts, program, "restore data-db-0 --replace --alone")?;
    app.expect(&format!("{word} mistake"))?;

    volume(hosts, program, "restore data-db-0 log-db-0 --replace")?;
    app.expect(&format!("{word} {word}"))?;
    volume(hosts, program, &format!("restore data-db-0 --as {word}"))?;
    hosts[0].kubectl()?.run(&format!("-n shop delete pvc {word}")).map(drop)
}

/// The volumes are on the agent before and afterwards.
fn promote_and_move(hosts: &mut [Host], program: &Path, word: &str) -> anyhow::Result<()> {
    const TAINTS: &str = "get node agent-1 -o jsonpath={.spec.taints}";
    let words = format!("{word} {word}");
    let k = hosts[0].kubectl()?;

    until_copied(hosts)?;
    hosts[1].switch_off()?;
    k.until(TAINTS, |taints| taints.contains("unreachable"))?;
    volume(hosts, program, "promote data-db-0 --machine-is-off")?;
    application(hosts)?.expect(&words)?;

    hosts[1].boot()?;
    hosts[1].relaunch()?;
    // The taint of a returned node stays for up to minutes, and hinders no move.
    k.until(TAINTS, |taints| taints.matches("effect").count() == taints.matches("PreferNoSchedule").count())?;
    until_copied(hosts)?;
    volume(hosts, program, "move data-db-0 --to agent-1")?;
    application(hosts)?.expect(&words)?;

    volume(hosts, program, "acknowledge data-db-0")?;
    volume(hosts, program, "acknowledge log-db-0")?;
    until_green(hosts, program)
}

/// Replaced data needs a new backup, and this cluster has no schedule.
fn until_green(hosts: &[Host], program: &Path) -> anyhow::Result<()> {
    volume(hosts, program, "backup data-db-0")?;
    eventually(|| hosts[0].coracle("status")).map(drop)
}
