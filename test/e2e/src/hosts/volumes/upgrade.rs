//! The commands of the last release and of this build work at each stage of an upgrade.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use k8s_openapi::jiff::Timestamp;

use super::application::Application;
use super::{standby_class, time};
use crate::host::binary;
use crate::hosts::Host;
use crate::hosts::scenarios::{explained, wait_nodes};
use crate::hosts::together::{hosts, start, step};
use crate::kubectl::eventually;

pub fn commands_work() -> anyhow::Result<()> {
    let Some(old) = std::env::var_os("CORACLE_PREVIOUS_BINARY").map(PathBuf::from) else {
        testkit::skip("the upgrade, since CORACLE_PREVIOUS_BINARY names no program");
        return Ok(());
    };
    let new = binary();
    explained(hosts(1, 1)?, |hosts| {
        for host in hosts.iter_mut() {
            host.program.clone_from(&old);
        }
        start(hosts, 1, " --volume-backups --disable-snapshots --node-monitor-grace-period=20s")?;
        hosts[0].kubectl()?.apply(&standby_class(""))?;
        application(hosts)?.apply()?;
        application(hosts)?.expect("blank blank")?;

        step("a new command with an old server", || use_volumes(hosts, &new, "one"))?;
        upgrade(hosts, 0)?;
        step("an old command with an old agent", || use_volumes(hosts, &old, "two"))?;
        step("a new command with an old agent", || use_volumes(hosts, &new, "three"))?;
        upgrade(hosts, 1)?;
        step("an old command after the upgrade", || use_volumes(hosts, &old, "four"))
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

/// The volumes are on the agent before and afterwards.
fn use_volumes(hosts: &mut [Host], program: &Path, word: &str) -> anyhow::Result<()> {
    let volume = |hosts: &[Host], line: &str| hosts[0].run(&format!("{} volume -n shop {line}", program.display()));
    let words = format!("{word} {word}");
    let k = hosts[0].kubectl()?;

    application(hosts)?.write(word)?;
    volume(hosts, "backup --all")?;
    application(hosts)?.write("mistake")?;
    volume(hosts, "restore data-db-0 log-db-0 --replace")?;
    application(hosts)?.expect(&words)?;
    volume(hosts, &format!("restore data-db-0 --as {word}"))?;
    k.run(&format!("-n shop delete pvc {word}"))?;

    until_copied(hosts)?;
    hosts[1].switch_off()?;
    k.until("get node agent-1 -o jsonpath={.spec.taints}", |taints| taints.contains("unreachable"))?;
    volume(hosts, "promote data-db-0 --machine-is-off")?;
    application(hosts)?.expect(&words)?;

    hosts[1].boot()?;
    hosts[1].relaunch()?;
    k.until("get node agent-1 -o jsonpath={.spec.taints}", |taints| !taints.contains("key"))?;
    volume(hosts, "move data-db-0 --to agent-1")?;
    application(hosts)?.expect(&words)?;

    volume(hosts, "acknowledge data-db-0")?;
    volume(hosts, "acknowledge log-db-0")?;
    eventually(|| hosts[0].coracle("status")).map(drop)
}
