//! ICMP echo on a raw socket. Answers wait in the kernel until the round ends, so they wake nobody.
//! See <https://www.rfc-editor.org/rfc/rfc792>.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use families::Family;
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, ipproto, sockopt};

use crate::last_hop::ExpiredPacket;

/// The size of the socket's buffers, and about what a packet takes of it beyond its length.
const BUFFER: usize = 1 << 20;
const OVERHEAD: usize = 1024;

pub struct EchoSocket {
    socket: OwnedFd,
    family: Family,
    /// Type, code and checksum, then random bytes that tell our answers from those for other programs. Each
    /// request gets its checksum, and the number of its round as the sequence number.
    request: [u8; 16],
    /// So many bytes of answers certainly fit into the buffer.
    capacity: usize,
}

impl EchoSocket {
    pub fn open(family: Family) -> io::Result<Self> {
        let (domain, protocol, kind) = match family {
            Family::V4 => (AddressFamily::INET, ipproto::ICMP, 8),
            Family::V6 => (AddressFamily::INET6, ipproto::ICMPV6, 128),
        };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = net::socket_with(domain, SocketType::RAW, flags, Some(protocol))?;
        // A container may not exceed the machine's limits.
        sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER)
            .or_else(|_| sockopt::set_socket_recv_buffer_size(&socket, BUFFER))?;
        sockopt::set_socket_send_buffer_size_force(&socket, BUFFER)
            .or_else(|_| sockopt::set_socket_send_buffer_size(&socket, BUFFER))?;
        let capacity = sockopt::socket_recv_buffer_size(&socket)? / 2;
        let mut request: [u8; 16] = rand::random();
        request[..4].copy_from_slice(&[kind, 0, 0, 0]);
        Ok(Self { socket, family, request, capacity })
    }

    /// Sends a request. Returns false if this machine lacked the memory, which says nothing about the peer. A missing route
    /// does.
    pub fn ask(&self, address: IpAddr, round: u16) -> bool {
        self.send(address, round, &mut { self.request })
    }

    /// Sends a request in an IP packet of `size` bytes. Its answer has the size in the place of the round.
    pub fn ask_with_size(&self, address: IpAddr, size: u16) -> bool {
        let header = if self.family == Family::V4 { 20 } else { 40 };
        let mut request = self.request.to_vec();
        request.resize(usize::from(size).saturating_sub(header).max(request.len()), 0);
        self.send(address, size, &mut request)
    }

    fn send(&self, address: IpAddr, round: u16, request: &mut [u8]) -> bool {
        request[6..8].copy_from_slice(&round.to_be_bytes());
        // For IPv6, the kernel replaces the checksum.
        let sum = checksum(request);
        request[2..4].copy_from_slice(&sum.to_be_bytes());
        let sent = net::sendto(&self.socket, request, SendFlags::empty(), &SocketAddr::new(address, 0));
        !matches!(sent, Err(Errno::AGAIN | Errno::NOBUFS | Errno::NOMEM))
    }

    /// Adds the answers since the last call, with their rounds. Returns false if other ICMP messages may have displaced some.
    pub fn collect(&self, answers: &mut Vec<(IpAddr, u16)>) -> bool {
        self.collect_with_expired(answers, &mut Vec::new())
    }

    pub fn collect_with_expired(&self, answers: &mut Vec<(IpAddr, u16)>, expired: &mut Vec<ExpiredPacket>) -> bool {
        let mut packet = [0; 128];
        let mut taken = 0;
        while taken < 4 * self.capacity
            && let Ok((read, length, source)) = net::recvfrom(&self.socket, &mut packet[..], RecvFlags::TRUNC)
        {
            taken += length + OVERHEAD;
            let source = source.and_then(|source| SocketAddr::try_from(source).ok()).map(|source| source.ip());
            // Only IPv4 packets come with their header.
            let start = if self.family == Family::V4 { usize::from(packet[0] & 0xf) * 4 } else { 0 };
            let Some((source, icmp)) = source.zip(packet.get(start..read)) else { continue };
            answers.extend(self.round_of_answer(icmp).map(|round| (source, round)));
            expired.extend(ExpiredPacket::parse(source, icmp));
        }
        taken < self.capacity
    }

    fn round_of_answer(&self, icmp: &[u8]) -> Option<u16> {
        let kind = if self.family == Family::V4 { 0 } else { 129 };
        let answer: &[u8; 16] = icmp.first_chunk()?;
        let is_ours = answer[0] == kind && answer[4..6] == self.request[4..6] && answer[8..] == self.request[8..];
        is_ours.then(|| u16::from_be_bytes([answer[6], answer[7]]))
    }
}

/// The Internet checksum of RFC 1071. An odd last byte must be zero.
fn checksum(message: &[u8]) -> u16 {
    !message.as_chunks().0.iter().fold(0_u16, |sum, pair| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*pair));
        sum + u16::from(carry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_answers_and_only_own_answers_count() {
        if !netns::privileged() {
            return;
        }
        netns::Space::new("echo").within(|| {
            for (family, address) in [(Family::V4, "127.0.0.1"), (Family::V6, "::1")] {
                let ours = EchoSocket::open(family).unwrap();
                let other = EchoSocket::open(family).unwrap();
                let address = address.parse().unwrap();
                let mut answered = Vec::new();
                assert!(other.ask(address, 7) && ours.collect(&mut answered) && answered.is_empty());
                assert!(ours.ask(address, 7) && ours.collect(&mut answered) && answered == [(address, 7)]);
                assert!(
                    ours.ask_with_size(address, 1401) && ours.collect(&mut answered) && answered[1] == (address, 1401)
                );
                assert!((0..2000).all(|_| other.ask(address, 7)));
                assert!(!ours.collect(&mut answered), "a full buffer proves no silence");
            }
        });
    }
}
