//! A single server on a laptop that changes its network, and meets a second server.

use anyhow::ensure;

use super::joining::wait_members;
use super::{GATEWAY, Host, explained, wait_nodes};
use crate::host::binary;
use crate::kubectl::eventually;

const OFFLINE: &str = "203.0.113.254";
const NEW: &str = "172.30.8.77";

pub fn followed() -> anyhow::Result<()> {
    explained(vec![Host::start("laptop", 1)?, Host::start("second", 2)?], |hosts| {
        let [laptop, second] = hosts else { anyhow::bail!("two hosts") };
        laptop.launch("server --write-kubeconfig-name=house")?;
        let k = laptop.kubectl()?;
        wait_nodes(&k, std::slice::from_mut(laptop), 1)?;
        ensure!(k.run("config current-context")?.trim() == "house");
        k.run("run web --image=coracle.invalid/web:v1")?;
        k.run("expose pod web --port=8080")?;
        k.run("wait --for=condition=Ready pod/web")?;
        works_at(laptop, &laptop.address)?;

        let line = format!("{} server --data-dir=/run/two --https-listen-port=7443", binary().display());
        let refusal = laptop.run(&line).err().map(|error| error.to_string()).unwrap_or_default();
        ensure!(refusal.contains(&format!("already runs a node: laptop (process {}", laptop.pid())), "{refusal}");
        ensure!(!laptop.path("/run/two").exists(), "the second server has written files");

        laptop.run("ip address add 192.0.2.5/24 dev eth0")?;
        laptop.run(&format!("ip address del {}/24 dev eth0", laptop.address))?;
        works_at(laptop, "192.0.2.5")?;
        laptop.run("ip -4 address flush dev eth0")?;
        works_at(laptop, OFFLINE)?;
        laptop.terminate()?;
        laptop.relaunch()?;
        works_at(laptop, OFFLINE)?;
        laptop.run(&format!("ip address add {NEW}/24 dev eth0"))?;
        laptop.run(&format!("ip route add default via {GATEWAY}"))?;
        works_at(laptop, NEW)?;
        ensure!(!laptop.run("ip address")?.contains(OFFLINE), "the address for offline work stays");

        NEW.clone_into(&mut laptop.address);
        let k = laptop.kubectl()?;
        ensure!(k.run("get pod web -o jsonpath={.status.containerStatuses[0].restartCount}")? == "0");
        second.launch(&format!("server --server=https://{NEW}:6443 --token={}", laptop.token()?))?;
        wait_nodes(&k, hosts, 2)?;
        wait_members(&hosts[1], 2)?;
        let status = hosts[1].coracle("status")?;
        ensure!(status.contains(NEW), "{status}");
        Ok(())
    })
}

/// Logs, exec, DNS, Services and the pods' way to the API.
fn works_at(laptop: &Host, address: &str) -> anyhow::Result<()> {
    let kubectl = |line: &str| laptop.coracle(&format!("kubectl {line}"));
    eventually(|| {
        for line in [
            "get node laptop -o jsonpath={.status.addresses[0].address}",
            "get pod web -o jsonpath={.status.hostIP}",
            "get endpointslice kubernetes -o jsonpath={.endpoints[*].addresses[0]}",
        ] {
            let found = kubectl(line)?;
            ensure!(found == address, "{line}: {found}, not {address}");
        }
        kubectl("logs web")?;
        kubectl("exec web -- timeout 5 wget -qO- http://web:8080/hostname")?;
        kubectl("exec web -- nc -w 3 kubernetes.default 443 -e true").map(drop)
    })
}
