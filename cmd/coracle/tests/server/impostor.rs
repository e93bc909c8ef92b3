//! A join at an address where another program answers, with a CA of its own.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, mpsc};

use pki::{CertificateAuthority, Sans};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::running::{CONFIG, Server, until};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// Reports the head of the request, and answers it with the CA.
fn answer(stream: TcpStream, tls: Arc<ServerConfig>, ca_pem: &str, heard: &mpsc::Sender<String>) -> io::Result<()> {
    let mut stream = StreamOwned::new(ServerConnection::new(tls).unwrap(), stream);
    let head = BufReader::new(&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    heard.send(Vec::from_iter(head).join("\n")).map_err(io::Error::other)?;
    write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{ca_pem}", ca_pem.len())
}

#[tokio::test]
async fn an_impostor_gets_no_short_token() {
    let authority = CertificateAuthority::generate("impostor").unwrap();
    let sans = Sans { hostnames: Vec::new(), ips: vec![Ipv4Addr::LOCALHOST.into()] };
    let identity = pki::TlsIdentity::new(&authority.issue_server("impostor", &[], &sans).unwrap()).unwrap();
    let mut tls = pki::tls::api_server_config(&identity).unwrap();
    // Without a negotiation, clients speak HTTP/1.1.
    tls.alpn_protocols.clear();
    let tls = Arc::new(tls);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let (heard, heads) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // The joiner may hang up at any time.
            let _ = answer(stream, tls.clone(), &authority.cert_pem(), &heard);
        }
    });

    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(CONFIG), format!("server: {url}\ntoken: {TOKEN}\n")).unwrap();
    let joiner = Server::start_with(directory.path(), &directory.path().join("data"), &["--disable-agent"]);
    until("the refusal", async || joiner.log().contains("does not prove that it knows this token")).await;

    let heads = Vec::from_iter(heads.try_iter()).join("\n").to_lowercase();
    assert!(heads.contains("/cacerts") && !heads.contains("authorization") && !heads.contains(TOKEN), "{heads}");
}
