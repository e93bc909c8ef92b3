//! Chooses the address of a machine that has no default route.

use std::net::IpAddr;

use families::{Family, HasFamily as _};
use ipnet::IpNet;

/// Interfaces whose names start like this lead to containers and virtual machines, not to other nodes.
const INNER: [&str; 13] =
    ["br-", "cali", "cilium", "cni", "coracle", "docker", "flannel", "kube-", "lxc", "lxd", "podman", "veth", "virbr"];

/// An address of a network interface; `preferred` if an interface has it.
pub fn address(family: Family, preferred: Option<IpAddr>) -> Option<IpAddr> {
    // A thread of its own, because the caller may be inside a runtime.
    let all = std::thread::spawn(|| netlink::block_on(list)).join().ok()?;
    let all = all.inspect_err(|error| tracing::warn!(%error, "cannot list the addresses of this machine")).ok()?;
    choose(&all, family, preferred)
}

/// The addresses of all interfaces that are up, with the interfaces' names.
async fn list(netlink: &netlink::Netlink) -> Result<Vec<(String, IpNet)>, netlink::Error> {
    let mut all = Vec::new();
    for address in netlink.all_addresses().await? {
        let link = netlink.link(address.link).await?;
        all.extend(link.filter(|link| link.up).map(|link| (link.name, address.net)));
    }
    Ok(all)
}

fn choose(all: &[(String, IpNet)], family: Family, preferred: Option<IpAddr>) -> Option<IpAddr> {
    let is_local = |address: IpAddr| match address {
        IpAddr::V4(address) => address.is_loopback() || address.is_link_local(),
        IpAddr::V6(address) => address.is_loopback() || address.is_unicast_link_local(),
    };
    let mut usable = all.iter().filter(|(_, net)| net.family() == family && !is_local(net.addr()));
    // An address without a network is usually a virtual one, which moves between machines.
    let is_outer = |name: &str, net: &IpNet| {
        net.prefix_len() < net.max_prefix_len() && !INNER.iter().any(|inner| name.starts_with(inner))
    };
    let chosen = usable.clone().find(|(_, net)| Some(net.addr()) == preferred);
    chosen.or_else(|| usable.find(|(name, net)| is_outer(name, net))).map(|(_, net)| net.addr())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_is_one_that_other_machines_reach() {
        let all = [
            ("lo", "127.0.0.1/8"),
            ("cni0", "10.42.0.1/24"),
            ("eth0", "fe80::1/64"),
            ("eth0", "192.0.2.99/32"),
            ("eth0", "192.0.2.5/24"),
            ("eth1", "198.51.100.5/24"),
            ("eth1", "2001:db8::5/64"),
        ]
        .map(|(name, net)| (name.to_owned(), net.parse().unwrap()));
        let ip = |text: &str| text.parse().ok();
        assert_eq!(choose(&all, Family::V4, None), ip("192.0.2.5"));
        assert_eq!(choose(&all, Family::V4, ip("198.51.100.5")), ip("198.51.100.5"));
        assert_eq!(choose(&all, Family::V6, None), ip("2001:db8::5"));
        assert_eq!(choose(&all[..3], Family::V4, None), None, "an offline laptop");
    }
}
