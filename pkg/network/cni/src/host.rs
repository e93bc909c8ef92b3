//! Prepares a node for its first pod: forwarding, the bridge, masquerading, the plugin's names and its configuration.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apimachinery::json;
use component_base::{durable, files};
use families::{Family, HasFamily as _, PerFamily};
use ipnet::IpNet;
use netlink::{Link, Netlink};
use serde_json::json;

use crate::install::{PLUGIN, install_plugins};
use crate::ipam::Ipam;
use crate::mtu::{PodPort, resize_pods};
use crate::perimeter::{self, Entrances};
use crate::pool::AddressPool;
use crate::{Confinement, Error, between_pods, bridge, flows, hostports, plugin, probe, ruleset, sysctl};

/// The name of our configuration file in the runtime's directory.
pub const CONFLIST: &str = "10-coracle.conflist";
/// Links with a smaller MTU have no IPv6.
const IPV6_MTU: u32 = 1280;

/// The settings of a node's network.
#[derive(Clone, Debug)]
pub struct NodeNetworkOptions {
    /// The runtime's directory of plugins.
    pub bin_dir: PathBuf,
    /// The runtime's directory of network configurations.
    pub conf_dir: PathBuf,
    /// The directory of the address reservations: `<data-dir>/agent/cni`.
    pub data_dir: PathBuf,
    /// The node's own pod ranges.
    pub pod_cidrs: PerFamily<IpNet>,
    /// The pod ranges of the whole cluster: traffic within them keeps its source address.
    pub cluster_cidr: PerFamily<IpNet>,
    /// The ranges of Service addresses. The node routes them to the bridge, so that its own connections to Services have
    /// a source address that every pod can answer, even on a node without a default route.
    pub service_cidr: Option<PerFamily<IpNet>>,
    pub bridge: String,
    /// The MTU of pods: that of the link to other nodes, minus the overhead of an overlay.
    pub mtu: Option<u32>,
    pub entrances: Entrances,
    /// `None` leaves the pods their way out.
    pub confinement: Option<Confinement>,
}

/// Sets up the node's network. The runtime's configuration is written last, because it makes the runtime report the
/// network as ready. Blocks for a few milliseconds; idempotent.
pub fn configure(options: &NodeNetworkOptions) -> Result<(), Error> {
    let pool = AddressPool::new(&options.pod_cidrs)?;
    let tables = tables(options)?;
    set_up_network(options, pool)?;
    release_leaks(options, pool)?;
    hostports::restore(&options.data_dir, &tables)?;
    flows::forget_unmasqueraded(&options.pod_cidrs, &options.cluster_cidr);
    warn_of_others(&options.conf_dir);
    let plugins = install_plugins(&options.bin_dir)?;
    write_conflist(options)?;
    note_installed(options, plugins)
}

/// The part of [`configure`] that stays within this thread's network namespace and the given directories, for a trial.
pub fn configure_for_trial(options: &NodeNetworkOptions) -> Result<(), Error> {
    set_up_bridge(options, AddressPool::new(&options.pod_cidrs)?)?;
    hostports::restore(&options.data_dir, &tables(options)?)?;
    install_plugins(&options.bin_dir)?;
    write_conflist(options)
}

/// Restores the bridge with its addresses, routes and ports, and gives all pods the present MTU. Of the rules, it
/// leaves only those for host ports and masquerading as they are.
pub fn repair_bridge(options: &NodeNetworkOptions) -> Result<(), Error> {
    set_up_network(options, AddressPool::new(&options.pod_cidrs)?)?;
    write_conflist(options)
}

/// Puts back the plugin and the configuration if somebody has deleted them. Another plugin may have renamed ours on purpose,
/// so only an empty directory gets it again.
pub fn restore_files(options: &NodeNetworkOptions) -> Result<(), Error> {
    if !options.bin_dir.join(PLUGIN).exists() {
        install_plugins(&options.bin_dir)?;
    }
    let is_empty = || files::entries(&options.conf_dir).is_ok_and(|files| files.is_empty());
    if !options.conf_dir.join(CONFLIST).exists() && is_empty() {
        write_conflist(options)?;
    }
    Ok(())
}

