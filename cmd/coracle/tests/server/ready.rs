//! A server that reports ready can be used.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Instant;

use rustls::{ClientConnection, StreamOwned};
use testkit::HANG_LIMIT;

use crate::running::{CONFIG, Server};

/// Asks without the kubeconfig, as scripts do.
fn is_ready(port: u16) -> Option<bool> {
    let config = pki::tls::unverified_client().unwrap().with_no_client_auth();
    let session = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let mut stream = StreamOwned::new(session, TcpStream::connect(("127.0.0.1", port)).ok()?);
    stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").ok()?;
    let mut head = [0; 12];
    stream.read_exact(&mut head).ok()?;
    Some(head.ends_with(b"200"))
}

#[test]
fn a_ready_server_has_written_its_kubeconfig() {
    let directory = tempfile::tempdir().unwrap();
    File::create(directory.path().join(CONFIG)).unwrap();
    let server = Server::start(directory.path(), &directory.path().join("data"));
    // Without pauses, to meet the first moment of readiness.
    let started = Instant::now();
    while is_ready(server.port) != Some(true) {
        assert!(started.elapsed() < HANG_LIMIT, "it never became ready");
    }
    assert!(directory.path().join("kubeconfig").exists());
}
