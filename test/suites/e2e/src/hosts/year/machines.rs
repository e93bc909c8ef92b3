//! Machines that die, and their successors with other names and addresses.

use hyper::Method;

use super::{AGENT, SERVERS, Year};
use crate::hosts::Host;
use crate::hosts::volumes::lean_host;
use crate::kubectl::eventually;

impl Year<'_> {
    pub(super) fn replace_server(&mut self) -> anyhow::Result<()> {
        let lost = self.any_server();
        let other = (lost + 1) % SERVERS;
        let had_volume = self.replace(lost, "server", other)?;
        self.hosts[lost].write("etc/config.yaml", &self.config)?;
        let join = self.join_flags(other)?;
        self.hosts[lost].launch(&format!("server {join}"))?;
        wait_until_ready(&mut self.hosts[lost])?;
        self.wait_for_node(lost, other)?;
        if had_volume { self.promote(" --machine-is-off") } else { Ok(()) }
    }

    pub(super) fn replace_agent(&mut self) -> anyhow::Result<()> {
        let server = self.any_server();
        let had_volume = self.replace(AGENT, "agent", server)?;
        let token = self.hosts[server].coracle("token create --ttl 1h")?;
        let join = format!("agent --server https://{}:6443 --token {token}", self.hosts[server].address);
        self.hosts[AGENT].launch(&join)?;
        self.wait_for_node(AGENT, server)?;
        if had_volume { self.promote(" --machine-is-off") } else { Ok(()) }
    }

    /// Switches a machine off, deletes its node through `server`, and puts an idle machine in its place. Returns whether it
    /// had the volume.
    fn replace(&mut self, lost: usize, role: &str, server: usize) -> anyhow::Result<bool> {
        let has_volume = self.shop_node()? == self.hosts[lost].name;
        if has_volume {
            self.outrun_standby_copy()?;
        }

        self.last_machine += 1;
        let successor = lean_host(&format!("{role}-{}", self.last_machine), self.last_machine)?;
        let name = std::mem::replace(&mut self.hosts[lost], successor).name.clone();
        println!("    {name}");
        let k = self.hosts[server].kubectl()?;
        // The others may have to elect a leader first.
        k.until_ok(&format!("--request-timeout=10s delete node {name} --ignore-not-found")).map(|_| has_volume)
    }

    fn wait_for_node(&mut self, node: usize, server: usize) -> anyhow::Result<()> {
        let k = self.hosts[server].kubectl()?;
        let ready = format!("wait --for=condition=Ready node/{} --timeout=10s", self.hosts[node].name);
        let outcome = k.until_ok(&ready);
        self.hosts[node].check_alive()?;
        outcome.map(drop)
    }

    pub(super) fn join_flags(&self, server: usize) -> anyhow::Result<String> {
        let server = &self.hosts[server];
        Ok(format!("--server https://{}:6443 --token {}", server.address, server.token()?))
    }
}

/// Asks without starting a program for each attempt, which would slow the server down.
pub(super) fn wait_until_ready(server: &mut Host) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = eventually(|| {
        // A start may replace the kubeconfig.
        let target = server.target()?;
        runtime.block_on(async { target.connect().await?.call(Method::GET, "/readyz", "").await })
    });
    server.check_alive()?;
    outcome.map(drop)
}