/// Sets those sysctls of the machine and the bridge that have another value.
pub fn set_sysctls(options: &NodeNetworkOptions) -> Result<(), Error> {
    options.pod_cidrs.families().try_for_each(sysctl::forward)?;
    if options.pod_cidrs.get(Family::V4).is_none() {
        return Ok(());
    }
    let name = &options.bridge;
    // Version 0.6.0 turned this on. In a container, the setting may be read-only.
    let _ = sysctl::set(&format!("net/ipv4/conf/{name}/route_localnet"), "0");
    // The node deliberately routes between its pods; redirects would tell them not to use it.
    sysctl::set(&format!("net/ipv4/conf/{name}/send_redirects"), "0")
}

/// The ranges are closed before the machine begins to forward packets.
fn set_up_network(options: &NodeNetworkOptions, pool: AddressPool) -> Result<(), Error> {
    perimeter::apply(
        &options.bridge,
        &options.cluster_cidr,
        options.service_cidr.as_ref(),
        &options.entrances,
        options.confinement.as_ref(),
    )?;
    let bridge = set_up_bridge(options, pool)?;
    perimeter::divert_unmarked(&options.pod_cidrs, bridge.index)
}

fn set_up_bridge(options: &NodeNetworkOptions, pool: AddressPool) -> Result<Link, Error> {
    let ipv6 = pool.ranges().get(Family::V6).is_some();
    if let Some(mtu) = options.mtu.filter(|mtu| ipv6 && *mtu < IPV6_MTU) {
        return Err(Error::Config(format!(
            "IPv6 needs an MTU of {IPV6_MTU}, and the links to other nodes leave {mtu}"
        )));
    }
    pool.ranges().families().try_for_each(sysctl::forward)?;
    let gateways = pool.gateways();
    let bridge = bridge::ensure(&options.bridge, &gateways, options.mtu)?;
    set_sysctls(options)?;
    between_pods::apply(&bridge, pool.ranges());
    let mut ports = links_of_pods(options, pool)?;
    // Probes send only small packets, and must not hold the bridge at an old MTU.
    ports.retain(|port| !probe::owns(&port.link));
    if let Some(mtu) = options.mtu {
        if mtu < bridge.mtu {
            netlink::block_on(async |netlink| netlink.set_mtu(bridge.index, mtu).await)?;
        }
        resize_pods(&mut ports, mtu)?;
    }

    // The bridge would silently drop packets that are too large for one of its pods.
    let mtu = options
        .mtu
        .map(|mtu| ports.iter().map(|port| port.link.mtu).filter(|mtu| *mtu >= IPV6_MTU).fold(mtu, u32::min));
    netlink::block_on(async |netlink| {
        for port in &ports {
            match restore_port(netlink, port, &bridge, gateways.primary().family()).await {
                Err(error) if error.code() == netlink::Error::NO_DEVICE => {}
                restored => restored?,
            }
        }
        if let Some(mtu) = mtu.filter(|mtu| *mtu != bridge.mtu) {
            netlink.set_mtu(bridge.index, mtu).await?;
        }
        for gateway in gateways.iter() {
            // The range may have changed, and the old one may belong to another node by now.
            netlink.only_address(bridge.index, *gateway).await?;
            netlink.restore_network_route(bridge.index, *gateway).await?;
            if let Some(range) = options.service_cidr.as_ref().and_then(|ranges| ranges.get(gateway.family())) {
                netlink.route_to(bridge.index, range.trunc()).await?;
            }
        }
        Ok(())
    })?;
    Ok(bridge)
}

async fn restore_port(netlink: &Netlink, port: &PodPort, bridge: &Link, primary: Family) -> Result<(), netlink::Error> {
    let PodPort { link, addresses } = port;
    let group = addresses.iter().find(|address| primary.includes(**address)).copied().map(nft::pod_group);
    if let Some(group) = group.filter(|group| *group != link.group) {
        netlink.set_group(link.index, group).await?;
    }
    if link.controller.is_none() {
        netlink.attach(link.index, bridge.index).await?;
    }
    Ok(())
}

/// The node's ends of the pods' interfaces.
fn links_of_pods(options: &NodeNetworkOptions, pool: AddressPool) -> Result<Vec<PodPort>, Error> {
    let mut addresses = HashMap::<_, Vec<_>>::new();
    Ipam::open(&options.data_dir, pool)?.each(|address, id, interface| {
        addresses.entry(plugin::host_interface(id, interface)).or_default().push(address);
        Ok(())
    })?;
    let links = netlink::block_on(async |netlink| netlink.links().await)?;
    Ok(links.into_iter().filter_map(|link| Some(PodPort { addresses: addresses.remove(&link.name)?, link })).collect())
}

