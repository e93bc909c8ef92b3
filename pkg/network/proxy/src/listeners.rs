//! The sockets at which programs of the machine listen. A load balancer takes such a port only at its published addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use component_base::sockets;
use families::Family;
use nft::Protocol;
use procfs::ProcResult;
use procfs::net::{TcpState, UdpState};

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct HostListeners(pub BTreeSet<(Protocol, SocketAddr)>);

impl HostListeners {
    /// Reads those of the calling thread's network namespace.
    pub fn read() -> ProcResult<Self> {
        let tcp = sockets::tcp()?.into_iter().filter(|socket| socket.state == TcpState::Listen);
        // The kernel calls a UDP socket without a peer closed.
        let udp = sockets::udp()?.into_iter().filter(|socket| socket.state == UdpState::Close);
        let all = tcp
            .map(|socket| (Protocol::Tcp, socket.local_address))
            .chain(udp.map(|socket| (Protocol::Udp, socket.local_address)));
        Ok(Self(all.map(|(protocol, at)| (protocol, SocketAddr::new(at.ip().to_canonical(), at.port()))).collect()))
    }

    /// The addresses at which a port is taken; `None` if it is taken at all of them. A socket at `::` may serve IPv4 too.
    pub fn addresses(&self, family: Family, protocol: Protocol, port: u16) -> Option<Vec<IpAddr>> {
        let sockets = self.0.iter().filter(|(own, socket)| *own == protocol && socket.port() == port);
        let counts = |address: &IpAddr| family.includes(*address) || address.is_ipv6() && address.is_unspecified();
        let addresses = sockets.map(|(_, socket)| socket.ip()).filter(counts);
        addresses.map(|address| (!address.is_unspecified()).then_some(address)).collect()
    }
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
            HostListeners::read().unwrap()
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
