//! Tells a firewall that has begun to drop pings from a dead machine: the machine behind it still accepts TCP connections.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

/// Pings are blocked if the peer has accepted this many connections in a row and answered no ping meanwhile. With the first
/// missed ping, that takes one round less than the verdict that it is unreachable.
const CONNECTIONS: u32 = 3;
/// A connection may take this many rounds.
const ROUNDS: u32 = 3;
/// At most this many peers are tried at a time.
const PEERS_MAX: usize = 128;

struct ConnectionTrial {
    socket: OwnedFd,
    rounds: u32,
    /// The number of connections that the peer has accepted before this one.
    accepted: u32,
}

#[derive(Default)]
pub struct BlockedPings(HashMap<IpAddr, ConnectionTrial>);

impl BlockedPings {
    /// Returns the peers whose pings are blocked. `port_of` gives an open port of each peer that is worth a trial.
    pub fn end_round(
        &mut self,
        asked: &HashSet<IpAddr>,
        answered: &HashSet<IpAddr>,
        port_of: impl Fn(IpAddr) -> Option<u16>,
    ) -> Vec<IpAddr> {
        let begin = |address: IpAddr, accepted| {
            let socket = begin_connection(SocketAddr::new(address, port_of(address)?))?;
            Some((address, ConnectionTrial { socket, rounds: 1, accepted }))
        };

        let mut blocked = Vec::new();
        for (address, trial) in std::mem::take(&mut self.0) {
            // A refusal proves nothing, as a router may have sent it.
            match net::getpeername(&trial.socket) {
                _ if answered.contains(&address) => {}
                Ok(_) if trial.accepted + 1 == CONNECTIONS => blocked.push(address),
                Ok(_) => self.0.extend(begin(address, trial.accepted + 1)),
                Err(_) if trial.rounds < ROUNDS => {
                    self.0.insert(address, ConnectionTrial { rounds: trial.rounds + 1, ..trial });
                }
                Err(_) => {}
            }
        }

        for address in asked.difference(answered) {
            if self.0.len() < PEERS_MAX && !self.0.contains_key(address) && !blocked.contains(address) {
                self.0.extend(begin(*address, 0));
            }
        }
        blocked
    }
}

fn begin_connection(target: SocketAddr) -> Option<OwnedFd> {
    let family = if target.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket =
        net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None).ok()?;
    matches!(net::connect(&socket, &target), Ok(()) | Err(rustix::io::Errno::INPROGRESS)).then_some(socket)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn pings_are_blocked_if_only_connections_get_through() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = listener.local_addr().unwrap();
        let peer = HashSet::from([target.ip()]);
        let nobody = HashSet::new();
        let mut trials = BlockedPings::default();

        let mut open = Vec::new();
        for (round, answers) in [false, false, true, false, false, false].into_iter().enumerate() {
            let blocked = trials.end_round(&peer, if answers { &peer } else { &nobody }, |_| Some(target.port()));
            assert!(blocked.is_empty(), "round {round}");
            if !answers {
                open.push(listener.accept().unwrap());
            }
        }
        assert_eq!(trials.end_round(&peer, &nobody, |_| Some(target.port())), [target.ip()]);

        // Nothing can listen on port 0.
        assert!((0..20).all(|_| trials.end_round(&peer, &nobody, |_| Some(0)).is_empty()));
    }
}
