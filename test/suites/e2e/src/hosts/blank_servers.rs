//! A reinstalled server returns together with the others, or before them. It creates no cluster, and a retired one
//! takes no address.

use std::fs::{self, File};
use std::io::Write as _;

use anyhow::ensure;

use super::application::VIP;
use super::joining::refused;
use super::one_file::{CREATES, WAITS, WEB};
use super::remedies::{follow, until_clean, verdict};
use super::together::{hosts, step};
use super::{Host, explained, traffic, wait_members, wait_nodes};
use crate::host::shell;
use crate::kubectl::eventually;

const TOKEN: &str = "one-token-for-all-servers";
const WITHOUT_NODE: &str = "server --disable-agent";

pub fn waits_for_slow_ones() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |hosts| {
        start_with_one_file(hosts, WITHOUT_NODE)?;
        cut_power_and_reinstall_first(hosts)?;

        let [blank, slow @ ..] = hosts else { anyhow::bail!("three hosts are needed") };
        let stores = slow.iter_mut().map(start_with_hanging_store).collect::<anyhow::Result<Vec<_>>>()?;
        step("the blank server creates no cluster, although it is told to", || {
            blank.write("etc/config.yaml.d/first.yaml", "cluster-init: true")?;
            let log = blank.relaunch_until(&[CREATES, WAITS])?;
            ensure!(!log.contains(CREATES), "it has created a cluster");
            Ok(())
        })?;
        step("it joins when the stores are open", || {
            drop(stores);
            wait_members(blank, 3)?;
            blank.coracle("kubectl get configmap mark").map(drop)
        })
    })
}

pub fn serves_no_empty_copy() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |hosts| {
        for host in &*hosts {
            fs::remove_file(host.dir.join("data/agent/images/busybox.tar"))?;
        }
        start_with_one_file(hosts, "server")?;
        let k = hosts[1].kubectl()?;
        wait_nodes(&k, hosts, 3)?;
        k.apply(WEB)?;
        k.run("create ingress web --rule='web.example/*=web:80'")?;
        eventually(|| traffic::ask(VIP, 80))?;
        cut_power_and_reinstall_first(hosts)?;

        step("the reinstalled server starts first, with manifests, and waits", || {
            hosts[0].write("data/server/manifests/web.yaml", WEB)?;
            hosts[0].relaunch_until(&[WAITS])?;
            ensure!(!hosts[0].dir.join("data/server/db").exists(), "it has a store");
            refused(&hosts[0], "status", &["waits for its cluster"])
        })?;
        step("it joins when the others return", || {
            hosts[1..].iter_mut().try_for_each(Host::relaunch)?;
            eventually(|| traffic::ask(VIP, 80))?;
            eventually(|| hosts[0].coracle("kubectl get configmap mark"))?;
            wait_members(&hosts[1], 3)?;
            until_clean(&hosts[0])
        })
    })
}

pub fn retired_cluster_waits() -> anyhow::Result<()> {
    explained(hosts(2, 0)?, |hosts| {
        for (host, mark) in hosts.iter_mut().zip(["old", "new"]) {
            host.write("etc/config.yaml", &format!("vip: {VIP}\ntoken: {TOKEN}\n"))?;
            host.launch_once(WITHOUT_NODE, "--cluster-init")?;
            host.kubectl_at(VIP)?.until_ok(&format!("create configmap {mark}"))?;
            if mark == "old" {
                host.switch_off()?;
            }
        }
        let [old, new] = hosts else { anyhow::bail!("two hosts are needed") };

        let remedy = step("the old cluster returns and waits, and no remedy leads out of the new one", || {
            let earlier_log = old.log_tail(usize::MAX).len();
            old.boot()?;
            old.relaunch()?;
            let of_old = verdict(old, "", "this cluster waits")?;
            ensure!(!of_old.remedy.contains("rejoin"), "{of_old:?}");
            new.terminate()?;
            new.relaunch()?;
            new.kubectl_at(VIP)?.until_ok("get configmap new")?;
            ensure!(!old.log_tail(usize::MAX)[earlier_log..].contains("taking a virtual IP"), "it had the address");
            Ok(verdict(new, "", "another cluster waits")?.remedy)
        })?;
        step("a token that both have moves no server", || {
            let line = format!("machine rejoin --yes --server https://{}:6443 --token {TOKEN}", old.address);
            refused(new, &line, &["nothing was changed", "full token"])
        })?;
        step("the old machine joins by the remedy", || {
            follow(old, &remedy.replace("TOKEN", &format!("{} --yes", new.token()?)), "coracle machine")?;
            wait_members(new, 2)?;
            eventually(|| old.coracle("kubectl get configmap new")).map(drop)
        })
    })
}

fn start_with_one_file(hosts: &mut [Host], line: &str) -> anyhow::Result<()> {
    for (number, host) in hosts.iter_mut().enumerate() {
        host.write("etc/config.yaml", &format!("vip: {VIP}\ntoken: {TOKEN}\n"))?;
        if number == 0 { host.launch_once(line, "--cluster-init") } else { host.launch(line) }?;
    }
    wait_members(&hosts[0], 3)?;
    hosts[0].coracle("kubectl create configmap mark")?;
    hosts.iter().try_for_each(|host| eventually(|| host.coracle("kubectl get configmap mark")).map(drop))
}

fn cut_power_and_reinstall_first(hosts: &mut [Host]) -> anyhow::Result<()> {
    hosts[1..].iter_mut().try_for_each(Host::reboot)?;
    hosts[0].reinstall()
}

/// Lets a server wait in the first read of its store, until the returned pipe is closed.
fn start_with_hanging_store(host: &mut Host) -> anyhow::Result<File> {
    let file = host.dir.join("data/server/db/FORMAT");
    let contents = fs::read(&file)?;
    let original = host.dir.join("FORMAT");
    fs::rename(&file, &original)?;
    shell(&format!("mkfifo {}", file.display()))?;
    // With both ends, this does not wait for the server.
    let mut pipe = File::options().read(true).write(true).open(&file)?;
    pipe.write_all(&contents)?;

    host.relaunch()?;
    eventually(|| {
        ensure!(shell(&format!("ls -l /proc/{}/fd", host.pid()))?.contains("db/FORMAT"), "it has not opened the store");
        Ok(())
    })?;
    fs::rename(&original, &file)?;
    Ok(pipe)
}
