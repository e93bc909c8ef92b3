//! Finds the user at the other end of a connection over the loopback, in the kernel's tables of sockets.

use std::net::SocketAddr;

/// `None` if no process of this machine holds the client's socket.
pub(super) fn user_of(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let sockets = component_base::sockets::tcp().ok()?;
    // A socket that its process has closed has no inode, and seems to be root's.
    let mut open = sockets.iter().filter(|socket| socket.inode != 0);
    let own = open.find(|socket| [socket.local_address, socket.remote_address].map(canonical) == [client, server])?;
    Some(own.uid)
}

/// A socket of IPv6 can connect to an address of IPv4.
fn canonical(end: SocketAddr) -> SocketAddr {
    SocketAddr::new(end.ip().to_canonical(), end.port())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_client_has_a_user_only_until_it_closes_its_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let client = TcpStream::connect(server).unwrap();
        let (_accepted, address) = listener.accept().unwrap();
        assert_eq!(user_of(address, server), Some(rustix::process::geteuid().as_raw()));

        drop(client);
        assert_eq!(user_of(address, server), None);
    }
}
