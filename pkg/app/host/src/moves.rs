//! Notices when this machine moves to another network, or loses its network.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use component_base::task::spawn_blocking;
use families::{Family, HasFamily as _, PerFamily};
use netlink::{Event, Netlink};

use crate::identity;

/// The address of a node without a network. Pods cannot reach a loopback address, and Endpoints may not have a link-local
/// one. No real network has this one: <https://www.rfc-editor.org/rfc/rfc5737>.
pub const OFFLINE: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 254));
/// `coracle-killall` removes the addresses with this label.
const LABEL: &str = "lo:coracle";
/// A new lease removes one address before it adds the next.
const SETTLE: Duration = Duration::from_secs(1);

/// Puts [`OFFLINE`] in the place of a missing IPv4 address, if that is the node's `first` family.
pub fn or_offline(found: PerFamily<IpAddr>, first: Family) -> PerFamily<IpAddr> {
    let primary = *found.primary();
    if first == Family::V6 || primary.is_ipv4() && !primary.is_loopback() {
        return found;
    }
    PerFamily::new(OFFLINE, Some(primary).filter(IpAddr::is_ipv6)).unwrap_or_else(|| OFFLINE.into())
}

/// Gives this machine the address [`OFFLINE`] if `addresses` has it, and removes it otherwise.
pub async fn set_offline_address(addresses: PerFamily<IpAddr>) -> Result<(), netlink::Error> {
    let netlink = Netlink::open()?;
    let loopback = netlink.require("lo").await?.index;
    match *addresses.primary() == OFFLINE {
        true => netlink.add_labelled(loopback, OFFLINE, LABEL).await,
        false => netlink.delete_address(loopback, OFFLINE).await,
    }
}

/// Waits until the node needs other addresses than `current`, and returns them. `first` are those of its start.
pub async fn next_addresses(
    first: PerFamily<IpAddr>,
    current: PerFamily<IpAddr>,
    families: &[Family],
) -> anyhow::Result<PerFamily<IpAddr>> {
    let mut events =
        netlink::Watch::open(|event| !matches!(event, Event::Link { name, .. } if name.starts_with("veth")))?;
    loop {
        let present: Vec<IpAddr> = Netlink::open()?.all_addresses().await?.iter().map(|own| own.net.addr()).collect();
        let wanted = families.to_vec();
        let found = spawn_blocking(move || identity::node_addresses(None, wanted.into_iter(), None));
        if let Some(next) = choose(first, current, found.await??, &present) {
            return Ok(next);
        }
        anyhow::ensure!(events.next().await.is_some(), "the kernel stopped sending events");
        tokio::time::sleep(SETTLE).await;
        while futures::FutureExt::now_or_never(events.next()).flatten().is_some() {}
    }
}

/// A node keeps the addresses that its machine still has, even if a VPN takes over the default route. It returns to its
/// `first` ones when they do: agents and kubeconfigs know those.
fn choose(
    first: PerFamily<IpAddr>,
    current: PerFamily<IpAddr>,
    found: PerFamily<IpAddr>,
    present: &[IpAddr],
) -> Option<PerFamily<IpAddr>> {
    let family = current.primary().family();
    let found = or_offline(found, family);
    let is_usable = |address: &IpAddr| present.contains(address) && *address != OFFLINE && !address.is_loopback();
    let is_complete =
        |known: &PerFamily<IpAddr>| known.iter().all(is_usable) && known.iter().count() >= found.iter().count();
    let next = [first, current].into_iter().find(is_complete).unwrap_or(found);
    (next != current && next.primary().family() == family && !next.primary().is_loopback()).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_moves_only_when_it_must_and_returns_when_it_can() {
        for (current, found, present, next) in [
            ("192.0.2.1", "198.51.100.1", "192.0.2.1 198.51.100.1", ""),
            ("192.0.2.1", "198.51.100.1", "198.51.100.1", "198.51.100.1"),
            ("198.51.100.1", "198.51.100.1", "192.0.2.1 198.51.100.1", "192.0.2.1"),
            ("192.0.2.1", "127.0.0.1", "127.0.0.1", "203.0.113.254"),
            ("203.0.113.254", "127.0.0.1", "203.0.113.254", ""),
            ("203.0.113.254", "192.0.2.2", "203.0.113.254 192.0.2.2", "192.0.2.2"),
            ("192.0.2.1", "192.0.2.1,2001:db8::1", "192.0.2.1 2001:db8::1", "192.0.2.1,2001:db8::1"),
            ("192.0.2.1,2001:db8::1", "2001:db8::1", "2001:db8::1", "203.0.113.254,2001:db8::1"),
            ("2001:db8::1", "127.0.0.1", "127.0.0.1", ""),
        ] {
            let present: Vec<IpAddr> = present.split(' ').map(|text| text.parse().unwrap()).collect();
            let chosen =
                choose("192.0.2.1".parse().unwrap(), current.parse().unwrap(), found.parse().unwrap(), &present);
            assert_eq!(chosen, next.parse().ok(), "from {current} with {found}");
        }
    }
}
