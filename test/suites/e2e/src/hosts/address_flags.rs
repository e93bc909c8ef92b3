//! Machines with two addresses: the flags that choose between them, and the warnings about conflicts.
//!
//! Each host has a private address that the other cannot reach. Its address on the switch stands for an external one.

use anyhow::ensure;

use super::together::{hosts, step};
use super::{Host, explained, wait_nodes};
use crate::kubectl::Kubectl;

const SERVER: &str = "server --flannel-iface=second0 --node-external-ip=172.30.8.11";

fn add_interface(host: &Host, name: &str, address: &str) -> anyhow::Result<()> {
    host.run(&format!("ip link add {name} up type veth peer name {name}-end"))?;
    host.run(&format!("ip link set {name}-end up"))?;
    host.run(&format!("ip address add {address}/24 dev {name}")).map(drop)
}

/// Waits for the addresses of the server's Node, of its API and of its store.
fn server_is_at(k: &Kubectl, server: &Host, [node, api, store]: [&str; 3]) -> anyhow::Result<()> {
    super::wait_members(server, 1)?;
    k.until("get node server-1 -o jsonpath={.status.addresses[0].address}", |found| found == node)?;
    k.until("get endpointslice kubernetes -o jsonpath={..addresses[0]}", |found| found == api)?;
    let status = server.coracle("status")?;
    ensure!(status.contains(&format!("{store}:2380")), "{status}");
    Ok(())
}

pub fn take_effect() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        for (flag, expected) in
            [("--flannel-iface=second0", "this interface is missing"), ("--service-cidr=172.30.0.0/16", "is inside")]
        {
            let refusal = hosts[0].run(&format!("timeout 30 {} server {flag}", hosts[0].program.display()));
            ensure!(refusal.as_ref().is_err_and(|error| error.to_string().contains(expected)), "{refusal:?}");
        }

        add_interface(&hosts[0], "second0", "192.168.56.10")?;
        add_interface(&hosts[1], "second0", "192.168.57.10")?;
        add_interface(&hosts[1], "office0", "10.43.200.5")?;
        hosts[0].launch(SERVER)?;
        let k = hosts[0].kubectl()?;
        server_is_at(&k, &hosts[0], ["192.168.56.10", "172.30.8.11", "192.168.56.10"])?;

        step("the agent and the server meet at their external addresses", || {
            let flags = format!("-t {} --flannel-iface=second0 --node-external-ip=172.30.8.21", hosts[0].token()?);
            hosts[1].launch(&format!("agent -s https://172.30.8.11:6443 {flags}"))?;
            wait_nodes(&k, hosts, 2)?;
            k.run("cordon server-1")?;
            k.run("run web --image=coracle.invalid/web:v1")?;
            k.until("get pod web -o jsonpath={.status.hostIP}", |found| found == "192.168.57.10")?;
            k.until_ok("exec web -- nc -w 3 10.43.0.1 443 -e true")?;
            k.run("logs web")
        })?;

        step("conflicts get Events", || {
            hosts[1].run("ip -4 address flush dev second0")?;
            hosts[1].run("ip address add 192.168.56.10/24 dev second0")?;
            let messages = ["node server-1 has the address 192.168.56.10 too", "10.43.200.0/24 of office0 overlaps"];
            k.until("describe node agent-1", |text| messages.iter().all(|message| text.contains(message)))
        })?;

        hosts[0].terminate()?;
        hosts[0].launch(&format!("{SERVER} --default-local-storage-path=/var/lib/coracle/other"))?;
        k.until("get configmap local-path-config -n kube-system -o yaml", |text| text.contains("coracle/other"))
            .map(drop)
    })
}
