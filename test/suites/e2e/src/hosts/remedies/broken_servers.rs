//! One server of three is broken. Its own status names it once, with a remedy that loses nothing.

use std::fs::{self, File};

use anyhow::ensure;

use super::{Verdict, agree, drop_packets, follow, only, restart, shows, until_clean};
use crate::host::shell;
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::hosts::volumes::application::Application;
use crate::hosts::volumes::lean_hosts;
use crate::kubectl::eventually;

const DATA: &str = "/var/lib/coracle";

pub fn name_themselves() -> anyhow::Result<()> {
    explained(lean_hosts(3, 0)?, |hosts| {
        for host in &mut *hosts {
            host.environment.push(("RC_SVCNAME", "coracle".into()));
        }
        format_disk(&hosts[1])?;
        start(hosts, 3, "")?;

        step("a damaged store", || damaged_store(hosts))?;
        step("a damaged key", || damaged_key(&mut hosts[2]))?;
        step("a read-only disk", || read_only_disk(hosts))?;
        step("a link that is down", || link_down(&mut hosts[2]))?;
        step("a firewall", || firewalls(&mut hosts[2]))?;
        step("a full store", || full_store(hosts))
    })
}

fn is_harmless(found: Verdict) -> anyhow::Result<Verdict> {
    let said = format!("{} {}", found.message, found.remedy);
    ensure!(["cluster-reset", "--to latest", "away"].iter().all(|step| !said.contains(step)), "{found:?}");
    Ok(found)
}

/// The only verdict of a server is about that server.
fn names_itself(server: &Host, reason: &str, text: &str) -> anyhow::Result<Verdict> {
    is_harmless(only(server, &server.name, reason, text)?)
}

/// Cuts the checkpoint of a server short, and starts the server.
pub(super) fn damage_store(server: &mut Host) -> anyhow::Result<()> {
    server.terminate()?;
    server.run(&format!("truncate --size=50000 {DATA}/server/db/state.redb"))?;
    server.relaunch()
}

/// The first server has no other one in its settings.
fn damaged_store(hosts: &mut [Host]) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    k.run("cordon server-2 server-3")?;
    Application::start(hosts, "shop", "local-path", &["data"])?.write("precious")?;
    k.run("uncordon server-2 server-3")?;

    damage_store(&mut hosts[0])?;
    let found = names_itself(&hosts[0], "ServerFailed", "state.redb is damaged")?;
    agree(&mut hosts[0], &found.remedy, "coracle machine rejoin")?;
    until_clean(&hosts[0])?;
    Application::new(hosts, "shop", "local-path", &["data"])?.expect("precious")
}

fn damaged_key(server: &mut Host) -> anyhow::Result<()> {
    server.terminate()?;
    server.run(&format!("truncate --size=40 {DATA}/server/tls/client-ca.key"))?;
    server.relaunch()?;
    let found = names_itself(server, "ServerFailed", "client-ca.key")?;
    agree(server, &found.remedy, "coracle machine rejoin")?;
    until_clean(server)
}

fn format_disk(server: &Host) -> anyhow::Result<()> {
    let disk = server.dir.join("disk.img");
    File::create(&disk)?.set_len(16 << 30)?;
    shell(&format!("mkfs.ext4 -q -d {} {}", server.dir.join("data").display(), disk.display()))?;
    mount_disk(server)
}

fn mount_disk(server: &Host) -> anyhow::Result<()> {
    server.run(&format!("mount -o loop {} {DATA}", server.dir.join("disk.img").display())).map(drop)
}

fn read_only_disk(hosts: &mut [Host]) -> anyhow::Result<()> {
    // The kernel does the same after an error of the disk.
    hosts[1].run(&format!("mount -o remount,abort {DATA}"))?;
    let found = names_itself(&hosts[1], "StoreFailing", "its disk refuses writes")?;
    ensure!(found.remedy.contains("`rc-service coracle restart`"), "{found:?}");
    is_harmless(only(&hosts[0], "server-2", "StoreFailing", "its disk refuses writes")?)?;

    restart(&mut hosts[1], &found.remedy)?;
    let found = names_itself(&hosts[1], "ServerFailed", "its disk refuses writes")?;
    hosts[1].reboot()?;
    mount_disk(&hosts[1])?;
    restart(&mut hosts[1], &found.remedy)?;
    until_clean(&hosts[1])
}

fn link_down(server: &mut Host) -> anyhow::Result<()> {
    server.unplug()?;
    let found = names_itself(server, "ServerCutOff", "its link eth0 is down, with no carrier")?;
    shows(server, &found, "ip link", "NO-CARRIER")?;
    server.plug_in()?;

    server.run("ip link set eth0 down")?;
    let found = names_itself(server, "ServerCutOff", "its link eth0 is down;")?;
    follow(server, &found.remedy, "ip link")?;
    server.run(&format!("ip route add default via {}", crate::hosts::GATEWAY))?;
    until_clean(server)
}

fn firewalls(server: &mut Host) -> anyhow::Result<()> {
    for (packets, subject, reason, text) in [
        ("iifname eth0", "", "NoLeader", "either server-3 is cut off"),
        ("iifname eth0 tcp sport 2380", "server-3", "ServerCutOff", "not to their stores"),
        ("iifname eth0 tcp dport 2380", "server-3", "ServerPortClosed", "server-1 and server-2 cannot connect"),
    ] {
        drop_packets(server, packets)?;
        let found = is_harmless(only(server, subject, reason, text)?)?;
        shows(server, &found, "nft", " drop")?;
        server.run("nft delete table inet fault")?;
    }
    until_clean(server)
}

fn full_store(hosts: &mut [Host]) -> anyhow::Result<()> {
    hosts[0].coracle("settings set store-quota=8Mi")?;
    let k = hosts[0].kubectl()?;
    let file = hosts[0].dir.join("large");
    fs::write(&file, "x".repeat(900 << 10))?;
    let create = |number: usize| k.run(&format!("create configmap large-{number} --from-file={}", file.display()));
    ensure!((0..20).any(|number| create(number).is_err()), "the store does not fill");

    let found = only(&hosts[0], "", "StoreFailing", "the store is full")?;
    follow(&mut hosts[0], &found.remedy, "")?;
    until_clean(&hosts[0])?;
    eventually(|| create(20)).map(drop)
}