/// The script for our tables.
fn tables(options: &NodeNetworkOptions) -> Result<String, Error> {
    let table = |pods: &IpNet| match options.cluster_cidr.get(pods.family()) {
        Some(cluster) => Ok(ruleset::script(&options.bridge, *pods, *cluster)),
        None => Err(Error::Config(format!("the node's pod range {pods} is in none of the cluster's"))),
    };
    let for_loopback = options.pod_cidrs.get(Family::V4).map(|_| Ok(ruleset::for_loopback()));
    options.pod_cidrs.iter().map(table).chain(for_loopback).collect()
}

/// The runtime uses the first configuration by name, which may be a foreign one if the directory is shared.
fn warn_of_others(conf_dir: &Path) {
    let files = fs::read_dir(conf_dir).into_iter().flatten().flatten().map(|file| file.file_name());
    if let Some(first) = first_before_ours(files.filter_map(|name| name.into_string().ok())) {
        let file = conf_dir.join(first);
        if fs::read_to_string(&file).is_ok_and(|text| delegates_to_us(&text)) {
            return;
        }
        tracing::warn!(
            file = %file.display(),
            "the runtime uses this network configuration instead of Coracle's; move it to another directory, or set --flannel-backend=none"
        );
    }
}

/// Whether the runtime may call an installed plugin besides ours, before or after it.
pub fn has_other_plugins(conf_dir: &Path, bin_dir: &Path) -> bool {
    let files = fs::read_dir(conf_dir).into_iter().flatten().flatten();
    files.filter_map(|file| fs::read(file.path()).ok()).any(|bytes| {
        let configuration: serde_json::Value = json::from_slice(&bytes).unwrap_or_default();
        let plugins = configuration["plugins"].as_array().into_iter().flatten().chain([&configuration]);
        plugins.filter_map(|plugin| plugin["type"].as_str()).any(|kind| kind != PLUGIN && bin_dir.join(kind).exists())
    })
}

/// Multus and its like have a copy of our configuration, the name of its file, or that of its network.
fn delegates_to_us(configuration: &str) -> bool {
    [PLUGIN, CONFLIST, "\"coracle\""].iter().any(|name| configuration.contains(name))
}

fn first_before_ours(names: impl Iterator<Item = String>) -> Option<String> {
    let is_read = |name: &str| [".conf", ".conflist", ".json"].iter().any(|ending| name.ends_with(ending));
    names.filter(|name| is_read(name) && name.as_str() < CONFLIST).min()
}

/// Lists the files outside of the data directory, one path per line, for `coracle-uninstall`.
fn note_installed(options: &NodeNetworkOptions, plugins: Vec<PathBuf>) -> Result<(), Error> {
    let ours = plugins.into_iter().chain([options.conf_dir.join(CONFLIST)]);
    let text: String = ours.map(|path| format!("{}\n", path.display())).collect();
    let note = options.data_dir.join("installed");
    // On a full disk, only an unchanged file lets the node start.
    if fs::read_to_string(&note).is_ok_and(|noted| noted == text) {
        return Ok(());
    }
    write_file(&note, &text)
}

fn write_file(path: &Path, text: &str) -> Result<(), Error> {
    let failed = Error::io(format!("writing {}", path.display()));
    durable::write(path, 0o644, text.as_bytes()).map_err(|error| failed(error.cause))
}

/// Frees the addresses and ports of pods whose interface is gone without a DEL. Very recent reservations are kept:
/// their pods may still be starting.
fn release_leaks(options: &NodeNetworkOptions, pool: AddressPool) -> Result<(), Error> {
    const YOUNG: Duration = Duration::from_secs(60);
    let names: HashSet<String> = links_of_pods(options, pool)?.into_iter().map(|port| port.link.name).collect();
    let attached = |id: &str, interface: &str| names.contains(&plugin::host_interface(id, interface));
    let ipam = Ipam::open(&options.data_dir, pool)?;
    let young = |address| ipam.age(address).is_none_or(|age| age < YOUNG);
    let freed = ipam.release_addresses(|address, id, interface| !attached(id, interface) && !young(address))?;
    for (id, interface) in hostports::recorded(&options.data_dir)? {
        if ipam.find(&id, &interface)?.is_empty() {
            hostports::remove(&options.data_dir, &id, &interface)?;
        }
    }
    if !freed.is_empty() {
        tracing::info!(?freed, "released addresses of pods that are gone");
    }
    Ok(())
}

