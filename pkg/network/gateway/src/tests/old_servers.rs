//! Unusual messages that nginx accepts.

use std::net::Ipv4Addr;

use gateway_proxy::backend::BackendProtocol;
use http::StatusCode;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::read_head;
use super::servers::{Gateway, Wire, fetch, get};

/// A gateway whose endpoint sends `answer` without a look at the request.
async fn gateway_to(answer: String) -> Gateway {
    let gateway = Gateway::start();
    let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    gateway.route_to(&[server.local_addr().unwrap()], BackendProtocol::Http1);
    tokio::spawn(async move {
        let mut stream = server.accept().await.unwrap().0;
        stream.write_all(answer.as_bytes()).await.unwrap();
        read_head(&mut stream).await;
    });
    gateway
}

#[tokio::test]
async fn sloppy_answers_reach_the_client() {
    for answer in [
        "HTTP/1.1 200\nContent-Length: 2\n\nok",
        "HTTP/1.1 200.1 OK\r\n\r\nok",
        "HTTP/1.1  200  OK\r\n\r\nok",
        "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
        "HTTP/1.1 200 OK\r\nServer : camera\r\nFolded: a\r\n b\r\nnonsense\r\n(a): b\r\n\r\nok",
    ] {
        let response = fetch(gateway_to(answer.to_owned()).await.http, Wire::Http1, None, get("/")).await;
        assert_eq!((response.status(), &response.body()[..]), (StatusCode::OK, &b"ok"[..]), "{answer}");
    }
}

#[tokio::test]
async fn heads_may_have_many_lines() {
    let lines = "a: b\r\n".repeat(2000);
    let gateway = gateway_to(format!("HTTP/1.1 200 OK\r\n{lines}\r\n")).await;
    let mut client = TcpStream::connect(gateway.http).await.unwrap();
    client.write_all(format!("GET / HTTP/1.1\r\nHost: a\r\n{lines}\r\n").as_bytes()).await.unwrap();
    assert!(read_head(&mut client).await.contains(&lines));
}
