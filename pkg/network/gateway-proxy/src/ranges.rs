//! Ranges of addresses.

use std::net::IpAddr;

use ipnet::IpNet;

pub fn contains(ranges: &[IpNet], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(&address))
}
