//! Removes the interfaces, addresses, routes and rules of a node.

use std::net::IpAddr;

use anyhow::Context as _;
use component_base::programs::answer;
use families::Family;
use netlink::{Link, Netlink};

use super::sysctls;
use crate::directories::NodeDirectories;
use crate::tell;

const DEVICES: [&str; 4] = [cni::BRIDGE, overlay::DEVICE, overlay::DEVICE_V6, overlay::DEVICE_WIREGUARD];
/// The devices that limit the bandwidth of pods.
const DETOUR_PREFIX: &str = "vethq";
const LOOPBACK: u32 = 1;

pub fn remove(directories: &NodeDirectories) -> anyhow::Result<()> {
    let listing = answer("nft", &["list", "tables"]).unwrap_or_default();
    let tables = own_tables(&listing);
    cni::put_back_route_localnet(&directories.run)
        .context("cannot turn off net.ipv4.conf.all.route_localnet, so the rules that guard it stay")?;

    // The bridge and the overlay are ours if we have their configuration.
    let cni_dir = directories.data.join("agent/cni");
    let dns_rules = answer("nft", &["list", "chain", "ip6", "coracle_dns", "raw-output"]).unwrap_or_default();
    // A failure here must not keep the rules.
    let has_other_bridge = netlink::block_on(async |netlink| {
        if cni_dir.is_dir() {
            delete_links(netlink).await?;
        }
        delete_routes_and_addresses(netlink, &dns_rules).await?;
        Ok(netlink.links().await?.iter().any(|link| link.is_bridge))
    });

    for (family, table) in tables {
        if answer("nft", &["delete", "table", family, table]).is_none() {
            tell(&format!("cannot delete the table {family} {table} of nftables"));
        }
    }
    let forgotten = cni::firewall::forget_pods(&cni_dir);
    sysctls::put_back_forwarding(&directories.run, has_other_bridge?)?;
    Ok(forgotten?)
}

/// Family and name, from the output of `nft list tables`.
fn own_tables(listing: &str) -> Vec<(&str, &str)> {
    let tables = listing.lines().filter_map(|line| line.strip_prefix("table ")?.split_once(' '));
    tables.filter(|(_, name)| name.starts_with(nft::TABLE_PREFIX)).collect()
}

async fn delete_links(netlink: &Netlink) -> Result<(), netlink::Error> {
    for name in own_links(&netlink.links().await?) {
        netlink.delete(name).await?;
    }
    Ok(())
}

fn own_links(links: &[Link]) -> Vec<&str> {
    let bridge = links.iter().find(|link| link.name == cni::BRIDGE).map(|link| link.index);
    let is_own = |link: &&Link| {
        DEVICES.contains(&link.name.as_str())
            || link.controller.is_some() && link.controller == bridge
            || link.name.starts_with(DETOUR_PREFIX) && link.other_end.is_none()
    };
    links.iter().filter(is_own).map(|link| link.name.as_str()).collect()
}

async fn delete_routes_and_addresses(netlink: &Netlink, dns_rules: &str) -> Result<(), netlink::Error> {
    for family in [Family::V4, Family::V6] {
        netlink.delete_routes_of(overlay::PROTOCOL, family).await?;
        netlink.end_diversion(family).await?;
    }
    for address in netlink.labelled_addresses(host::moves::LABEL).await? {
        netlink.delete_address(address.link, address.net.addr()).await?;
    }

    // IPv6 addresses have no label, but the rules of DNS name this one.
    let rules = dns_rules.lines().filter(|rule| rule.contains("@alive"));
    for address in rules.filter_map(|rule| rule.split_whitespace().nth(2)?.parse::<IpAddr>().ok()) {
        netlink.delete_address(LOOPBACK, address).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_links_and_tables_of_others_stay() {
        let link = |index, name: &str, controller, other_end| Link {
            index,
            name: name.into(),
            controller,
            other_end,
            ..Link::default()
        };
        let links = [
            link(2, "eth0", None, None),
            link(3, "cni0", None, None),
            link(4, "veth1", Some(3), Some(1)),
            link(5, "veth2", Some(9), Some(1)),
            link(6, "vethq1", None, None),
            link(7, "vethqZx1", Some(9), Some(1)),
        ];
        assert_eq!(own_links(&links), ["cni0", "veth1", "vethq1"]);
        assert_eq!(own_links(&links[..1]), [""; 0]);
        assert_eq!(own_tables("table ip filter\ntable ip6 coracle_dns\n"), [("ip6", "coracle_dns")]);
    }
}
