//! A reinstalled server returns together with the others, or before them. The cluster with the data stays the cluster.

use std::fs::{self, File};
use std::io::Write as _;

use anyhow::ensure;

use super::addresses::find_holder;
use super::application::VIP;
use super::joining::refused;
use super::one_file::{FOUNDS, WEB};
use super::remedies::{follow, until_clean, verdict};
use super::together::{hosts, step};
use super::{Host, explained, traffic, wait_members, wait_nodes};
use crate::host::shell;
use crate::kubectl::eventually;

const TOKEN: &str = "one-token-for-all-servers";
const WITHOUT_NODE: &str = "server --disable-agent";
const WAITS: &str = "waiting until the cluster has a quorum";
const KEEPS_DATA: &str = "starting with this server's own data";
const OTHER_CLUSTER: &str = "another cluster answers at this address";
const NO_APPLICATIONS: &str = "shows no applications";

pub fn waits_for_slow_ones() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |hosts| {
        start_with_one_file(hosts, WITHOUT_NODE)?;
        cut_power_and_reinstall_first(hosts)?;

        let [blank, slow @ ..] = hosts else { anyhow::bail!("three hosts are needed") };
        let stores = slow.iter_mut().map(start_with_hanging_store).collect::<anyhow::Result<Vec<_>>>()?;
        step("the blank server founds no cluster", || {
            let log = blank.relaunch_until(&[FOUNDS, WAITS])?;
            ensure!(!log.contains(FOUNDS), "it has founded a cluster");
            Ok(())
        })?;
        step("it joins when the stores are open", || {
            drop(stores);
            wait_members(blank, 3)?;
            blank.coracle("kubectl get configmap mark").map(drop)
        })
    })
}

pub fn empty_cluster_gives_way() -> anyhow::Result<()> {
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
        found_empty_cluster(hosts)?;

        step("a server with data starts beside the stranger, and takes the address without a quorum", || {
            hosts[2].write("etc/config.yaml", &format!("vip: {VIP}\ntoken: {TOKEN}\nserver: https://{VIP}:6443\n"))?;
            hosts[2].relaunch()?;
            until_holder(hosts, 2)?;
            let named = verdict(&hosts[0], "", OTHER_CLUSTER)?;
            ensure!(named.remedy.contains(&format!("--server https://{}:", hosts[2].address)), "{named:?}");
            Ok(())
        })?;
        step("with the quorum, the empty cluster joins", || {
            hosts[1].relaunch()?;
            eventually(|| traffic::ask(VIP, 80))?;
            wait_members(&hosts[1], 3)?;
            eventually(|| hosts[0].coracle("kubectl get configmap mark"))?;
            until_clean(&hosts[0])
        })
    })
}

pub fn no_way_leads_into_it() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |hosts| {
        start_with_one_file(hosts, WITHOUT_NODE)?;
        found_empty_cluster(hosts)?;
        let to_blank = format!("--server https://{}:6443", hosts[0].address);
        let rejoin = format!("machine rejoin --yes {to_blank} --token {}", hosts[0].token()?);

        step("neither a rejoin nor a resync leads into the empty cluster", || {
            refused(&hosts[1], &format!("machine rejoin --yes --token {TOKEN}"), &[NO_APPLICATIONS])?;
            hosts[1].launch(&format!("{WITHOUT_NODE} {to_blank} --resync"))?;
            until_holder(hosts, 1)?;
            ensure!(hosts[1].log_tail(usize::MAX).contains(KEEPS_DATA), "the log does not say why");
            refused(&hosts[1], &rejoin, &[NO_APPLICATIONS, "nothing was changed"])
        })?;
        let named = step("once it is used, it still has no address, and both sides name one remedy", || {
            hosts[0].coracle("kubectl create configmap late")?;
            hosts[2].launch(&format!("{WITHOUT_NODE} {to_blank}"))?;
            hosts[1].kubectl_at(VIP)?.until_ok("get configmap mark")?;

            let of_real = verdict(&hosts[1], "", "it came to the address after this cluster")?;
            ensure!(of_real.remedy.contains(&format!("on the server at {}", hosts[0].address)), "{of_real:?}");
            let of_blank = verdict(&hosts[0], "", "it had the address before this cluster")?;
            hosts[0].coracle("kubectl get configmap late")?;
            refused(&hosts[1], &rejoin, &["one of its machines has founded that cluster", "nothing was changed"])?;
            Ok(of_blank)
        })?;
        step("the remedy leads to the data", || {
            let remedy = named.remedy.replace("TOKEN", &format!("{} --yes", hosts[1].token()?));
            follow(&mut hosts[0], &remedy, "coracle machine")?;
            wait_members(&hosts[1], 3)?;
            eventually(|| hosts[0].coracle("kubectl get configmap mark"))?;
            until_clean(&hosts[0])
        })?;
        step("a script that means it can still move a server", || move_on_purpose(hosts))
    })
}

fn move_on_purpose(hosts: &mut [Host]) -> anyhow::Result<()> {
    found_empty_cluster(hosts)?;
    let rejoin = format!("machine rejoin --yes --token {TOKEN}");
    refused(&hosts[1], &rejoin, &["move /var/lib/coracle/server away"])?;
    hosts[1].run("mv /var/lib/coracle/server /var/lib/coracle/kept")?;
    hosts[1].coracle(&rejoin)?;
    hosts[1].launch(WITHOUT_NODE)?;
    wait_members(&hosts[0], 2)
}

fn start_with_one_file(hosts: &mut [Host], line: &str) -> anyhow::Result<()> {
    for host in &mut *hosts {
        host.write("etc/config.yaml", &format!("vip: {VIP}\ntoken: {TOKEN}\n"))?;
        host.launch(line)?;
    }
    wait_members(&hosts[0], 3)?;
    hosts[0].coracle("kubectl create configmap mark")?;
    hosts.iter().try_for_each(|host| eventually(|| host.coracle("kubectl get configmap mark")).map(drop))
}

fn cut_power_and_reinstall_first(hosts: &mut [Host]) -> anyhow::Result<()> {
    hosts[1..].iter_mut().try_for_each(Host::reboot)?;
    hosts[0].reinstall()
}

fn found_empty_cluster(hosts: &mut [Host]) -> anyhow::Result<()> {
    cut_power_and_reinstall_first(hosts)?;
    step("the reinstalled server starts first, and founds a cluster", || {
        hosts[0].relaunch_until(&[FOUNDS])?;
        wait_members(&hosts[0], 1)?;
        until_holder(hosts, 0)
    })
}

fn until_holder(hosts: &[Host], number: usize) -> anyhow::Result<()> {
    eventually(|| {
        ensure!(find_holder(hosts, VIP)? == number, "{} lacks the address", hosts[number].name);
        Ok(())
    })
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
