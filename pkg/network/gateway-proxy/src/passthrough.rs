//! Finds the host that a TLS client asks for, and leaves its first message in the socket for a pod to read.

use std::io::{self, ErrorKind};

use rustix::net::RecvFlags;
use rustls::server::Acceptor;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// One record of TLS. The first messages of browsers have 2 kB.
const HELLO_MAX: usize = (16 << 10) + 5;

/// `None` if the client names no host, or sends anything else than TLS.
pub async fn peek_server_name(stream: &TcpStream) -> io::Result<Option<String>> {
    let mut buffer = vec![0; HELLO_MAX];
    loop {
        let is_closed = stream.ready(Interest::READABLE).await?.is_read_closed();
        // After `WouldBlock`, tokio waits until more arrives, although the socket is not empty.
        let peeked = stream.try_io(Interest::READABLE, || {
            let (length, _) = rustix::net::recv(stream, &mut buffer[..], RecvFlags::PEEK)?;
            match server_name(&buffer[..length]) {
                None if !is_closed && length < HELLO_MAX => Err(ErrorKind::WouldBlock.into()),
                name => Ok(name.flatten()),
            }
        });
        match peeked {
            Err(error) if error.kind() == ErrorKind::WouldBlock && !is_closed => {}
            peeked => return peeked,
        }
    }
}

/// `None` while the message is incomplete.
fn server_name(mut bytes: &[u8]) -> Option<Option<String>> {
    let mut acceptor = Acceptor::default();
    while !bytes.is_empty() {
        let Ok(_) = acceptor.read_tls(&mut bytes) else { return Some(None) };
        match acceptor.accept() {
            Ok(None) => {}
            Ok(Some(accepted)) => return Some(accepted.client_hello().server_name().map(str::to_ascii_lowercase)),
            Err(_) => return Some(None),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_message_in_two_parts_stays_in_the_socket() {
        let config = pki::tls::unverified_client().unwrap().with_no_client_auth();
        let mut hello = Vec::new();
        let mut session = rustls::ClientConnection::new(config.into(), "a.example".try_into().unwrap()).unwrap();
        session.write_tls(&mut hello).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (rest, expected) in [(&hello[40..], Some("a.example")), (&[], None)] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (mut server, _) = listener.accept().await.unwrap();
            client.write_all(&hello[..40]).await.unwrap();
            server.readable().await.unwrap();
            assert!(peek_server_name(&server).now_or_never().is_none());
            client.write_all(rest).await.unwrap();
            drop(client);
            assert_eq!(peek_server_name(&server).await.unwrap().as_deref(), expected);
            assert_eq!(server.read_to_end(&mut Vec::new()).await.unwrap(), 40 + rest.len());
        }
    }
}
