//! The three ways back, each by the steps of the manual.

use anyhow::ensure;
use k8s_openapi::jiff::Timestamp;
use rand::RngExt as _;

use super::ledger::Ledger;
use super::machines::wait_until_ready;
use super::{AGENT, SERVERS, Year};
use crate::hosts::offsite::{next_second, wipe};
use crate::kubectl::eventually;

impl Year<'_> {
    /// All servers lose their power and their disks.
    pub(super) fn restore_latest(&mut self) -> anyhow::Result<()> {
        self.hosts[..SERVERS].iter_mut().try_for_each(wipe)?;
        self.restore("--to=latest", self.ledger.clone())
    }

    pub(super) fn restore_moment(&mut self) -> anyhow::Result<()> {
        let before = self.ledger.clone();
        let moment = next_second();
        self.write()?;
        self.wait_until_archived()?;
        self.stop_servers()?;
        self.restore(&format!("--to={moment}"), before)
    }

    pub(super) fn restore_snapshot(&mut self) -> anyhow::Result<()> {
        if self.saved.is_empty() {
            self.save()?;
            self.write()?;
        }
        let (location, then) = self.saved[self.random.random_range(0..self.saved.len())].clone();
        self.stop_servers()?;
        self.restore(&location, then)?;
        self.delete_replaced_nodes()
    }

    /// An old snapshot brings back the nodes of machines that were replaced since.
    fn delete_replaced_nodes(&self) -> anyhow::Result<()> {
        let others = self.hosts.iter().map(|host| format!("metadata.name!={}", host.name)).collect::<Vec<_>>();
        self.hosts[0].kubectl()?.run(&format!("delete nodes --field-selector={}", others.join(","))).map(drop)
    }

    fn stop_servers(&mut self) -> anyhow::Result<()> {
        self.hosts[..SERVERS].iter_mut().try_for_each(|server| server.terminate())
    }

    /// Restores on any of the stopped servers, and lets the others join it.
    fn restore(&mut self, source: &str, expected: Ledger) -> anyhow::Result<()> {
        let first = self.any_server();
        self.ledger = expected;
        let stopped = Timestamp::now();
        let agent = self.hosts[AGENT].name.clone();
        let restored = &mut self.hosts[first];
        println!("    {source} on {}", restored.name);
        restored.coracle(&format!("snapshot restore {source} --recovery-key={}", self.key))?;
        restored.launch("server")?;
        wait_until_ready(restored)?;
        // The agent finds it before the others return.
        let heartbeat = format!("kubectl -n kube-node-lease get lease {agent} -o jsonpath={{.spec.renewTime}}");
        eventually(|| {
            let renewed: Timestamp = restored.coracle(&heartbeat)?.parse()?;
            ensure!(renewed > stopped, "the agent has sent no heartbeat to the restored server");
            Ok(())
        })?;
        let join = format!("server {}", self.join_flags(first)?);
        let door = self.hosts[first].door()?;
        for other in (0..SERVERS).filter(|at| *at != first) {
            self.hosts[other].rejoin(&door, &join)?;
            wait_until_ready(&mut self.hosts[other])?;
        }
        Ok(())
    }
}
