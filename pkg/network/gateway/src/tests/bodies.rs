//! Bodies of requests, as they are on the wire.

use std::sync::Arc;

use gateway_proxy::backend::{Backend, BackendProtocol, Endpoints};
use gateway_proxy::rule::{RequestLimits, Rule};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::servers::{Gateway, serve_echo};

async fn exchange(gateway: &Gateway, method: &str, rest: &str) -> String {
    let mut stream = TcpStream::connect(gateway.http).await.unwrap();
    stream
        .write_all(format!("{method} / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{rest}").as_bytes())
        .await
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn a_chunked_body_of_a_get_request_arrives() {
    let gateway = Gateway::start();
    gateway.route_to(&[serve_echo("one", BackendProtocol::Http1).await], BackendProtocol::Http1);
    let response = exchange(&gateway, "GET", "Transfer-Encoding: chunked\r\n\r\n7\r\ncontent\r\n0\r\n\r\n").await;
    assert!(response.contains("7\r\ncontent\r\n"), "{response}");
}

#[tokio::test]
async fn a_body_above_the_limit_gets_413_with_and_without_a_length() {
    let gateway = Gateway::start();
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend = Backend::default();
    backend.set(Endpoints { addresses: vec![silent.local_addr().unwrap()], ..Endpoints::default() });
    let limits = RequestLimits { body_size: Some(6), ..RequestLimits::default() };
    gateway.route_by(Rule { limits, ..Rule::to(Arc::new(backend)) });
    for body in ["Content-Length: 7\r\n\r\ncontent", "Transfer-Encoding: chunked\r\n\r\n7\r\ncontent\r\n0\r\n\r\n"] {
        let response = exchange(&gateway, "POST", body).await;
        assert!(response.starts_with("HTTP/1.1 413"), "{response}");
    }
}
