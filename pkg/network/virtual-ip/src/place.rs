//! Finds the network interface for virtual addresses.

use std::net::IpAddr;

use futures::future::BoxFuture;
use netlink::{Address, Link, Mac, Netlink};

use crate::Error;

/// Returns the interface with this name or, without a name, the one whose network contains the address. An address that
/// somebody else has configured here is an error.
pub fn find_link<'a>(
    netlink: &'a Netlink,
    address: IpAddr,
    interface: Option<&'a str>,
) -> BoxFuture<'a, Result<Link, Error>> {
    Box::pin(async move {
        let all = netlink.all_addresses().await?;
        if let Some(found) = all.iter().find(|one| one.is_permanent && one.net.addr() == address) {
            let interface = netlink.link(found.link).await?.map(|link| link.name).unwrap_or_default();
            return Err(Error::Configured { address, interface });
        }
        let link = match interface {
            Some(name) => netlink.require(name).await?,
            None => {
                let index = choose(&all, address).ok_or(Error::NoLink(address))?;
                netlink.link(index).await?.ok_or(Error::NoLink(address))?
            }
        };
        // That of loopback is zero.
        match link.mac {
            None | Some(Mac([0, 0, 0, 0, 0, 0])) => Err(Error::NoHardwareAddress(link.name)),
            Some(_) => Ok(link),
        }
    })
}

/// Returns the interface whose network contains the address, or else the one with the node's own address.
pub async fn find_link_of_node(netlink: &Netlink, address: IpAddr, node: IpAddr) -> Result<Link, Error> {
    let all = netlink.all_addresses().await?;
    let index = choose(&all, address).or_else(|| Some(all.iter().find(|one| one.net.addr() == node)?.link));
    netlink.link(index.ok_or(Error::NoLink(address))?).await?.ok_or(Error::NoLink(address))
}

/// An IPv4 and an IPv6 address at which neighbours on the link reach this machine. Virtual ones have no network.
pub async fn own_addresses(netlink: &Netlink, link: &Link) -> Result<[Option<IpAddr>; 2], Error> {
    let all = netlink.all_addresses().await?;
    let own = all.iter().filter(|one| one.link == link.index && one.net.prefix_len() < one.net.max_prefix_len());
    Ok([IpAddr::is_ipv4, IpAddr::is_ipv6].map(|is_wanted| own.clone().map(|one| one.net.addr()).find(is_wanted)))
}

/// The link with the smallest network that contains the address. A single address is no network.
fn choose(all: &[Address], address: IpAddr) -> Option<u32> {
    let networks = all.iter().filter(|one| one.net.prefix_len() < one.net.max_prefix_len());
    let around = networks.filter(|one| one.net.contains(&address));
    around.max_by_key(|one| one.net.prefix_len()).map(|one| one.link)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_network_around_the_address_is_chosen() {
        let nets = ["127.0.0.1/8", "10.0.0.4/8", "10.1.0.4/16", "10.1.2.3/32", "fe80::4/64", "fd00::4/64"];
        let address = |(link, net): (u32, &&str)| Address { link, net: net.parse().unwrap(), is_permanent: true };
        let all: Vec<Address> = (1..).zip(&nets).map(address).collect();
        for (address, expected) in [
            ("10.9.0.1", Some(2)),
            ("10.1.0.1", Some(3)),
            ("10.1.2.3", Some(3)),
            ("fd00::1", Some(6)),
            ("fd01::1", None),
            ("192.0.2.1", None),
        ] {
            assert_eq!(choose(&all, address.parse().unwrap()), expected, "{address}");
        }
    }
}
