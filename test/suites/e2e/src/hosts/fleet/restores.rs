//! `coracle cluster apply` brings the other servers back after a restore or a reset.

use anyhow::{Context as _, ensure};

use super::{archives, cluster, file_with, has_text, refused, write};
use crate::hosts::scenarios::explained;
use crate::hosts::together::{self, step};
use crate::hosts::{Host, sshd};
use crate::kubectl::eventually;

const CORACLE: &str = "/usr/local/bin/coracle";

pub fn rejoined() -> anyhow::Result<()> {
    explained(together::hosts(3, 1)?, |hosts| {
        let _servers = sshd::start(hosts)?;
        let (old, new) = step("archives are packed", archives)?;
        let servers = &hosts[..3];
        write(&file_with(&old, hosts, ""))?;
        step("the earlier version is installed", || cluster("apply"))?;
        step("a restore on the first server", || {
            let snapshot = save(&servers[0], "first")?;
            restore(servers, &servers[0], &snapshot)?;
            refused("apply", &["must join anew; confirm that, or give --yes"])?;
            ensure!(
                servers[1].run("ls /var/lib/coracle")?.contains("server\n"),
                "data was moved without a confirmation"
            );
            rejoin(servers, 0, "first")
        })?;
        let snapshot = save(&servers[1], "second")?;
        step("a restore of that on the last server, with an upgrade", || {
            restore(servers, &servers[2], &snapshot)?;
            write(&file_with(&new, hosts, ""))?;
            rejoin(servers, 2, "second")
        })?;
        step("the same snapshot again, while the others run", || {
            let again = || restore(&servers[1..2], &servers[1], &snapshot);
            ensure!(again().is_err(), "a second cluster was made beside the running one");
            crate::hosts::backup::out_of_reach(&servers[1], again)?;
            refused("apply --yes", &["nothing was changed", "the earlier one still runs"])?;
            stop(servers)?;
            rejoin(servers, 1, "second")
        })?;
        step("a reset", || {
            stop(servers)?;
            servers[0].run(&format!("{CORACLE} server --cluster-reset"))?;
            rejoin(servers, 0, "second")
        })?;
        step("two restores are a doubt", || {
            restore(servers, &servers[0], &snapshot)?;
            restore(servers, &servers[2], &snapshot)?;
            refused("apply --yes", &["nothing was changed", "nothing proves which one counts"])?;
            servers[0].run("mv /var/lib/coracle/server /var/lib/coracle/unwanted")?;
            cluster("apply --yes")?;
            has_data(servers, "second")
        })?;
        step("a server that was removed returns", || {
            stop(&servers[1..2])?;
            eventually(|| servers[0].run(&format!("{CORACLE} server remove {}", servers[1].name)))?;
            ensure!(cluster("apply --yes")?.matches("moved its data").count() == 1);
            has_data(servers, "second")
        })
    })
}

/// Saves a snapshot with the ConfigMap `name` and without the ConfigMap `later`. Returns its path, which all hosts can read.
fn save(server: &Host, name: &str) -> anyhow::Result<String> {
    server.kubectl()?.run(&format!("create configmap {name}"))?;
    server.run(&format!("{CORACLE} snapshot save --name {name}"))?;
    let found = server.run(&format!("find {}/data/snapshots -name {name}-*", server.dir.display()))?;
    server.kubectl()?.run("create configmap later")?;
    Ok(found.lines().next().context("no snapshot was saved")?.to_owned())
}

fn stop(servers: &[Host]) -> anyhow::Result<()> {
    servers.iter().try_for_each(|server| server.run("/usr/local/sbin/systemctl stop coracle").map(drop))
}

fn restore(stopped: &[Host], on: &Host, snapshot: &str) -> anyhow::Result<()> {
    stop(stopped)?;
    on.run(&format!("{CORACLE} snapshot restore {snapshot}")).map(drop)
}

/// All servers but the restored one must join anew.
fn rejoin(servers: &[Host], restored: usize, name: &str) -> anyhow::Result<()> {
    let plan = cluster("plan")?;
    for (at, line) in plan.lines().take(servers.len()).enumerate() {
        ensure!(line.contains("its data is outdated") == (at != restored), "{line}");
    }
    ensure!(!plan.contains("up to date"), "no server has seen the agent");
    cluster("apply --yes")?;
    has_data(servers, name)
}

fn has_data(servers: &[Host], name: &str) -> anyhow::Result<()> {
    for server in servers {
        let found = server.kubectl()?.run("get configmaps -o name")?;
        ensure!(found.contains(name) && !found.contains("later"), "{} has {found}", server.name);
        ensure!(
            !has_text(server, "cluster-init: true|K10", "/etc/coracle/config.yaml.d")?,
            "{} keeps a setting",
            server.name
        );
    }
    ensure!(cluster("plan")?.matches("up to date").count() == servers.len() + 1);
    Ok(())
}
