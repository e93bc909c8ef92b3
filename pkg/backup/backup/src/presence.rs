//! What a connection attempt shows about another machine.
//!
//! A stopped service leaves its pods running. So a refused connection, which only a running kernel sends, must not count as
//! a machine that is off.

use std::io::{self, ErrorKind};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

/// Long enough for the kernel to repeat a lost first packet.
const DIAL_LIMIT: Duration = Duration::from_millis(1200);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Presence {
    /// The machine is off or cut off. Only the administrator knows which.
    Silent,
    /// The machine is on, but nothing listens at the port.
    Refuses,
    Listens,
}

impl Presence {
    /// Tries `address`, a host with a port. Blocks for about a second if that is silent.
    pub fn at(address: &str) -> Self {
        let addresses = address.to_socket_addrs().into_iter().flatten();
        let attempts = addresses.map(|address| TcpStream::connect_timeout(&address, DIAL_LIMIT).map(drop));
        attempts.map(Self::after).max().unwrap_or(Self::Silent)
    }

    fn after(attempt: io::Result<()>) -> Self {
        match attempt.map_err(|error| error.kind()) {
            Ok(()) => Self::Listens,
            Err(ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset) => Self::Refuses,
            Err(_) => Self::Silent,
        }
    }

    pub fn is_machine_on(self) -> bool {
        self != Self::Silent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_shows_that_the_machine_is_on() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let connection = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert_eq!(Presence::at(&listener.local_addr().unwrap().to_string()), Presence::Listens);
        // The connection keeps other programs from listening at its port.
        assert_eq!(Presence::at(&connection.local_addr().unwrap().to_string()), Presence::Refuses);

        for kind in [ErrorKind::TimedOut, ErrorKind::HostUnreachable, ErrorKind::NetworkUnreachable] {
            assert!(!Presence::after(Err(kind.into())).is_machine_on(), "{kind}");
        }
        assert_eq!(Presence::at(""), Presence::Silent);
    }
}
