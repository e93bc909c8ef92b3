//! Finds the user at the other end of a connection over the loopback, in the kernel's tables of sockets.
//! See <https://docs.kernel.org/networking/proc_net_tcp.html>.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;

/// `None` if no process of this machine holds the client's socket.
pub(super) fn user_of(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let (SocketAddr::V4(client), SocketAddr::V4(server)) = (client, server) else { return None };
    let plain = [client, server].map(|end| as_in_table(&end.ip().octets(), end.port()));
    // A socket of IPv6 can connect to an address of IPv4.
    let mapped = [client, server].map(|end| as_in_table(&end.ip().to_ipv6_mapped().octets(), end.port()));
    user_in("/proc/net/tcp", &plain).or_else(|| user_in("/proc/net/tcp6", &mapped))
}

fn as_in_table(octets: &[u8], port: u16) -> String {
    let words = octets.as_chunks().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    format!("{}:{port:04X}", String::from_iter(words))
}

fn user_in(table: &str, ends: &[String; 2]) -> Option<u32> {
    let mut rows = BufReader::new(File::open(table).ok()?).lines().map_while(Result::ok);
    rows.find_map(|row| match Vec::from_iter(row.split_whitespace())[..] {
        // A socket that its process has closed has no inode, and seems to be root's.
        [_, local, remote, _, _, _, _, user, _, inode, ..] if *ends == [local, remote] && inode != "0" => {
            user.parse().ok()
        }
        _ => None,
    })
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
