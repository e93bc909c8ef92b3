//! The host's side of a cluster in namespaces: a bridge, masquerading, and a way through the host's firewall. Each change
//! is recorded below [`RUN_DIRECTORY`] before it is made; like the changes, the records end with a reboot.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use component_base::files;
use families::Family;
use netlink::{Mac, Netlink};
use serde::{Deserialize, Serialize};

use crate::program::{self, output};
use crate::record::{self, DevCluster, DevNode};

pub(super) const RUN_DIRECTORY: &str = "/run/coracle-dev";
const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";

/// The host before the first cluster turned on forwarding.
#[derive(Serialize, Deserialize)]
struct HostBefore {
    sysctls: Vec<(String, String)>,
    bridges: BTreeSet<String>,
}

fn bridge(cluster: &DevCluster) -> String {
    format!("coracle-{:04x}", cluster.suffix)
}

fn cable(cluster: &DevCluster, node: &DevNode) -> String {
    format!("veth{:04x}-{}", cluster.suffix, node.address.octets()[3])
}

/// Has a command on each line.
fn undo_file(cluster: &DevCluster) -> PathBuf {
    Path::new(RUN_DIRECTORY).join(format!("{}.undo", cluster.id()))
}

fn before_file() -> PathBuf {
    Path::new(RUN_DIRECTORY).join("host.json")
}

/// Does nothing that is done already.
pub(super) async fn create(cluster: &DevCluster) -> anyhow::Result<()> {
    let _turn = record::lock("/run".as_ref())?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(RUN_DIRECTORY)?;
    if fs::read_to_string(FORWARDING)?.trim() == "0" {
        let before = HostBefore { sysctls: cni::undo_list(Family::V4), bridges: bridges() };
        fs::write(before_file(), serde_json::to_vec(&before)?)?;
        fs::write(FORWARDING, "1").context(FORWARDING)?;
    }
    let netlink = Netlink::open()?;
    let name = bridge(cluster);
    let gateway = IpAddr::from(cluster.gateway());
    let holder = netlink.link_of(gateway).await?.map_or_else(|| name.clone(), |link| link.name);
    ensure!(holder == name, "the interface {holder} has taken the cluster's network {}", cluster.subnet());
    let index = netlink.ensure_bridge(&name, Mac::of(gateway), None).await?.index;
    netlink.add_address(index, DevCluster::in_network(cluster.gateway())).await?;
    netlink.set_up(index).await?;
    let subnet = cluster.subnet();
    // Other machines must not reach the nodes by using this one as a router.
    let rules = format!(
        "table ip {name}; delete table ip {name}; table ip {name} {{
            chain postrouting {{ type nat hook postrouting priority 100; ip saddr {subnet} ip daddr != {subnet} masquerade; }}
            chain forward {{ type filter hook forward priority 0; oifname \"{name}\" iifname != \"{name}\" ct state new drop; }}
        }}"
    );
    output(program::command("nft").arg(rules)).await?;
    open_firewalls(cluster).await
}

async fn open_firewalls(cluster: &DevCluster) -> anyhow::Result<()> {
    let name = bridge(cluster);
    let mut changes = Vec::new();
    for obstacle in cni::firewall::obstacles_of_network(cluster.subnet(), &name) {
        if !obstacle.is_opened_by_node {
            let remedy = obstacle.commands.join(" && ");
            tracing::warn!(
                "the host's firewall drops the cluster's traffic in {}; allow it with: {remedy}",
                obstacle.chain
            );
            continue;
        }
        changes.extend(obstacle.commands.into_iter().filter_map(|insertion| Some((deletion(&insertion)?, insertion))));
    }
    if run("firewall-cmd --state").await.is_ok() {
        let line = |verb| format!("firewall-cmd --zone=trusted --{verb}-interface={name}");
        changes.push((line("remove"), line("add")));
    }
    let mut undo = files::read_text(undo_file(cluster))?.unwrap_or_default();
    undo.extend(changes.iter().map(|(line, _)| format!("{line}\n")));
    fs::write(undo_file(cluster), undo)?;
    for (_, line) in changes {
        run(&line).await?;
    }
    Ok(())
}

/// Turns `iptables -I CHAIN NUMBER RULE` into `iptables -D CHAIN RULE`.
fn deletion(insertion: &str) -> Option<String> {
    let [program, "-I", chain, _, rule] = insertion.splitn(5, ' ').collect::<Vec<_>>()[..] else { return None };
    Some(format!("{program} -D {chain} {rule}"))
}

async fn run(line: &str) -> anyhow::Result<String> {
    let mut words = line.split(' ');
    output(program::command(words.next().unwrap_or_default()).args(words)).await
}

pub(super) async fn plug_in(cluster: &DevCluster, node: &DevNode, namespace: &Path) -> anyhow::Result<()> {
    let netlink = Netlink::open()?;
    let namespace = File::open(namespace)?;
    let mac = Mac::of(node.address.into());
    let link = netlink.add_veth(&cable(cluster, node), "eth0", mac, namespace.as_raw_fd(), None).await?;
    netlink.attach(link.index, netlink.require(&bridge(cluster)).await?.index).await?;
    Ok(netlink.set_up(link.index).await?)
}

pub(super) async fn unplug(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<()> {
    Ok(Netlink::open()?.delete(&cable(cluster, node)).await?)
}

pub(super) async fn remove(cluster: &DevCluster) -> anyhow::Result<()> {
    let _turn = record::lock("/run".as_ref())?;
    let name = bridge(cluster);
    Netlink::open()?.delete(&name).await?;
    output(program::command("nft").arg(format!("table ip {name}; delete table ip {name}"))).await?;
    for line in files::read_text(undo_file(cluster))?.unwrap_or_default().lines() {
        // A reload of the firewall may have removed the rule.
        let _ = run(line).await;
    }
    // After a reboot, none of these exist.
    let _ = fs::remove_file(undo_file(cluster));
    let _ = fs::remove_dir(Path::new(RUN_DIRECTORY).join(cluster.id()));
    put_back_sysctls()?;
    let _ = fs::remove_dir(RUN_DIRECTORY);
    Ok(())
}

/// Forwarding stays on while there is a newer bridge: that of another cluster, or of a program that found it on.
fn put_back_sysctls() -> anyhow::Result<()> {
    let Some(bytes) = files::read(before_file())? else { return Ok(()) };
    let before: HostBefore = apimachinery::json::from_slice(&bytes)?;
    if bridges().is_subset(&before.bridges) {
        before.sysctls.iter().try_for_each(|(name, value)| fs::write(Path::new("/proc/sys").join(name), value))?;
        fs::remove_file(before_file())?;
    }
    Ok(())
}

fn bridges() -> BTreeSet<String> {
    let links = fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    links
        .filter(|link| link.path().join("bridge").exists())
        .filter_map(|link| link.file_name().into_string().ok())
        .collect()
}
