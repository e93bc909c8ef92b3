//! Every Ingress controller redirects to HTTPS on port 443. Where the host has another port for that, the relay of port 80
//! puts it into the redirect.
//!
//! It changes only the head of the response that directly follows a request, and only a location on that request's host.
//! All other bytes pass as they are, so the port may carry any protocol.

use std::io;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

const CHUNK_BYTES: usize = 16 << 10;
const HEADERS_MAX: usize = 100;

pub(super) async fn carry(mut client: TcpStream, mut node: TcpStream, https_port: u16) -> io::Result<()> {
    let (from_client, to_client) = client.split();
    let (from_node, to_node) = node.split();
    let asked_host = Mutex::new(None);
    let requests = copy(from_client, to_node, |chunk| {
        if let Some(host) = host_of_request(chunk) {
            *asked_host.lock() = Some(host);
        }
        None
    });
    let responses = copy(from_node, to_client, |chunk| with_port(chunk, &asked_host.lock().take()?, https_port));
    tokio::try_join!(requests, responses).map(drop)
}

async fn copy(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    replace: impl Fn(&[u8]) -> Option<Vec<u8>>,
) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let size = from.read(&mut buffer).await?;
        if size == 0 {
            return to.shutdown().await;
        }
        to.write_all(replace(&buffer[..size]).as_deref().unwrap_or(&buffer[..size])).await?;
    }
}

fn header<'a>(headers: &[httparse::Header<'a>], name: &str) -> Option<&'a str> {
    str::from_utf8(headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?.value).ok()
}

fn host_of_request(chunk: &[u8]) -> Option<String> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    httparse::Request::new(&mut headers).parse(chunk).ok()?;
    Some(header(&headers, "host")?.split(':').next()?.to_lowercase())
}

fn with_port(chunk: &[u8], host: &str, port: u16) -> Option<Vec<u8>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    httparse::Response::new(&mut headers).parse(chunk).ok()?;
    let path = header(&headers, "location")?.strip_prefix("https://")?.strip_prefix(host)?;
    if !path.is_empty() && !path.starts_with(['/', '?']) {
        return None;
    }

    let (before, after) = chunk.split_at(path.as_ptr().addr() - chunk.as_ptr().addr());
    Some([before, format!(":{port}").as_bytes(), after].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_redirect_to_the_same_host_gets_the_port() {
        let host = host_of_request(b"GET / HTTP/1.1\r\nHost: web.localhost:8080\r\n\r\n").unwrap();
        let response = |url: &str| format!("HTTP/1.1 308 Moved\r\nLocation: {url}\r\n\r\nbody").into_bytes();
        let changed = with_port(&response("https://web.localhost/a"), &host, 8443);
        assert_eq!(changed, Some(response("https://web.localhost:8443/a")));
        for url in ["https://login.test/", "https://web.localhost.test/", "https://web.localhost:1/", "/a"] {
            assert_eq!(with_port(&response(url), &host, 8443), None, "{url}");
        }
    }
}
