//! A copy of a server, and a server of another cluster at the virtual address.

use anyhow::ensure;

use super::addresses::find_holder;
use super::application::{VIP, pod_processes};
use super::clones::{copy_machine, runs_pods};
use super::joining::refused;
use super::remedies::{follow, until_clean, verdict};
use super::together::{hosts, step};
use super::tunnels::run_pods;
use super::{Host, explained, wait_members, wait_nodes};
use crate::host::shell;

const OTHER_CLUSTER: &str = "another cluster answers at this address";
const HOST_IP: &str = "get pod server-3 -o jsonpath={.status.hostIP}";

pub fn are_refused() -> anyhow::Result<()> {
    explained(hosts(4, 0)?, |hosts| {
        // The URL names the first server also on that server.
        let shared = format!("server --vip {VIP} --token secret --server https://{}:6443", hosts[0].address);
        for (number, more) in [" --disable-agent --cluster-init", " --disable-agent", ""].into_iter().enumerate() {
            hosts[number].launch(&format!("{shared}{more}"))?;
            wait_members(&hosts[0], number + 1)?;
        }
        let k = hosts[0].kubectl()?;
        wait_nodes(&k, hosts, 1)?;
        run_pods(&k, &["server-3"])?;

        copied(hosts)?;
        // It has the greatest hardware address, and so would win an election.
        let (servers, last) = hosts.split_at_mut(3);
        of_other_cluster(&mut servers[..2], &mut last[0])
    })
}

fn copied(hosts: &mut [Host]) -> anyhow::Result<()> {
    let [first, _, original, copy] = hosts else { anyhow::bail!("four hosts are needed") };
    let k = first.kubectl()?;
    let pods = pod_processes(original);

    let named = step("a copy is refused and named", || {
        original.signal("STOP")?;
        copy_machine(original, copy)?;
        shell(&format!("cp -a {}/data/server {}/data", original.dir.display(), copy.dir.display()))?;
        original.signal("CONT")?;

        copy.launch(&format!("{} --node-name server-3", original.launched()))?;
        let named = verdict(first, "server-3", &format!("{} is refused as a copy", copy.address))?;
        runs_pods(copy, 0)?;
        ensure!(copy.run("curl -ksS -m 3 https://127.0.0.1:6443/livez").is_err(), "the copy serves the API");
        ensure!(k.run(HOST_IP)? == original.address && pod_processes(original) == pods, "the pod was touched");
        Ok(named)
    })?;
    step("the copy replaces the original on request", || {
        original.switch_off()?;
        follow(copy, &named.remedy, "rm")?;
        wait_members(first, 3)?;
        runs_pods(copy, 1)?;
        k.until(HOST_IP, |address| address == copy.address)
    })?;
    step("the original is now the later machine", || {
        original.boot()?;
        original.relaunch()?;
        verdict(first, "server-3", &format!("{} is refused as a copy", original.address))?;
        runs_pods(original, 0)?;
        original.switch_off()
    })
}

fn of_other_cluster(servers: &mut [Host], stranger: &mut Host) -> anyhow::Result<()> {
    let plain = "server --disable-agent";
    let at_vip = format!("{plain} --vip {VIP}");
    stranger.reinstall()?;
    let earlier_log = stranger.log_tail(usize::MAX).len();
    servers[0].kubectl()?.until_ok("delete node server-3 --ignore-not-found")?;

    step("without the token, nobody creates a cluster at the address", || {
        refused(stranger, &at_vip, &[OTHER_CLUSTER])?;
        refused(stranger, &format!("{at_vip} --token wrong"), &[OTHER_CLUSTER, "does not know it"])
    })?;
    let named = step("a cluster that gets the address later is named", || {
        stranger.launch(plain)?;
        wait_members(stranger, 1)?;
        stranger.terminate()?;
        stranger.launch(&at_vip)?;
        verdict(stranger, "", "this cluster waits")?;
        verdict(&servers[0], "", "another cluster waits")
    })?;
    step("a restart of the holder does not give it the address", || {
        let holder = find_holder(servers, VIP)?;
        servers[holder].terminate()?;
        servers[holder].relaunch()?;
        servers[0].kubectl_at(VIP)?.until_ok("get --raw /readyz")?;
        let log = stranger.log_tail(usize::MAX);
        ensure!(!log[earlier_log..].contains("taking a virtual IP"), "the other cluster had the address");
        Ok(())
    })?;
    step("it joins by the remedy", || {
        wait_members(&servers[0], 2)?;
        follow(stranger, &named.remedy.replace("TOKEN", &format!("{} --yes", servers[0].token()?)), "coracle machine")?;
        wait_members(&servers[0], 3)?;
        until_clean(&servers[0])
    })
}
