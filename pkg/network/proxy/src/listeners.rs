//! The sockets at which programs of the machine listen. A load balancer takes such a port only at its published addresses.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};

use families::Family;
use nft::Protocol;

/// The kernel's states of a TCP listener and of a UDP socket without a peer.
const LISTENING: &str = "0A";
const UNCONNECTED: &str = "07";

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct HostListeners(pub BTreeSet<(Protocol, SocketAddr)>);

impl HostListeners {
    /// Reads those of the calling thread's network namespace.
    pub fn read() -> Self {
        let tcp = ["tcp", "tcp6"].into_iter().flat_map(|file| {
            // Listeners come first, and a busy machine has very many connections behind them.
            rows(file).map_while(|row| Some((Protocol::Tcp, local_address(&row, LISTENING)?)))
        });
        let udp = ["udp", "udp6"].into_iter().flat_map(rows);
        Self(tcp.chain(udp.filter_map(|row| Some((Protocol::Udp, local_address(&row, UNCONNECTED)?)))).collect())
    }

    /// The addresses at which a port is taken; `None` if it is taken at all of them. A socket at `::` may serve IPv4 too.
    pub fn addresses(&self, family: Family, protocol: Protocol, port: u16) -> Option<Vec<IpAddr>> {
        let sockets = self.0.iter().filter(|(own, socket)| *own == protocol && socket.port() == port);
        let counts = |address: &IpAddr| family.includes(*address) || address.is_ipv6() && address.is_unspecified();
        let addresses = sockets.map(|(_, socket)| socket.ip()).filter(counts);
        addresses.map(|address| (!address.is_unspecified()).then_some(address)).collect()
    }
}

fn rows(file: &str) -> impl Iterator<Item = String> + use<> {
    // A kernel without IPv6 lacks two of the files.
    let file = File::open(format!("/proc/thread-self/net/{file}"));
    file.into_iter().flat_map(|file| BufReader::new(file).lines().map_while(Result::ok).skip(1))
}

/// The address of a socket that has this state. The kernel prints it as words of 32 bits, in the machine's byte order.
fn local_address(row: &str, state: &str) -> Option<SocketAddr> {
    let mut columns = row.split_whitespace();
    let (words, port) = columns.nth(1)?.split_once(':')?;
    columns.nth(1).filter(|found| *found == state)?;
    let word = |at: usize| Some(u32::from_str_radix(words.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..words.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let address = match bytes.first_chunk::<16>() {
        Some(ipv6) => IpAddr::from(*ipv6).to_canonical(),
        None => IpAddr::from(*bytes.first_chunk::<4>()?),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn ports_are_taken_where_a_program_listens() {
        if !netns::privileged() {
            return;
        }
        let listeners = netns::Space::new("listeners").within(|| {
            let _tcp = ["127.0.0.1:1", "[::1]:1", "0.0.0.0:2", "[::]:3"].map(|at| TcpListener::bind(at).unwrap());
            let _udp = UdpSocket::bind("127.0.0.53:4").unwrap();
            HostListeners::read()
        });
        for (protocol, port, expected) in [
            (Protocol::Tcp, 1, "[Some([127.0.0.1]), Some([::1])]"),
            (Protocol::Tcp, 2, "[None, Some([])]"),
            (Protocol::Tcp, 3, "[None, None]"),
            (Protocol::Tcp, 4, "[Some([]), Some([])]"),
            (Protocol::Udp, 4, "[Some([127.0.0.53]), Some([])]"),
        ] {
            assert_eq!(
                format!("{:?}", Family::BOTH.map(|family| listeners.addresses(family, protocol, port))),
                expected
            );
        }
    }
}