fn conflist_plugin(options: &NodeNetworkOptions) -> serde_json::Value {
    json!({
        "cniVersion": "1.0.0",
        "name": "coracle",
        "type": PLUGIN,
        "bridge": options.bridge,
        "mtu": options.mtu,
        "subnet": options.pod_cidrs.map(IpNet::trunc).to_string(),
        "clusterCidr": options.cluster_cidr.map(IpNet::trunc).to_string(),
        "dataDir": options.data_dir,
        "confFile": options.conf_dir.join(CONFLIST),
        "capabilities": { "portMappings": true, "bandwidth": true },
    })
}

fn write_conflist(options: &NodeNetworkOptions) -> Result<(), Error> {
    let path = options.conf_dir.join(CONFLIST);
    let bytes = files::read(&path).map_err(Error::io("looking for chained plugins".to_owned()))?;
    let current: serde_json::Value = bytes.and_then(|bytes| json::from_slice(&bytes).ok()).unwrap_or_default();
    // Istio, Linkerd and others add their plugins behind ours.
    let chained = current["plugins"].as_array().into_iter().flatten().filter(|plugin| plugin["type"] != PLUGIN);
    let plugins: Vec<_> = std::iter::once(conflist_plugin(options)).chain(chained.cloned()).collect();
    let list = json!({ "cniVersion": "1.0.0", "name": "coracle", "plugins": plugins });
    // Leaves an unchanged file alone, because the runtime watches the directory.
    if current == list {
        return Ok(());
    }
    let text = serde_json::to_string_pretty(&list).map_err(Error::Decode)?;
    fs::create_dir_all(&options.conf_dir).map_err(Error::io(format!("writing {}", path.display())))?;
    write_file(&path, &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_installed_plugin_counts_as_another() {
        let [conf, bin] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for name in [PLUGIN, "multus"] {
            fs::write(bin.path().join(name), "").unwrap();
        }
        for (configuration, expected) in [
            (json!({"plugins": [{"type": PLUGIN}]}), false),
            (json!({"plugins": [{"type": PLUGIN}, {"type": "multus"}]}), true),
            (json!({"type": "multus"}), true),
            (json!({"type": "uninstalled"}), false),
        ] {
            fs::write(conf.path().join(CONFLIST), configuration.to_string()).unwrap();
            assert_eq!(has_other_plugins(conf.path(), bin.path()), expected, "{configuration}");
        }
    }

    #[test]
    fn a_configuration_that_comes_first_is_seen() {
        let first = |names: &[&str]| first_before_ours(names.iter().map(|name| (*name).to_owned()));
        assert_eq!(first(&["87-podman.conflist", CONFLIST, "00-notes.txt", ".conflist.new"]), None);
        assert_eq!(first(&["10-containerd-net.conflist", "05-a.conf", CONFLIST]).as_deref(), Some("05-a.conf"));
    }

    #[test]
    fn a_plugin_that_delegates_is_no_rival() {
        assert!(delegates_to_us(r#"{"type": "multus", "delegates": [{"plugins": [{"type": "coracle-cni"}]}]}"#));
        assert!(delegates_to_us(r#"{"type": "multus-shim", "clusterNetwork": "/host/net.d/10-coracle.conflist"}"#));
        assert!(!delegates_to_us(r#"{"type": "calico", "kubeconfig": "/var/lib/coracle/agent/cni/net.d/calico"}"#));
    }

    #[test]
    fn chained_plugins_stay_when_the_configuration_changes() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().to_owned();
        let range = "10.42.0.0/24".parse().expect("a range");
        let file = path.join(CONFLIST);
        let options = NodeNetworkOptions {
            bin_dir: path.clone(),
            conf_dir: path.clone(),
            data_dir: path,
            pod_cidrs: range,
            cluster_cidr: range,
            service_cidr: None,
            bridge: "cni0".into(),
            mtu: Some(1400),
            entrances: Entrances::default(),
            confinement: None,
        };
        let istio = json!({"type": "istio-cni", "log_level": "info"});
        fs::write(&file, json!({"plugins": [{"type": PLUGIN, "mtu": 1450}, istio]}).to_string()).expect("written");
        write_conflist(&options).expect("written");
        let list: serde_json::Value = serde_json::from_slice(&fs::read(file).expect("a file")).expect("JSON");
        assert_eq!(list["plugins"], json!([conflist_plugin(&options), istio]));
    }
}
