//! Ranges of addresses, as flags and annotations name them.

use std::net::IpAddr;

use ipnet::IpNet;

/// Reads a CIDR or a single address. An IPv4-mapped range becomes one of IPv4, like the addresses of clients.
pub fn parse_range(text: &str) -> Option<IpNet> {
    let range: IpNet = text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))?;
    match (range.addr().to_canonical(), range.prefix_len().checked_sub(96)) {
        (address @ IpAddr::V4(_), Some(length)) => IpNet::new(address, length).ok(),
        _ => Some(range),
    }
}

pub fn contains(ranges: &[IpNet], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(&address))
}
