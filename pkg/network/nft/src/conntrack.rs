//! Removes entries of connection tracking. Only the first packet of a flow passes the rules that translate addresses; its
//! entry decides for the rest. A UDP or SCTP client that keeps its port, and a TCP client that repeats its SYN, would never
//! see new rules.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{self, RecvFlags, SendFlags};

use crate::message::{
    self, DATAGRAM_MAX, NESTED, NFPROTO_IPV4, NFPROTO_IPV6, NLMSG_DONE, NLMSG_ERROR, attribute, find,
};
use crate::protocol::Protocol;

/// The kernel's numbers, from `nfnetlink_conntrack.h`.
const GET: u16 = 1 << 8 | 1;
const DELETE: u16 = 1 << 8 | 2;
const NFPROTO_UNSPEC: u8 = 0;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const CTA_ID: u16 = 12;
const CTA_ZONE: u16 = 18;
const CTA_STATUS_MASK: u16 = 26;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_TUPLE_ZONE: u16 = 3;
const CTA_PROTO_NUM: u16 = 1;
const IPS_SEEN_REPLY: u32 = 2;
/// The attributes of one end of a tuple: IPv4 address, IPv6 address, and port.
const SOURCE: [u16; 3] = [1, 3, 2];
const DESTINATION: [u16; 3] = [2, 4, 3];

/// An entry: the ends of its first packet, before and after their translation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ConntrackFlow {
    pub protocol: Protocol,
    pub source: SocketAddr,
    pub destination: SocketAddr,
    pub translated_source: SocketAddr,
    pub translated_destination: SocketAddr,
}

/// The entries that [`remove`] considers. An established TCP connection is never among them, nor is an entry in a zone.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ConntrackScope {
    /// Those without a reply. On a busy machine, the kernel lists them much faster.
    Unanswered,
    /// Also the answered flows of UDP and SCTP.
    All,
}

/// Removes the stale entries of the calling thread's network namespace. Blocks while the kernel lists its table.
pub fn remove(among: ConntrackScope, is_stale: impl Fn(&ConntrackFlow) -> bool) -> io::Result<()> {
    let deletions = message::socket(0)?;
    // Kernels before 5.15 ignore the filter.
    let filter = match among {
        ConntrackScope::Unanswered => {
            [attribute(CTA_STATUS, &[0; 4]), attribute(CTA_STATUS_MASK, &IPS_SEEN_REPLY.to_be_bytes())].concat()
        }
        ConntrackScope::All => Vec::new(),
    };
    each_entry(&filter, |entry, flow| {
        let is_kept = is_answered(entry) && (flow.protocol == Protocol::Tcp || among == ConntrackScope::Unanswered);
        if is_kept || has_zone(entry) || !is_stale(&flow) {
            return Ok(());
        }
        deletion(&flow, entry).map_or(Ok(()), |request| delete(&deletions, &request))
    })
}

/// Visits the flows that have had an answer, including those that have just ended. Blocks.
pub fn each_answered(mut visit: impl FnMut(ConntrackFlow)) -> io::Result<()> {
    each_entry(&[], |entry, flow| {
        if is_answered(entry) {
            visit(flow);
        }
        Ok(())
    })
}

fn each_entry(filter: &[u8], mut visit: impl FnMut(&[u8], ConntrackFlow) -> io::Result<()>) -> io::Result<()> {
    let list = message::socket(0)?;
    net::send(&list, &message::list_request(GET, NFPROTO_UNSPEC, filter), SendFlags::empty())?;
    let mut datagram = [0; DATAGRAM_MAX];
    loop {
        let (size, _) = net::recv(&list, &mut datagram, RecvFlags::empty())?;
        for entry in message::received(&datagram[..size]) {
            match entry.kind {
                NLMSG_DONE => return Ok(()),
                NLMSG_ERROR => return Err(io::Error::from_raw_os_error(entry.error)),
                _ => decode(entry.attributes).map_or(Ok(()), |flow| visit(entry.attributes, flow))?,
            }
        }
    }
}

