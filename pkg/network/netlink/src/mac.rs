//! Hardware addresses.
//! See <https://www.rfc-editor.org/rfc/rfc4291>.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a hardware address")]
pub struct InvalidMac(String);

/// The hardware address of a link.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    /// A locally administered hardware address derived from the IP address. The next owner of an IP address has the
    /// same hardware address, so neighbour tables never go stale.
    ///
    /// An IPv6 address is folded into four bytes. Addresses that differ only within 32 neighbouring bits get different
    /// hardware addresses; that includes the pods of a node, and the pod ranges of a cluster.
    pub fn of(address: IpAddr) -> Self {
        let (family, folded) = match address {
            IpAddr::V4(address) => (0x58, u32::from(address)),
            IpAddr::V6(address) => {
                let [a, b, c, d] = [96, 64, 32, 0].map(|shift| (u128::from(address) >> shift) as u32);
                (0x66, a ^ b ^ c ^ d)
            }
        };
        let [a, b, c, d] = folded.to_be_bytes();
        Self([0x0a, family, a, b, c, d])
    }

    /// The link-local IPv6 address that belongs to the hardware address (RFC 4291).
    pub fn link_local(self) -> Ipv6Addr {
        let [a, b, c, d, e, f] = self.0.map(u16::from);
        Ipv6Addr::new(0xfe80, 0, 0, 0, (a ^ 2) << 8 | b, c << 8 | 0xff, 0xfe00 | d, e << 8 | f)
    }

    /// `None` for links with another kind of address.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl FromStr for Mac {
    type Err = InvalidMac;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = || InvalidMac(text.to_owned());
        let mut bytes = [0; 6];
        let mut parts = text.split(':');
        for byte in &mut bytes {
            let part = parts.next().filter(|part| part.len() == 2).ok_or_else(wrong)?;
            *byte = u8::from_str_radix(part, 16).map_err(|_| wrong())?;
        }
        if parts.next().is_some() { Err(wrong()) } else { Ok(Self(bytes)) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn hardware_addresses_are_read_as_they_are_shown() {
        let mac = Mac::of([10, 42, 1, 0].into());
        assert_eq!(mac.to_string(), "0a:58:0a:2a:01:00");
        assert_eq!("0a:58:0a:2a:01:00".parse(), Ok(mac));
        assert_eq!(mac.link_local().to_string(), "fe80::858:aff:fe2a:100");
        for wrong in [
            "",
            "0a:58:0a:2a:01",
            "0a:58:0a:2a:01:00:00",
            "0a:58:0a:2a:01:g0",
            "a:58:0a:2a:01:00",
            "+a:58:0a:2a:01:00x",
        ] {
            assert!(wrong.parse::<Mac>().is_err(), "{wrong}");
        }
    }
    #[test]
    fn addresses_that_meet_on_a_link_have_different_hardware_addresses() {
        let macs = |addresses: &mut dyn Iterator<Item = u128>| {
            addresses.map(|address| Mac::of(Ipv6Addr::from(address).into())).collect::<HashSet<_>>()
        };
        let cluster = u128::from("fd00:42::".parse::<Ipv6Addr>().unwrap());
        for lowest_bit in [0, 16, 56, 64, 72] {
            assert_eq!(macs(&mut (0..1000).map(|n| cluster | n << lowest_bit)).len(), 1000, "from bit {lowest_bit}");
        }
        assert_eq!(Mac::of("fd00:42:0:1::2".parse().unwrap()).to_string(), "0a:66:fd:00:00:41");
    }
}
