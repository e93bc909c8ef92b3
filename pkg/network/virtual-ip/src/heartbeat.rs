//! The frames with which servers tell each other that they live. They travel beside ARP and below IP, so they need no
//! open port, and they reach exactly the servers that compete for the same neighbours.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use netlink::Mac;
use reachability::ConnectivityRank;

/// IEEE 802 leaves this type to local use.
pub const ETHERTYPE: u16 = 0x88b5;
/// Later versions may append fields.
const MAGIC: &[u8; 8] = b"coracle1";
const NOBODY: Mac = Mac([0; 6]);
const MAGIC_OF_PRESENCE: &[u8; 8] = b"coracle?";
/// Release 0.6 ranks clusters by the bytes in this place.
const UNUSED: [u8; 18] = [0; 18];

/// What a server can do for the clients of the addresses.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct HolderEligibility {
    /// Its gateway has its routes.
    pub has_routes: bool,
    /// Its API server is ready, which needs a quorum.
    pub has_api: bool,
    /// It stops, and only finishes the connections that it has.
    pub is_leaving: bool,
    /// The state of its links to the other servers.
    pub standing: ConnectivityRank,
}

impl HolderEligibility {
    /// A greater one is better. The standing is no part of it, because a better one alone does not displace a holder.
    pub(crate) fn rank(self) -> impl Ord {
        (!self.is_leaving, self.has_api, self.has_routes)
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Heartbeat {
    pub from: Mac,
    /// The first virtual address. Only servers with the same one compete.
    pub group: IpAddr,
    /// The ID of the sender's cluster.
    pub cluster: u64,
    /// For how long that cluster has had the addresses without a break.
    pub tenure: Duration,
    /// The server that has the addresses, as the sender sees it.
    pub holder: Option<Mac>,
    pub fitness: HolderEligibility,
    /// Whether the sender leads the store. Release 0.6 defends the addresses only while it hears a leader.
    pub leads: bool,
    /// Whether the sender, as the holder, leaves an address to another machine.
    pub defers: bool,
    /// The sender's own IPv4 and IPv6 address on the link.
    pub addresses: [Option<IpAddr>; 2],
    /// Counts the sender's frames, so that lost ones are noticed.
    pub number: u8,
}

impl Heartbeat {
    pub fn new(from: Mac, group: IpAddr) -> Self {
        Self {
            from,
            group,
            cluster: 0,
            tenure: Duration::ZERO,
            holder: None,
            fitness: HolderEligibility::default(),
            leads: false,
            defers: false,
            addresses: [None; 2],
            number: 0,
        }
    }

    pub fn holds(&self) -> bool {
        self.holder == Some(self.from)
    }

    pub fn frame(&self) -> Vec<u8> {
        let HolderEligibility { has_routes, has_api, is_leaving, standing } = self.fitness;
        let flags = [has_routes, has_api, is_leaving, self.leads, self.defers].map(u8::from);
        let addresses = [Some(self.group), self.addresses[0], self.addresses[1]].map(|it| it.map_or([0; 16], octets));
        let kind = ETHERTYPE.to_be_bytes();
        let holder = self.holder.unwrap_or(NOBODY);
        let standing = match standing {
            ConnectivityRank::Unproven => 0,
            ConnectivityRank::Lossy => 1,
            ConnectivityRank::Sound => 2,
        };
        let tenure = u64::try_from(self.tenure.as_millis()).unwrap_or(u64::MAX).to_be_bytes();
        let links = [&[self.number, standing][..], &self.cluster.to_be_bytes(), &UNUSED, &tenure].concat();
        [&[0xff; 6][..], &self.from.0, &kind, MAGIC, &holder.0, &flags, addresses.as_flattened(), &links].concat()
    }

    pub fn read(frame: &[u8]) -> Option<Self> {
        let (from, rest) = frame.get(6..)?.split_first_chunk()?;
        let (holder, rest) = rest.strip_prefix(&ETHERTYPE.to_be_bytes())?.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (flags, rest) = rest.split_first_chunk::<5>()?;
        let [has_routes, has_api, is_leaving, leads, defers] = flags.map(|flag| flag != 0);
        let [group, v4, v6] = rest
            .as_chunks::<16>()
            .0
            .first_chunk::<3>()?
            .map(|octets| Some(Ipv6Addr::from(octets).to_canonical()).filter(|address| !address.is_unspecified()));
        let (&[number, standing], rest) = rest.get(3 * 16..)?.split_first_chunk()?;
        let standing = match standing {
            1 => ConnectivityRank::Lossy,
            2 => ConnectivityRank::Sound,
            _ => ConnectivityRank::Unproven,
        };
        let (cluster, rest) = rest.split_first_chunk()?;
        let tenure = rest.get(UNUSED.len()..)?.first_chunk().copied().map_or(0, u64::from_be_bytes);
        Some(Self {
            from: Mac(*from),
            group: group?,
            cluster: u64::from_be_bytes(*cluster),
            tenure: Duration::from_millis(tenure),
            holder: Some(Mac(*holder)).filter(|holder| *holder != NOBODY),
            fitness: HolderEligibility { has_routes, has_api, is_leaving, standing },
            leads,
            defers,
            addresses: [v4, v6],
            number,
        })
    }
}

fn octets(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// The frame of `presence`. Release 0.6 needs its last two bytes.
pub fn presence_frame(from: Mac, group: IpAddr) -> Vec<u8> {
    [&[0xff; 6][..], &from.0, &ETHERTYPE.to_be_bytes(), MAGIC_OF_PRESENCE, &octets(group), &[1, 1]].concat()
}

/// The virtual address in such a frame.
pub fn read_presence(frame: &[u8]) -> Option<IpAddr> {
    let rest = frame.get(12..)?.strip_prefix(&ETHERTYPE.to_be_bytes())?.strip_prefix(MAGIC_OF_PRESENCE)?;
    Some(Ipv6Addr::from(*rest.first_chunk::<16>()?).to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frame_begins_with_the_bytes_of_the_last_release() {
        let fitness = HolderEligibility { has_api: true, standing: ConnectivityRank::Sound, ..Default::default() };
        let plain = Heartbeat::new(Mac([2; 6]), [192, 0, 2, 10].into());
        let beat = Heartbeat { cluster: 7, holder: Some(Mac([4; 6])), fitness, leads: true, number: 9, ..plain };

        let head = [&[0xff; 6][..], &[2; 6], &[0x88, 0xb5], b"coracle1", &[4; 6], &[0, 1, 0, 1, 0]];
        let addresses = [&[0; 10][..], &[0xff, 0xff, 192, 0, 2, 10], &[0; 32]];
        let known = [head.concat(), addresses.concat(), vec![9, 2], 7u64.to_be_bytes().into()].concat();
        assert_eq!(beat.frame(), [&known[..], &[0; 26]].concat());
        assert_eq!(Heartbeat::read(&[&known[..], &[3; 18]].concat()), Some(beat));
    }

    #[test]
    fn only_whole_frames_are_read() {
        let plain = Heartbeat::new(Mac([2; 6]), [192, 0, 2, 10].into());
        let addresses = ["192.0.2.1", "fd00::1"].map(|text| text.parse().ok());
        let fitness =
            HolderEligibility { has_api: true, standing: ConnectivityRank::Lossy, ..HolderEligibility::default() };
        let tenure = Duration::from_millis(1500);
        let busy = Heartbeat { holder: Some(Mac([4; 6])), fitness, defers: true, addresses, tenure, ..plain };
        for beat in [busy, plain] {
            let frame = beat.frame();
            assert_eq!(Heartbeat::read(&frame), Some(beat));
            assert_eq!(Heartbeat::read(&[&frame[..], b"later"].concat()), Some(beat));
            assert!((0..frame.len() - 8).all(|length| Heartbeat::read(&frame[..length]).is_none()));
            assert_eq!(read_presence(&frame), None);
        }

        let presence = presence_frame(plain.from, plain.group);
        assert_eq!((read_presence(&presence), Heartbeat::read(&presence)), (Some(plain.group), None));
    }
}
