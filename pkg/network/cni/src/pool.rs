//! The addresses of a node's pod ranges, by number. A pod has the same number in each range, so two addresses that belong
//! together always belong to the same hardware address.
//! See <https://www.rfc-editor.org/rfc/rfc2526>.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use families::PerFamily;
use ipnet::IpNet;

use crate::Error;

/// The number of the bridge's own address, which is the pods' gateway. The one before it is the network's address or, in
/// IPv6, the anycast address of its routers.
const GATEWAY: u32 = 1;
/// The anycast addresses at the end of an IPv6 range (RFC 2526). In a /64 they are beyond the largest number.
const ANYCAST: u128 = 128;

/// The node's own pod ranges.
#[derive(Clone, Copy, Debug)]
pub struct AddressPool(PerFamily<IpNet>);

impl AddressPool {
    pub fn new(ranges: &PerFamily<IpNet>) -> Result<Self, Error> {
        match ranges.iter().find(|range| last(range) <= GATEWAY) {
            Some(small) => Err(Error::Config(format!("subnet {small} is too small"))),
            None => Ok(Self(ranges.map(IpNet::trunc))),
        }
    }

    pub fn ranges(&self) -> &PerFamily<IpNet> {
        &self.0
    }

    /// The bridge's own addresses, with the lengths of their ranges.
    pub fn gateways(&self) -> PerFamily<IpNet> {
        // The length is always valid: it is that of the range.
        self.0.map(|range| IpNet::new(address(range, GATEWAY), range.prefix_len()).unwrap_or(*range))
    }

    /// The numbers for pods.
    pub fn numbers(&self) -> RangeInclusive<u32> {
        GATEWAY + 1..=self.0.iter().map(last).min().unwrap_or_default()
    }

    pub fn addresses(&self, number: u32) -> PerFamily<IpAddr> {
        self.0.map(|range| address(range, number))
    }

    /// The number of an address in the primary range.
    pub fn number_of(&self, address: IpAddr) -> Option<u32> {
        let offset = match (self.0.primary().network(), address) {
            (IpAddr::V4(first), IpAddr::V4(address)) => u32::from(address).checked_sub(first.into()),
            (IpAddr::V6(first), IpAddr::V6(address)) => {
                u128::from(address).checked_sub(first.into()).and_then(|offset| offset.try_into().ok())
            }
            _ => None,
        };
        offset.filter(|number| self.numbers().contains(number))
    }
}

fn address(range: &IpNet, number: u32) -> IpAddr {
    match range.network() {
        IpAddr::V4(first) => IpAddr::V4(Ipv4Addr::from(u32::from(first).saturating_add(number))),
        IpAddr::V6(first) => IpAddr::V6(Ipv6Addr::from(u128::from(first).saturating_add(number.into()))),
    }
}

/// The largest number in a range; 0 if it has none.
fn last(range: &IpNet) -> u32 {
    let size = 1_u128.checked_shl((range.max_prefix_len() - range.prefix_len()).into()).unwrap_or(u128::MAX);
    let left_out = match range {
        // The broadcast address.
        IpNet::V4(_) => 1,
        IpNet::V6(_) => ANYCAST,
    };
    size.saturating_sub(1 + left_out).try_into().unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(ranges: &str) -> Result<AddressPool, Error> {
        AddressPool::new(&ranges.parse().unwrap())
    }

    #[test]
    fn special_addresses_are_left_out() {
        for (ranges, gateways, first, last) in [
            ("10.1.0.0/24", "10.1.0.1", "10.1.0.2", "10.1.0.254"),
            ("10.1.0.9/29", "10.1.0.9", "10.1.0.10", "10.1.0.14"),
            ("fd00:1::/64", "fd00:1::1", "fd00:1::2", "fd00:1::ffff:ffff"),
            ("fd00:1::/112", "fd00:1::1", "fd00:1::2", "fd00:1::ff7f"),
            ("fd00:1::/120", "fd00:1::1", "fd00:1::2", "fd00:1::7f"),
            ("10.1.0.0/24,fd00:1::/64", "10.1.0.1,fd00:1::1", "10.1.0.2,fd00:1::2", "10.1.0.254,fd00:1::fe"),
            ("fd00:1::/64,10.1.0.0/16", "fd00:1::1,10.1.0.1", "fd00:1::2,10.1.0.2", "fd00:1::fffe,10.1.255.254"),
        ] {
            let pool = pool(ranges).unwrap();
            let numbers = pool.numbers();
            assert_eq!(pool.gateways().map(IpNet::addr).to_string(), gateways);
            assert_eq!(pool.addresses(*numbers.start()).to_string(), first);
            assert_eq!(pool.addresses(*numbers.end()).to_string(), last);
            assert_eq!(pool.number_of(*pool.addresses(7).primary()), numbers.contains(&7).then_some(7));
            assert_eq!(pool.number_of(pool.gateways().primary().addr()), None);
        }
        for small in ["10.1.0.0/31", "10.1.0.0/32", "fd00:1::/121", "fd00:1::/128", "10.1.0.0/24,fd00:1::/126"] {
            assert!(pool(small).unwrap_err().to_string().contains("too small"), "{small}");
        }
    }
}
