//! TCP listeners for both address families.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, sockopt};
use tokio::net::TcpListener;

/// Connections that wait to be accepted. The kernel lowers it to `net.core.somaxconn`.
const BACKLOG: i32 = 4096;

/// Listens on `address`. An unspecified address stands for all addresses of this machine, IPv4 and IPv6, as in
/// Kubernetes' own programs. IPv4 clients then have addresses like `::ffff:192.0.2.1`; see `IpAddr::to_canonical`.
///
/// # Errors
///
/// Those of `bind`, such as `AddrInUse`.
pub async fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return TcpListener::bind(address).await;
    }
    match listen_on_both(address.port()) {
        // IPv6 is disabled on this machine.
        Err(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL) => TcpListener::bind(address).await,
        Err(error) => Err(error.into()),
        Ok(listener) => TcpListener::from_std(listener),
    }
}

fn listen_on_both(port: u16) -> Result<std::net::TcpListener, Errno> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::INET6, SocketType::STREAM, flags, Some(ipproto::TCP))?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_ipv6_v6only(&socket, false)?;
    rustix::net::bind(&socket, &SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)))?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn an_unspecified_address_serves_both_families() {
        for any in ["0.0.0.0:0", "[::]:0"] {
            let listener = listen(any.parse().unwrap()).await.unwrap();
            let port = listener.local_addr().unwrap().port();
            for own in [Ipv4Addr::LOCALHOST.into(), std::net::IpAddr::from(Ipv6Addr::LOCALHOST)] {
                let client = TcpStream::connect((own, port)).await.unwrap();
                let (_, peer) = listener.accept().await.unwrap();
                assert_eq!(peer.ip().to_canonical(), client.local_addr().unwrap().ip());
            }
            let taken = listen(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))).await.unwrap_err();
            assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
        }
    }
}
