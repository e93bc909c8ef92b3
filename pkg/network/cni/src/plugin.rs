//! The commands ADD, DEL, CHECK and VERSION.
//! See <https://www.cni.dev/docs/spec/>.

use std::fs::File;
use std::hash::Hasher as _;
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use families::PerFamily;
use ipnet::IpNet;
use netlink::Mac;
use serde_json::{Value, json};

use crate::config::{Command, NetworkConfig, Request, VERSIONS, version_of};
use crate::ipam::Ipam;
use crate::result::{AttachedAddresses, Interface, loopback};
use crate::{Error, bandwidth, between_pods, bridge, hostports, netns, pod_link};

/// Runs the requested command; the returned value goes to standard output.
pub fn run(variable: impl Fn(&str) -> Option<String>, config: &[u8]) -> Result<Option<Value>, Error> {
    let request = Request::parse(variable)?;
    if request.command == Command::Version {
        return Ok(Some(json!({ "cniVersion": version_of(config), "supportedVersions": VERSIONS })));
    }
    let config = NetworkConfig::parse(config)?;
    match (config.kind.as_str(), request.command) {
        ("loopback", Command::Add) => add_loopback(&config, &request).map(Some),
        ("loopback", _) => Ok(None),
        (_, Command::Add) => add(&config, &request).map(Some),
        (_, Command::Del) => delete(&config, &request).map(|()| None),
        (_, _) => check(&config, &request).map(|()| None),
    }
}

fn add_loopback(config: &NetworkConfig, request: &Request) -> Result<Value, Error> {
    netns::enter(Path::new(&request.netns), || Ok(netlink::block_on(async |netlink| netlink.set_up(1).await)?))?;
    Ok(loopback(&config.cni_version, &request.netns))
}

fn add(config: &NetworkConfig, request: &Request) -> Result<Value, Error> {
    let pool = config.pool()?;
    let addresses =
        Ipam::open(config.data_dir()?, pool)?.reserve(&request.container_id, &request.interface, &request.pod_uid)?;
    let attached = attach(config, request, &pool.gateways(), addresses);
    if attached.is_err() {
        // Undo the partial setup; the first error is the one to report.
        let _ = delete(config, request);
    }
    Ok(attached?.to_json(&config.cni_version))
}

fn attach(
    config: &NetworkConfig,
    request: &Request,
    gateways: &PerFamily<IpNet>,
    addresses: PerFamily<IpAddr>,
) -> Result<AttachedAddresses, Error> {
    let path = Path::new(&request.netns);
    let namespace = File::open(path).map_err(Error::io(format!("opening network namespace {}", path.display())))?;
    let host = host_interface(&request.container_id, &request.interface);
    let mac = Mac::of(*addresses.primary());
    let bridge = bridge::ensure(&config.bridge, gateways, config.mtu)?;
    let is_link_routed = between_pods::is_in_force();
    let port = netlink::block_on(async |netlink| {
        // An interrupted attempt may have left its interface.
        netlink.delete(&host).await?;
        let port = netlink.add_veth(&host, &request.interface, mac, namespace.as_raw_fd(), config.mtu).await?;
        netlink.set_group(port.index, nft::pod_group(*addresses.primary())).await?;
        netlink.attach(port.index, bridge.index).await?;
        if !is_link_routed {
            netlink.isolate(port.index).await?;
        }
        Ok(port)
    })?;
    bandwidth::limit(config, &port)?;
    let inside = pod_link::plan(&addresses, gateways, config.cluster_cidr.as_ref(), is_link_routed);
    netns::enter(path, || pod_link::set_up(&request.interface, &inside))?;
    hostports::add(
        config.data_dir()?,
        &request.container_id,
        &request.interface,
        &addresses,
        &config.runtime_config.port_mappings,
    )?;
    let interfaces = vec![
        Interface { name: config.bridge.clone(), mac: show(bridge.mac), sandbox: String::new() },
        Interface { name: host, mac: show(port.mac), sandbox: String::new() },
        Interface { name: request.interface.clone(), mac: mac.to_string(), sandbox: request.netns.clone() },
    ];
    Ok(AttachedAddresses { interfaces, interface: 2, addresses: inside })
}

fn show(mac: Option<Mac>) -> String {
    mac.map(|mac| mac.to_string()).unwrap_or_default()
}

/// Undoes ADD. Succeeds if there is nothing to undo, or if the namespace is gone.
fn delete(config: &NetworkConfig, request: &Request) -> Result<(), Error> {
    let id = &request.container_id;
    let interface = &request.interface;
    hostports::remove(config.data_dir()?, id, interface)?;
    let port = host_interface(id, interface);
    netlink::block_on(async |netlink| {
        netlink.delete(&port).await?;
        netlink.delete(&bandwidth::detour_of(&port)).await
    })?;
    // The address is freed last: nobody else may get it while the interface could still have it.
    Ipam::open(config.data_dir()?, config.pool()?)?.release(id, interface)?;
    Ok(())
}

fn check(config: &NetworkConfig, request: &Request) -> Result<(), Error> {
    let id = &request.container_id;
    let interface = &request.interface;
    let reserved = Ipam::open(config.data_dir()?, config.pool()?)?.find(id, interface)?;
    if reserved.is_empty() {
        return Err(Error::Check(format!("container {id} has no address")));
    }
    let host = host_interface(id, interface);
    netlink::block_on(async |netlink| netlink.require(&host).await)?;
    let addresses = netns::enter(Path::new(&request.netns), || {
        Ok(netlink::block_on(async |netlink| {
            let link = netlink.require(interface).await?;
            netlink.addresses(link.index).await
        })?)
    })?;
    match reserved.iter().find(|address| !addresses.contains(address)) {
        Some(missing) => Err(Error::Check(format!("interface {interface} does not have address {missing}"))),
        None => Ok(()),
    }
}

/// The name of the host's end: short enough for the kernel, and always the same for a pod (64-bit FNV-1a).
pub fn host_interface(container_id: &str, interface: &str) -> String {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(format!("{container_id}\0{interface}").as_bytes());
    format!("veth{:011x}", hasher.finish() >> 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_interfaces_have_stable_short_names() {
        let name = host_interface("0123456789abcdef", "eth0");
        assert_eq!(name.len(), 15);
        assert_eq!(name, host_interface("0123456789abcdef", "eth0"));
        assert_ne!(name, host_interface("0123456789abcdef", "eth1"));
    }

    #[test]
    fn version_lists_what_is_supported() {
        let answer = run(|name| (name == "CNI_COMMAND").then(|| "VERSION".into()), br#"{"cniVersion":"0.4.0"}"#)
            .unwrap()
            .unwrap();
        assert_eq!(answer["cniVersion"], "0.4.0");
        assert!(answer["supportedVersions"].as_array().unwrap().contains(&"1.0.0".into()));
    }
}
