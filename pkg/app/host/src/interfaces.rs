//! Chooses among the addresses of this machine's interfaces.

use std::net::IpAddr;

use component_base::task::spawn_blocking;
use families::{Family, HasFamily as _, PerFamily};
use ipnet::IpNet;

/// Interfaces whose names start like this lead to containers and virtual machines, not to other nodes.
const INNER: [&str; 13] =
    ["br-", "cali", "cilium", "cni", "coracle", "docker", "flannel", "kube-", "lxc", "lxd", "podman", "veth", "virbr"];

/// An address of a network interface; `preferred` if an interface has it.
pub fn address(family: Family, preferred: Option<IpAddr>) -> Option<IpAddr> {
    choose(&list_blocking()?, family, preferred)
}

/// The addresses of one interface, for each of these families that it has.
pub fn addresses_of(name: &str, families: impl Iterator<Item = Family>) -> Option<PerFamily<IpAddr>> {
    let all = list_blocking()?;
    let mut found = families.filter_map(|family| Some(best_of(&all, name, family)?.addr()));
    PerFamily::new(found.next()?, found.next())
}

pub fn has_address(name: &str) -> bool {
    addresses_of(name, Family::BOTH.into_iter()).is_some()
}

/// A test for the addresses that this machine has now. If the kernel does not tell, all pass.
pub async fn own_address_test() -> impl Fn(IpAddr) -> bool {
    let test = spawn_blocking(netlink::address::local_test).await.ok().and_then(Result::ok);
    move |address| test.as_ref().is_none_or(|is_own| is_own(address))
}

/// The networks that lead to other machines, with their interfaces.
pub async fn outer_networks() -> Vec<(String, IpNet)> {
    let all = spawn_blocking(list_blocking).await.ok().flatten().unwrap_or_default();
    all.into_iter().filter(|(name, net)| is_outer(name, net)).collect()
}

/// The first address of an interface that other machines can reach; one with a network if there is any.
pub(crate) fn best_of(all: &[(String, IpNet)], name: &str, family: Family) -> Option<IpNet> {
    let own = all.iter().filter(|(own, net)| own == name && net.family() == family && !is_local(net.addr()));
    own.map(|(_, net)| *net).min_by_key(|net| !has_network(net))
}

/// An address without a network is usually a virtual one, which moves between machines.
pub(crate) fn has_network(net: &IpNet) -> bool {
    net.prefix_len() < net.max_prefix_len()
}

fn is_outer(name: &str, net: &IpNet) -> bool {
    has_network(net) && !INNER.iter().any(|inner| name.starts_with(inner))
}

fn is_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_loopback() || address.is_link_local(),
        IpAddr::V6(address) => address.is_loopback() || address.is_unicast_link_local(),
    }
}

fn list_blocking() -> Option<Vec<(String, IpNet)>> {
    // A thread of its own, because the caller may be inside a runtime.
    let all = std::thread::spawn(|| netlink::block_on(list)).join().ok()?;
    all.inspect_err(|error| tracing::warn!(%error, "cannot list the addresses of this machine")).ok()
}

/// The lasting addresses of all interfaces that are up, with the interfaces' names.
pub(crate) async fn list(netlink: &netlink::Netlink) -> Result<Vec<(String, IpNet)>, netlink::Error> {
    let mut all = Vec::new();
    // The interface of each pod has a link-local IPv6 address.
    for address in netlink
        .lasting_addresses()
        .await?
        .into_iter()
        .filter(|address| address.net.addr().is_ipv4() || !is_local(address.net.addr()))
    {
        let link = netlink.link(address.link).await?;
        all.extend(link.filter(|link| link.up).map(|link| (link.name, address.net)));
    }
    Ok(all)
}

fn choose(all: &[(String, IpNet)], family: Family, preferred: Option<IpAddr>) -> Option<IpAddr> {
    let mut usable = all.iter().filter(|(_, net)| net.family() == family && !is_local(net.addr()));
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
