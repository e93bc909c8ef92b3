//! The frames with which servers tell each other that they live. They travel beside ARP and below IP, so they need no
//! open port, and they reach exactly the servers that compete for the same neighbours.

use std::net::{IpAddr, Ipv6Addr};

use netlink::Mac;
use reachability::ConnectivityRank;

use crate::precedence::{ClusterSummary, ClusterUse};

/// IEEE 802 leaves this type to local use.
pub const ETHERTYPE: u16 = 0x88b5;
/// Later versions may append fields.
const MAGIC: &[u8; 8] = b"coracle1";
const NOBODY: Mac = Mac([0; 6]);
/// The position is the number in a frame.
const USES: [Option<ClusterUse>; 4] =
    [None, Some(ClusterUse::Unused), Some(ClusterUse::Machines), Some(ClusterUse::Applications)];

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
    /// A greater one is better. The standing is no part of it, as servers of earlier versions do not know it.
    pub(crate) fn rank(self) -> impl Ord {
        (!self.is_leaving, self.has_api, self.has_routes)
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Heartbeat {
    pub from: Mac,
    /// The first virtual address. Only servers with the same one compete.
    pub group: IpAddr,
    /// The ID of the sender's cluster. Earlier versions send none, and count as members of any.
    pub cluster: Option<u64>,
    /// Version 0.5.0 and earlier ones send none.
    pub summary: Option<ClusterSummary>,
    /// The server that has the addresses, as the sender sees it.
    pub holder: Option<Mac>,
    pub fitness: HolderEligibility,
    /// Whether the sender leads the store.
    pub leads: bool,
    /// Whether the sender, as the holder, leaves an address to another machine.
    pub defers: bool,
    /// The sender's own IPv4 and IPv6 address on the link.
    pub addresses: [Option<IpAddr>; 2],
    /// Counts the sender's frames, so that lost ones are noticed. Earlier versions send neither this nor a standing.
    pub number: Option<u8>,
}

impl Heartbeat {
    pub fn new(from: Mac, group: IpAddr) -> Self {
        Self {
            from,
            group,
            cluster: None,
            summary: None,
            holder: None,
            fitness: HolderEligibility::default(),
            leads: false,
            defers: false,
            addresses: [None; 2],
            number: Some(0),
        }
    }

    pub fn holds(&self) -> bool {
        self.holder == Some(self.from)
    }

    /// Counts a frame, and returns its content.
    pub fn next_frame(&mut self) -> Self {
        self.number = self.number.map(|number| number.wrapping_add(1));
        *self
    }

    pub fn frame(&self) -> Vec<u8> {
        let HolderEligibility { has_routes, has_api, is_leaving, standing } = self.fitness;
        let flags = [has_routes, has_api, is_leaving, self.leads, self.defers].map(u8::from);
        let addresses = [Some(self.group), self.addresses[0], self.addresses[1]].map(|address| match address {
            Some(IpAddr::V4(address)) => address.to_ipv6_mapped().octets(),
            Some(IpAddr::V6(address)) => address.octets(),
            None => [0; 16],
        });
        let kind = ETHERTYPE.to_be_bytes();
        let holder = self.holder.unwrap_or(NOBODY);
        let standing = match standing {
            ConnectivityRank::Unproven => 0,
            ConnectivityRank::Lossy => 1,
            ConnectivityRank::Sound => 2,
        };
        let cluster = self.cluster.unwrap_or(0).to_be_bytes();
        let summary = self.summary.map(write_summary).unwrap_or_default();
        let links = self.number.map_or_else(Vec::new, |number| [&[number, standing][..], &cluster, &summary].concat());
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
        let links = rest.get(3 * 16..).and_then(<[u8]>::first_chunk);
        let standing = match links {
            Some([_, 1]) => ConnectivityRank::Lossy,
            Some([_, 2]) => ConnectivityRank::Sound,
            _ => ConnectivityRank::Unproven,
        };
        let cluster = rest.get(3 * 16 + 2..).and_then(<[u8]>::first_chunk::<8>);
        Some(Self {
            from: Mac(*from),
            group: group?,
            cluster: cluster.map(|bytes| u64::from_be_bytes(*bytes)).filter(|id| *id != 0),
            summary: rest.get(3 * 16 + 2 + 8..).and_then(read_summary),
            holder: Some(Mac(*holder)).filter(|holder| *holder != NOBODY),
            fitness: HolderEligibility { has_routes, has_api, is_leaving, standing },
            leads,
            defers,
            addresses: [v4, v6],
            number: links.map(|[number, _]| *number),
        })
    }
}

fn write_summary(summary: ClusterSummary) -> Vec<u8> {
    let usage = (0..).zip(USES).find(|(_, usage)| *usage == summary.usage).map_or(0, |(number, _)| number);
    [&[usage, summary.timeline][..], &summary.origin.to_be_bytes(), &summary.since.unwrap_or(0).to_be_bytes()].concat()
}

fn read_summary(bytes: &[u8]) -> Option<ClusterSummary> {
    let (&[usage, timeline], rest) = bytes.split_first_chunk()?;
    let [origin, since] = rest.as_chunks::<8>().0.first_chunk::<2>()?.map(u64::from_be_bytes);
    let usage = USES.get(usize::from(usage)).copied().flatten();
    Some(ClusterSummary { usage, origin, timeline, since: Some(since).filter(|since| *since != 0) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_follows_all_that_earlier_versions_read() {
        let earlier = Heartbeat { cluster: Some(7), ..Heartbeat::new(Mac([2; 6]), [192, 0, 2, 10].into()) };
        for (usage, since) in USES.into_iter().zip([None, Some(1), Some(u64::MAX), None]) {
            let beat = Heartbeat { summary: Some(ClusterSummary { usage, origin: 6, timeline: 1, since }), ..earlier };
            assert!(beat.frame().starts_with(&earlier.frame()));
            assert_eq!(Heartbeat::read(&beat.frame()), Some(beat));
        }
    }

    #[test]
    fn only_whole_frames_are_read() {
        let plain = Heartbeat::new(Mac([2; 6]), [192, 0, 2, 10].into());
        let addresses = ["192.0.2.1", "fd00::1"].map(|text| text.parse().ok());
        let fitness =
            HolderEligibility { has_api: true, standing: ConnectivityRank::Lossy, ..HolderEligibility::default() };
        for beat in [
            plain,
            Heartbeat { holder: Some(Mac([4; 6])), fitness, defers: true, addresses, cluster: Some(7), ..plain },
        ] {
            let frame = beat.frame();
            assert_eq!(Heartbeat::read(&frame), Some(beat));
            assert_eq!(Heartbeat::read(&[&frame[..], b"later"].concat()), Some(beat));
            assert_eq!(Heartbeat::read(&frame[..frame.len() - 8]), Some(Heartbeat { cluster: None, ..beat }));
            let fitness = HolderEligibility { standing: ConnectivityRank::Unproven, ..beat.fitness };
            let earlier = Heartbeat { number: None, cluster: None, fitness, ..beat };
            assert!(frame.starts_with(&earlier.frame()), "earlier versions read it");
            assert_eq!(Heartbeat::read(&earlier.frame()), Some(earlier));
            assert!((0..earlier.frame().len()).all(|length| Heartbeat::read(&frame[..length]).is_none()));
        }
    }
}
