//! A second server without a vote takes over by the one command that the status names.

use anyhow::ensure;
use k8s_openapi::jiff::Timestamp;

use super::application::VIP;
use super::joining::refused;
use super::remedies::{follow, until_clean};
use super::together::step;
use super::volumes::application::Application;
use super::volumes::{lean_hosts, standby_class, time};
use super::{Host, explained, wait_members, wait_nodes};
use crate::kubectl::eventually;

pub(super) const AUTOMATIC: &str = ", promoteAfter: 1h, maxLoss: 1h";
const AGENT_LEASE: &str = "-n kube-node-lease get lease agent-1 -o jsonpath={.spec.renewTime}";

pub fn second_takes_over() -> anyhow::Result<()> {
    explained(lean_hosts(2, 1)?, |hosts| {
        step("a database on the first server has a standby copy", || start(hosts, "", &standby_class(AUTOMATIC)))?;
        let k = hosts[1].kubectl_at(VIP)?;
        let advice = eventually(|| hosts[1].coracle("status"))?;
        let advice = advice.lines().find(|line| line.starts_with("If server-1 is lost")).unwrap_or(&advice);
        refused(&hosts[1], "server --cluster-reset", &["other servers of the cluster are running"])?;
        hosts[1].check_alive()?;

        hosts[1].kubectl()?.run("create configmap latest")?;
        hosts[0].switch_off()?;
        step("one command takes over", || {
            let said = follow(&mut hosts[1], advice, "coracle")?;
            ensure!(said.contains("has taken over") && !said.contains("had not caught up"), "{said}");
            k.until_ok("get configmap latest")
        })?;
        step("everything follows", || {
            let renewed = k.run(AGENT_LEASE)?;
            k.until("get nodes -o jsonpath={.items[*].metadata.name}", |names| names == "agent-1 server-2")?;
            k.until("-n shop get pod db-0 -o jsonpath={.spec.nodeName}", |node| node == "server-2")?;
            let app = Application::new(&hosts[1..], "shop", "often", &["data"])?;
            app.expect("precious")?;
            k.until(AGENT_LEASE, |now| now != renewed)?;
            app.volume("acknowledge data-db-0")
        })?;
        step("the first machine returns as the second", || {
            let first = &mut hosts[0];
            first.boot()?;
            refused(first, "server", &["reset or restored", "machine rejoin"])?;
            first.write("etc/config.yaml.d/second.yaml", &second_settings())?;
            first.coracle("machine rejoin --yes")?;
            first.relaunch()?;
            wait_members(first, 2)?;
            ensure!(eventually(|| first.coracle("status"))?.contains("If server-2 is lost"), "it has a vote");
            until_clean(first)
        })
    })
}

pub(super) fn second_settings() -> String {
    format!("server: https://{VIP}:6443\nnon-voting: true\n")
}

/// Both servers get the `settings`. The database says "precious", in a volume of the `class` on the first server, and in its
/// copy. A third host becomes an agent.
pub(super) fn start(hosts: &mut [Host], settings: &str, class: &str) -> anyhow::Result<()> {
    for server in &hosts[..2] {
        server.write("etc/config.yaml", &format!("vip: {VIP}\ntoken: secret\n{settings}"))?;
    }
    hosts[1].write("etc/config.yaml.d/second.yaml", &second_settings())?;
    hosts[0].launch_once("server", "--cluster-init")?;
    let k = hosts[0].kubectl_at(VIP)?;
    wait_nodes(&k, hosts, 1)?;
    k.apply(class)?;
    Application::start(hosts, "shop", "often", &["data"])?.write("precious")?;
    let written = Timestamp::now();

    // The agent's own settings name only the server that is lost.
    let agent =
        format!("agent --server https://{}:6443 --token secret --node-taint spare=true:NoSchedule", hosts[0].address);
    hosts[1].launch("server")?;
    wait_nodes(&k, hosts, 2)?;
    if let Some(third) = hosts.get_mut(2) {
        third.launch(&agent)?;
        wait_nodes(&k, hosts, 3)?;
    }

    let app = Application::new(hosts, "shop", "often", &["data"])?;
    eventually(|| {
        ensure!(time(&app.row()?["standby"]["time"])? > written, "the copy is older than the write");
        Ok(())
    })
}
