//! IPv4 and IPv6, and values that a cluster has for one or both of them.
//!
//! A cluster has a primary address family, and optionally the other one as its secondary. [`PerFamily`] holds a value
//! for each. Pure code that works on addresses runs once per family, with the value of that family.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::str::FromStr;

use ipnet::IpNet;

/// Reads a CIDR or a single address. An IPv4-mapped range becomes one of IPv4, like the addresses of clients.
pub fn parse_range(text: &str) -> Option<IpNet> {
    let range: IpNet = text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))?;
    match (range.addr().to_canonical(), range.prefix_len().checked_sub(96)) {
        (address @ IpAddr::V4(_), Some(length)) => IpNet::new(address, length).ok(),
        _ => Some(range),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    V4,
    V6,
}

impl Family {
    pub const BOTH: [Self; 2] = [Self::V4, Self::V6];

    pub fn includes(self, address: IpAddr) -> bool {
        address.family() == self
    }

    /// The family of an address or a range that is written as text.
    pub fn of_text(text: &str) -> Self {
        if text.contains(':') { Self::V6 } else { Self::V4 }
    }

    pub fn other(self) -> Self {
        match self {
            Self::V4 => Self::V6,
            Self::V6 => Self::V4,
        }
    }

    /// The name in Kubernetes' API, as in `spec.ipFamilies`.
    pub fn name(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }

    /// The family with this name in Kubernetes' API.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::BOTH.into_iter().find(|family| family.name() == name)
    }

    /// The number of bits in an address.
    pub fn bits(self) -> u8 {
        match self {
            Self::V4 => 32,
            Self::V6 => 128,
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Something that belongs to one address family.
pub trait HasFamily {
    fn family(&self) -> Family;
}

impl HasFamily for IpAddr {
    fn family(&self) -> Family {
        if self.is_ipv4() { Family::V4 } else { Family::V6 }
    }
}

impl HasFamily for IpNet {
    fn family(&self) -> Family {
        self.addr().family()
    }
}

/// The address at a position of a range; its own address has position 0.
pub fn address_at(range: &IpNet, position: u8) -> IpAddr {
    match range.network() {
        IpAddr::V4(first) => Ipv4Addr::from(u32::from(first).wrapping_add(position.into())).into(),
        IpAddr::V6(first) => Ipv6Addr::from(u128::from(first).wrapping_add(position.into())).into(),
    }
}

/// One value, or two of different families. In text, a comma separates them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PerFamily<T> {
    primary: T,
    secondary: Option<T>,
}

impl<T> PerFamily<T> {
    pub fn primary(&self) -> &T {
        &self.primary
    }

    pub fn secondary(&self) -> Option<&T> {
        self.secondary.as_ref()
    }

    /// The values, the primary one first.
    pub fn iter(&self) -> impl Iterator<Item = &T> + Clone {
        std::iter::once(&self.primary).chain(&self.secondary)
    }

    /// Pairs the primary values, and the secondary ones if both sides have one.
    pub fn zip<'a, U>(&'a self, other: &'a PerFamily<U>) -> PerFamily<(&'a T, &'a U)> {
        let secondary = self.secondary.as_ref().zip(other.secondary.as_ref());
        PerFamily { primary: (&self.primary, &other.primary), secondary }
    }

    /// Converts each value. The result of `convert` must belong to the same family as its argument.
    pub fn map<U>(&self, convert: impl Fn(&T) -> U) -> PerFamily<U> {
        PerFamily { primary: convert(&self.primary), secondary: self.secondary.as_ref().map(convert) }
    }
}

impl<T: HasFamily> PerFamily<T> {
    /// Returns `None` if both values are of the same family.
    pub fn new(primary: T, secondary: Option<T>) -> Option<Self> {
        let differ = secondary.as_ref().is_none_or(|secondary| secondary.family() != primary.family());
        differ.then_some(Self { primary, secondary })
    }

    pub fn get(&self, family: Family) -> Option<&T> {
        self.iter().find(|value| value.family() == family)
    }

    /// The families, the primary one first.
    pub fn families(&self) -> impl Iterator<Item = Family> + Clone {
        self.iter().map(HasFamily::family)
    }
}

impl<T> From<T> for PerFamily<T> {
    fn from(primary: T) -> Self {
        Self { primary, secondary: None }
    }
}

impl<T: fmt::Display> fmt::Display for PerFamily<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.secondary {
            None => write!(f, "{}", self.primary),
            Some(secondary) => write!(f, "{},{secondary}", self.primary),
        }
    }
}

/// Why a text is not one value for each family.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("{text:?}: {why}")]
    Value { text: String, why: String },
    #[error("more than two values; give one, or one of IPv4 and one of IPv6")]
    Count,
    #[error("both are {0}; give one of IPv4 and one of IPv6")]
    SameFamily(Family),
}

impl<T: FromStr<Err: fmt::Display> + HasFamily> FromStr for PerFamily<T> {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let mut values = text.split(',').map(|part| {
            let part = part.trim();
            part.parse::<T>().map_err(|error| ParseError::Value { text: part.to_owned(), why: error.to_string() })
        });
        // `split` returns at least one part.
        let primary = values.next().unwrap_or(Err(ParseError::Count))?;
        let secondary = values.next().transpose()?;
        if values.next().is_some() {
            return Err(ParseError::Count);
        }
        let family = primary.family();
        Self::new(primary, secondary).ok_or(ParseError::SameFamily(family))
    }
}

/// Whether this machine has the address. The kernel reaches an own address from that very address, and connecting a UDP
/// socket sends nothing. Unlike a bind, this is also right with `ip_nonlocal_bind`.
pub fn is_own_address(address: IpAddr) -> bool {
    const DISCARD_PORT: u16 = 9;
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let connected =
        UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((address, DISCARD_PORT)).map(|()| socket));
    connected.and_then(|socket| socket.local_addr()).is_ok_and(|source| source.ip() == address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_or_two_values_are_read_and_written_in_order() {
        for (text, families) in [
            ("10.0.0.1", vec![Family::V4]),
            ("fd00::1", vec![Family::V6]),
            ("10.0.0.1,fd00::1", vec![Family::V4, Family::V6]),
            ("fd00::1,10.0.0.1", vec![Family::V6, Family::V4]),
        ] {
            let values: PerFamily<IpAddr> = text.parse().unwrap();
            assert_eq!(values.to_string(), text);
            assert_eq!(values.families().collect::<Vec<_>>(), families);
            assert_eq!(values.get(families[0]), Some(values.primary()));
            assert_eq!(values.get(families[0].other()), values.secondary());
        }
        assert_eq!("10.0.0.0/8, fd00::/56".parse::<PerFamily<IpNet>>().unwrap().to_string(), "10.0.0.0/8,fd00::/56");
    }

    #[test]
    fn other_lists_are_refused_with_the_cause() {
        for (text, cause) in [
            ("", "\"\": "),
            ("10.0.0.1,", "\"\": "),
            ("x", "\"x\": "),
            ("10.0.0.1,10.0.0.2", "both are IPv4"),
            ("fd00::1,fd00::2", "both are IPv6"),
            ("10.0.0.1,fd00::1,10.0.0.2", "more than two"),
        ] {
            let error = text.parse::<PerFamily<IpAddr>>().unwrap_err().to_string();
            assert!(error.contains(cause), "{text:?}: {error}");
        }
    }
}
