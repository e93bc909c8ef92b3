//! `kubectl drain` takes volumes with a standby copy along.

use std::time::Duration;

use anyhow::ensure;
use k8s_openapi::jiff::Timestamp;

use super::application::{Application, class};
use super::databases::{CLAIMS, DatabaseLoad, Databases};
use super::{lean_hosts, row, standby_class, time, until_event};
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::kubectl::eventually;

const DRAIN: &str = "drain agent-1 --ignore-daemonsets --timeout=200s";
const RESOLUTION: Duration = Duration::from_millis(50);

/// PostgreSQL under `pgbench` on `agent-1`, with standby copies.
pub struct LoadedDatabase(Databases);

impl LoadedDatabase {
    /// `scale` is the size in units of 15 MB, and `interval` the time between copies. Returns after a copy of the whole.
    pub fn start(server: &Host, scale: usize, load: DatabaseLoad, interval: &str) -> anyhow::Result<Self> {
        let k = server.kubectl()?;
        k.apply(&class("copied", &format!("parameters: {{standbyInterval: {interval}}}")))?;
        k.run("cordon -l kubernetes.io/hostname!=agent-1")?;
        let databases = Databases::of_scale(&k, "copied", scale, load)?;
        k.run("uncordon -l kubernetes.io/hostname!=agent-1")?;

        let filled = Timestamp::now();
        eventually(|| {
            let row = row(server, "tables")?;
            ensure!(time(&row["standby"]["time"])? > filled, "the copy is from before the load: {row}");
            Ok(())
        })?;
        Ok(Self(databases))
    }

    /// Fails if the drain returns before the data has left. Returns its warnings.
    pub fn drain(&self, server: &Host) -> anyhow::Result<String> {
        let output = server.command(&server.program).arg("kubectl").args(DRAIN.split(' ')).output()?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success(), "the drain has failed: {said}");

        for claim in CLAIMS {
            let row = row(server, claim)?;
            ensure!(row["node"] != "agent-1", "the drain has returned too early: {row}");
        }
        Ok(said)
    }

    /// Waits for new commits, and fails if one was lost. Returns the longest time without a commit after `since`.
    pub fn outage(&self, since: Timestamp) -> anyhow::Result<Duration> {
        for ledger in [&self.0.postgres, &self.0.sqlite] {
            ledger.until_alive()?;
            ledger.check_nothing_lost()?;
        }

        // The ledger tells the last commit before any time.
        let postgres = &self.0.postgres;
        let mut longest = Duration::ZERO;
        let mut last_commit = since;
        let mut at = since;
        let end = Timestamp::now();
        while at < end {
            at += RESOLUTION;
            if postgres.before(at) != postgres.before(last_commit) {
                longest = longest.max(at.duration_since(last_commit).unsigned_abs());
                last_commit = at;
            }
        }
        Ok(longest)
    }
}

pub fn lose_nothing() -> anyhow::Result<()> {
    explained(lean_hosts(3, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 3, ""))?;
        let k = hosts[0].kubectl()?;
        k.apply(&standby_class(", promoteAfter: 10s, maxLoss: 5m"))?;
        Application::start(hosts, "plain", "local-path", &["data"])?;
        let idle = Application::start(hosts, "idle", "often", &["data"])?;
        idle.write("precious")?;
        idle.stop()?;

        let database =
            step("the databases have copies", || LoadedDatabase::start(&hosts[0], 1, DatabaseLoad::Light, "10s"))?;
        k.run("-n shop annotate statefulset db coracle.io/failover=permit")?;
        until_event(&k, "PermitGranted")?;

        step("the machine is switched off right after its drain", || {
            let begun = Timestamp::now();
            let said = database.drain(&hosts[0])?;
            hosts[3].switch_off()?;
            ensure!(said.contains("plain/db-0 stays on node") && !said.contains("shop/"), "the drain said {said:?}");
            println!("    PostgreSQL commits again after {:.1?}", database.outage(begun)?);
            database.0.check_postgres(&k)
        })?;
        step("a volume without a pod is promoted without a permit", || {
            k.run("-n idle scale statefulset db --replicas=1")?;
            let seen = k.until_ok("-n idle exec db-0 -- cat /claims/data/db")?;
            ensure!(seen.trim() == "precious", "the pod sees {seen:?}");
            Ok(())
        })
    })
}