fn is_answered(entry: &[u8]) -> bool {
    let status = find(entry, CTA_STATUS).and_then(<[u8]>::first_chunk);
    status.is_none_or(|status| u32::from_be_bytes(*status) & IPS_SEEN_REPLY != 0)
}

fn has_zone(entry: &[u8]) -> bool {
    find(entry, CTA_ZONE).or_else(|| find(find(entry, CTA_TUPLE_ORIG)?, CTA_TUPLE_ZONE)).is_some()
}

fn decode(entry: &[u8]) -> Option<ConntrackFlow> {
    let original = find(entry, CTA_TUPLE_ORIG)?;
    let reply = find(entry, CTA_TUPLE_REPLY)?;
    let protocol = Protocol::from_number(*find(find(original, CTA_TUPLE_PROTO)?, CTA_PROTO_NUM)?.first()?)?;
    Some(ConntrackFlow {
        protocol,
        source: end(original, SOURCE)?,
        destination: end(original, DESTINATION)?,
        translated_source: end(reply, DESTINATION)?,
        translated_destination: end(reply, SOURCE)?,
    })
}

fn end(tuple: &[u8], [ipv4, ipv6, port]: [u16; 3]) -> Option<SocketAddr> {
    let addresses = find(tuple, CTA_TUPLE_IP)?;
    let address = match find(addresses, ipv4) {
        Some(bytes) => IpAddr::from(*bytes.first_chunk::<4>()?),
        None => IpAddr::from(*find(addresses, ipv6)?.first_chunk::<16>()?),
    };
    Some(SocketAddr::new(address, u16::from_be_bytes(*find(find(tuple, CTA_TUPLE_PROTO)?, port)?.first_chunk()?)))
}

/// The request that deletes this entry. The id spares a newer one with the same tuple.
fn deletion(flow: &ConntrackFlow, entry: &[u8]) -> Option<Vec<u8>> {
    let family = if flow.source.is_ipv4() { NFPROTO_IPV4 } else { NFPROTO_IPV6 };
    let tuple = attribute(NESTED | CTA_TUPLE_ORIG, find(entry, CTA_TUPLE_ORIG)?);
    Some(message::message(DELETE, family, &[tuple, attribute(CTA_ID, find(entry, CTA_ID)?)].concat()))
}

fn delete(socket: &OwnedFd, request: &[u8]) -> io::Result<()> {
    net::send(socket, request, SendFlags::empty())?;
    // The kernel answers only with errors.
    let mut answer = [0; 512];
    let size = net::recv(socket, &mut answer, RecvFlags::empty()).map_or(0, |(size, _)| size);
    let failure = message::received(&answer[..size]).find(|answer| answer.error != Errno::NOENT.raw_os_error());
    failure.map_or(Ok(()), |failure| Err(io::Error::from_raw_os_error(failure.error)))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use super::*;

    /// Removes the entries and returns their destination ports.
    fn take(among: ConntrackScope) -> Vec<u16> {
        let ports = RefCell::new(Vec::new());
        remove(among, |flow| {
            ports.borrow_mut().push(flow.destination.port());
            true
        })
        .unwrap();
        ports.into_inner()
    }

    #[test]
    fn all_but_established_connections_can_be_removed() {
        if !netns::privileged_with_nftables() {
            return;
        }
        netns::Space::new("conntrack").within(|| {
            netns::run(
                "nft",
                &["-f", "-"],
                "table inet t { chain c { type filter hook output priority 0; ct state new; }; }",
            );
            for address in ["127.0.0.1", "::1"] {
                let _listener = TcpListener::bind((address, 1)).unwrap();
                let _connection = TcpStream::connect((address, 1)).unwrap();
                let [client, answering, _silent] = [2, 3, 4].map(|port| UdpSocket::bind((address, port)).unwrap());
                for (socket, port) in [(&client, 3), (&answering, 2), (&client, 4)] {
                    socket.send_to(b"x", (address, port)).unwrap();
                }
                assert_eq!(take(ConntrackScope::Unanswered), [4]);
                assert_eq!(take(ConntrackScope::All), [3]);
                assert!(take(ConntrackScope::All).is_empty());
            }
        });
    }
}
