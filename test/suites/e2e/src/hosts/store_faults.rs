//! Faults of one server's store that the cluster must survive, and that `coracle status` must show.

use std::fs;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::Host;
use super::joining::refused;
use super::scenarios::explained;
use super::together::{hosts, start, step};
use crate::kubectl::eventually;

const SERVER: &str = "/var/lib/coracle/server";

pub fn heal() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |hosts| {
        shell(&hosts[0], &format!("mkdir -p {SERVER}/db && mount -t tmpfs -o size=150m store {SERVER}/db"))?;
        step("nodes are Ready", || start(hosts, 3, ""))?;
        step("a label changes no membership", || unlabelled(hosts))?;
        step("a follower with a rolled-back disk catches up", || rolled_back(hosts))?;
        step("a server with a full disk hands over, restarts and heals", || full_disk(hosts))?;
        step("a rejoin, a reset and a restore replace a mounted store", || mounted(hosts))
    })
}

fn shell(host: &Host, script: &str) -> anyhow::Result<String> {
    let output = host.command("sh".as_ref()).args(["-c", script]).output()?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn all_ready(host: &Host) -> anyhow::Result<()> {
    let status: Value = serde_json::from_str(&eventually(|| host.coracle("status -o json"))?)?;
    ensure!(status["mayStopOne"] == true && status["servers"][2]["version"].is_string(), "{status}");
    Ok(())
}

fn unlabelled(hosts: &[Host]) -> anyhow::Result<()> {
    const LABEL: &str = "node-role.kubernetes.io/control-plane";
    let k = hosts[0].kubectl()?;
    let labelled = || k.until(&format!("get nodes -l {LABEL} -o name"), |nodes| nodes.contains("server-2"));
    labelled()?;
    k.run(&format!("label node server-2 {LABEL}-"))?;
    labelled()?;
    all_ready(&hosts[0])
}

fn rolled_back(hosts: &mut [Host]) -> anyhow::Result<()> {
    for line in [format!("cp -a {SERVER} {SERVER}.copy"), format!("rm -r {SERVER} && mv {SERVER}.copy {SERVER}")] {
        hosts[2].kubectl()?.run(&format!("create configmap confirmed-by-{}", hosts[2].pid()))?;
        hosts[2].kill()?;
        refused(&hosts[0], "status", &["server-3"])?;
        shell(&hosts[2], &line)?;
        hosts[2].relaunch()?;
        all_ready(&hosts[0])?;
    }
    Ok(())
}

fn full_disk(hosts: &mut [Host]) -> anyhow::Result<()> {
    shell(&hosts[0], &format!("! head -c 150M /dev/zero >{SERVER}/db/fill"))?;
    let k = hosts[1].kubectl()?;
    let file = hosts[1].dir.join("large");
    fs::write(&file, "x".repeat(1000 << 10))?;
    // More than the log has set aside.
    for number in 0..20 {
        k.run(&format!("create configmap large-{number} --from-file={}", file.display()))?;
    }
    refused(&hosts[1], "status", &["server-1", "its disk refuses writes"])?;
    hosts[0].kill()?;
    let before = fs::read_to_string(hosts[0].log_path())?;
    hosts[0].relaunch()?;
    eventually(|| {
        let log = fs::read_to_string(hosts[0].log_path())?;
        log.strip_prefix(&before).unwrap_or(&log).find(" space").context("the log does not name the full disk")
    })?;
    hosts[0].run(&format!("rm {SERVER}/db/fill"))?;
    all_ready(&hosts[0])?;
    hosts[0].coracle("store status")?;
    let metrics = k.run("get --raw=/metrics")?;
    for line in ["etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"}", "coracle_store_elections_total "] {
        ensure!(metrics.contains(line), "the metrics lack {line}");
    }
    Ok(())
}

fn mounted(hosts: &mut [Host]) -> anyhow::Result<()> {
    let k = hosts[1].kubectl()?;
    k.run("delete configmaps --all")?;
    let saved = hosts[0].coracle("snapshot save")?;
    k.run("create configmap later")?;
    hosts[1].coracle("server remove server-1")?;
    hosts[0].kill()?;
    let door = hosts[1].door()?;
    hosts[0].rejoin(&door, "server")?;
    super::wait_members(&hosts[1], 3)?;
    all_ready(&hosts[1])?;

    let restore = format!("snapshot restore {}", saved.split(' ').next().unwrap_or_default());
    for (line, has_later) in [("server --cluster-reset", true), (&restore, false)] {
        for host in &mut *hosts {
            host.kill()?;
        }
        hosts[0].coracle(line)?;
        hosts[0].launch("server")?;
        let names = hosts[0].kubectl()?.until_ok("get configmaps -o name")?;
        ensure!(names.contains("later") == has_later, "after {line}, the cluster has {names}");
    }
    shell(&hosts[0], &format!("mountpoint {SERVER}/db && ls {SERVER}/../snapshots/replaced-*")).map(drop)
}
