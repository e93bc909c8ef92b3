//! Notices when this machine moves to another network, or loses its network.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use component_base::task::spawn_blocking;
use families::{Family, HasFamily as _, PerFamily};
use ipnet::IpNet;
use netlink::{Event, Netlink};

use crate::{identity, interfaces};

/// The address of a node without a network. Pods cannot reach a loopback address, and Endpoints may not have a link-local
/// one. No real network has this one: <https://www.rfc-editor.org/rfc/rfc5737>.
pub const OFFLINE: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 254));
/// `coracle-killall` removes the addresses with this label.
pub const LABEL: &str = "lo:coracle";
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

/// Follows the addresses of a node that leaves them to its machine.
pub struct AddressFollower {
    /// The addresses at the node's start.
    first: PerFamily<IpAddr>,
    families: Vec<Family>,
    /// The interface and the network in which each address of the node was last seen.
    places: BTreeMap<Family, (String, IpNet)>,
}

impl AddressFollower {
    pub fn new(first: PerFamily<IpAddr>, families: Vec<Family>) -> Self {
        Self { first, families, places: BTreeMap::new() }
    }

    /// Waits until the node needs other addresses than `current`, and returns them. While `may_roam` is true, they may be
    /// those of another interface, or [`OFFLINE`].
    pub async fn next(
        &mut self,
        current: PerFamily<IpAddr>,
        may_roam: &(dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<PerFamily<IpAddr>> {
        let mut events =
            netlink::Watch::open(|event| !matches!(event, Event::Link { name, .. } if name.starts_with("veth")))?;
        loop {
            let netlink = Netlink::open()?;
            let mut next = self.on_same_interfaces(current, &interfaces::list(&netlink).await?);
            if may_roam() {
                let present: Vec<IpAddr> =
                    netlink.lasting_addresses().await?.iter().map(|own| own.net.addr()).collect();
                let wanted = self.families.clone();
                let found = spawn_blocking(move || identity::node_addresses(None, wanted.into_iter(), None));
                next = choose(self.first, current, found.await??, &present);
            }
            if let Some(next) = next {
                tracing::info!(from = %current, to = %next, "the machine's address has changed; following it");
                return Ok(next);
            }

            anyhow::ensure!(events.next().await.is_some(), "the kernel stopped sending events");
            tokio::time::sleep(SETTLE).await;
            while futures::FutureExt::now_or_never(events.next()).flatten().is_some() {}
        }
    }

    /// One of several machines replaces a lost address only by another of the same interface: the other machines may not
    /// reach a second one. Until then it keeps the address, which most likely comes back.
    fn on_same_interfaces(&mut self, current: PerFamily<IpAddr>, all: &[(String, IpNet)]) -> Option<PerFamily<IpAddr>> {
        let place_of = |address: &IpAddr| all.iter().find(|(_, net)| net.addr() == *address);
        self.places.extend(current.iter().filter_map(|address| Some((address.family(), place_of(address)?.clone()))));

        let primary = current.primary().family();
        let successor = |family| {
            let (interface, lost) = self.places.get(&family).or(self.places.get(&primary))?;
            let best = interfaces::best_of(all, interface, family)?;
            (interfaces::has_network(&best) || !interfaces::has_network(lost)).then_some(best.addr())
        };
        let address = |family| {
            let mut known = self.first.get(family).into_iter().chain(current.get(family));
            let kept = known.find(|address| **address != OFFLINE && place_of(address).is_some());
            kept.copied().or_else(|| successor(family)).or(current.get(family).copied())
        };

        let secondary = if self.families.contains(&primary.other()) { address(primary.other()) } else { None };
        PerFamily::new(address(primary)?, secondary).filter(|next| *next != current)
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
    fn one_of_several_machines_stays_on_its_interface() {
        let mut current = "192.0.2.1".parse().unwrap();
        let mut follower = AddressFollower::new(current, Family::BOTH.to_vec());
        for (what, of_interface, expected) in [
            ("the start", "192.0.2.1/24", "192.0.2.1"),
            ("a pulled cable", "", "192.0.2.1"),
            ("a virtual and a link-local address", "192.0.2.99/32 169.254.3.4/16", "192.0.2.1"),
            ("a new lease", "192.0.2.99/32 192.0.2.2/24", "192.0.2.2"),
            ("a late prefix", "192.0.2.2/24 fd01::2/64", "192.0.2.2,fd01::2"),
            ("a second prefix", "192.0.2.2/24 fd02::2/64 fd01::2/64", "192.0.2.2,fd01::2"),
            ("the end of the first prefix", "192.0.2.2/24 fd02::2/64", "192.0.2.2,fd02::2"),
            ("the first address", "192.0.2.2/24 192.0.2.1/24", "192.0.2.1,fd02::2"),
        ] {
            let all = of_interface.split_whitespace().map(|net| ("eth0", net)).chain([("wlan0", "198.51.100.1/24")]);
            let all: Vec<_> = all.map(|(name, net)| (name.to_owned(), net.parse().unwrap())).collect();
            current = follower.on_same_interfaces(current, &all).unwrap_or(current);
            assert_eq!(current, expected.parse().unwrap(), "{what}");
        }
    }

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
