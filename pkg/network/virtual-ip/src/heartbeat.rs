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
    pub summary: ClusterSummary,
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
            summary: ClusterSummary::default(),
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

    /// Counts a frame, and returns its content.
    pub fn next_frame(&mut self) -> Self {
        self.number = self.number.wrapping_add(1);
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
        let links = [&[self.number, standing][..], &self.cluster.to_be_bytes(), &write_summary(self.summary)].concat();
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
        let (cluster, summary) = rest.split_first_chunk()?;
        Some(Self {
            from: Mac(*from),
            group: group?,
            cluster: u64::from_be_bytes(*cluster),
            summary: read_summary(summary)?,
            holder: Some(Mac(*holder)).filter(|holder| *holder != NOBODY),
            fitness: HolderEligibility { has_routes, has_api, is_leaving, standing },
            leads,
            defers,
            addresses: [v4, v6],
            number,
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
    fn the_frame_has_the_bytes_of_the_last_release() {
        let summary = ClusterSummary { usage: Some(ClusterUse::Machines), origin: 6, timeline: 1, since: Some(8) };
        let fitness = HolderEligibility { has_api: true, standing: ConnectivityRank::Sound, ..Default::default() };
        let plain = Heartbeat::new(Mac([2; 6]), [192, 0, 2, 10].into());
        let beat =
            Heartbeat { cluster: 7, summary, holder: Some(Mac([4; 6])), fitness, leads: true, number: 9, ..plain };

        let head = [&[0xff; 6][..], &[2; 6], &[0x88, 0xb5], b"coracle1", &[4; 6], &[0, 1, 0, 1, 0]];
        let addresses = [&[0; 10][..], &[0xff, 0xff, 192, 0, 2, 10], &[0; 32]];
        let tail = [&[9, 2][..], &7u64.to_be_bytes(), &[2, 1], &6u64.to_be_bytes(), &8u64.to_be_bytes()];
        assert_eq!(beat.frame(), [head.concat(), addresses.concat(), tail.concat()].concat());
    }

    #[test]
    fn only_whole_frames_are_read() {
        let plain = Heartbeat::new(Mac([2; 6]), [192, 0, 2, 10].into());
        let addresses = ["192.0.2.1", "fd00::1"].map(|text| text.parse().ok());
        let fitness =
            HolderEligibility { has_api: true, standing: ConnectivityRank::Lossy, ..HolderEligibility::default() };
        let busy = Heartbeat { holder: Some(Mac([4; 6])), fitness, defers: true, addresses, cluster: 7, ..plain };
        let summarized = USES.into_iter().zip([None, Some(1), Some(u64::MAX), None]).map(|(usage, since)| Heartbeat {
            summary: ClusterSummary { usage, origin: 6, timeline: 1, since },
            ..busy
        });
        for beat in summarized.chain([plain]) {
            let frame = beat.frame();
            assert_eq!(Heartbeat::read(&frame), Some(beat));
            assert_eq!(Heartbeat::read(&[&frame[..], b"later"].concat()), Some(beat));
            assert!((0..frame.len()).all(|length| Heartbeat::read(&frame[..length]).is_none()));
        }
    }
}
