//! The server on the network: TLS, client certificates, tokens, HTTP/2 and HTTP/1.1, shutdown.

use api_fixture::{Api, MAPS, PATIENCE};
use apiserver::ConnectionLimits;
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Empty, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::ServerName;
use std::sync::Arc;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::limits::{rest, serve};

pub async fn connect(api: &Api, port: u16, alpn: &[u8], certificate: bool) -> TlsStream<TcpStream> {
    let mut tls = if certificate {
        let leaf = api.pki.client_ca().issue_client("carol", &["system:masters"]).unwrap();
        api.pki.client_config(&leaf).unwrap()
    } else {
        pki::tls::client_config(pki::tls::roots([api.pki.server_ca().cert()]).unwrap(), None).unwrap()
    };
    tls.alpn_protocols = vec![alpn.to_vec()];
    let tcp = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    TlsConnector::from(Arc::new(tls)).connect(name, tcp).await.unwrap()
}

fn request(path: &str, token: &str) -> Request<Empty<Bytes>> {
    let mut builder = Request::get(format!("https://localhost{path}")).header("host", "localhost");
    if !token.is_empty() {
        builder = builder.header("authorization", format!("Bearer {token}"));
    }
    builder.body(Empty::new()).unwrap()
}

#[tokio::test]
async fn both_protocols_support_certificates_and_tokens() {
    let api = Api::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = api.server.clone();
    let serving = tokio::spawn(async move { server.serve(listener).await });

    let stream = connect(&api, port, b"h2", true).await;
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let (mut h2, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let answer = h2.send_request(request(MAPS, "")).await.unwrap();
    assert_eq!(answer.status(), 200, "the certificate identifies the user");
    answer.into_body().collect().await.unwrap();

    let stream = connect(&api, port, b"http/1.1", false).await;
    let (mut h1, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    for (path, token, code) in [
        ("/livez", "", 200),
        ("/version", "", 200),
        (MAPS, "", 401),
        (MAPS, "wrong", 401),
        (MAPS, "bob-token", 403),
        (MAPS, "admin-token", 200),
    ] {
        let answer = h1.send_request(request(path, token)).await.unwrap();
        assert_eq!(answer.status(), code, "{path} {token}");
        answer.into_body().collect().await.unwrap();
        h1.ready().await.unwrap();
    }

    // A running watch ends cleanly, then the server.
    let watch = h2.send_request(request(&format!("{MAPS}?watch=1"), "")).await.unwrap();
    api.shutdown.trigger();
    let ended = tokio::time::timeout(PATIENCE, watch.into_body().collect()).await.unwrap();
    assert!(ended.is_ok());
    drop((h1, h2));
    tokio::time::timeout(PATIENCE, serving).await.unwrap().unwrap().unwrap();
}

/// Clients reuse connections: the rest of a refused request must not be mistaken for the next one.
#[tokio::test]
async fn an_unread_body_leaves_the_connection_usable() {
    let api = Api::start().await;
    let port = serve(&api, ConnectionLimits::default()).await;
    let stream = connect(&api, port, b"http/1.1", true).await;
    let (mut h1, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    for (path, size) in [("/api/v1/none", 2), ("/apis/none/v1/nones", 200_000), ("/version", 10)] {
        let post = Request::post(path).header("host", "localhost").body(Full::<Bytes>::from(vec![b' '; size])).unwrap();
        let refused = h1.send_request(post).await.unwrap();
        assert!(matches!(refused.status().as_u16(), 404 | 405), "{path}");
        assert_eq!(refused.headers().get("connection"), None);
        refused.into_body().collect().await.unwrap();
        h1.ready().await.expect("the connection remains open");
    }
    // If the rest is too long to skip, or the client waits before sending it, the connection is closed.
    for head in ["content-length: 300000", "content-length: 2\r\nexpect: 100-continue"] {
        let mut stream = connect(&api, port, b"http/1.1", true).await;
        stream.write_all(format!("POST /api/v1/none HTTP/1.1\r\nhost: x\r\n{head}\r\n\r\n").as_bytes()).await.unwrap();
        let answer = rest(&mut stream).await;
        assert!(answer.starts_with("HTTP/1.1 404 ") && answer.contains("connection: close\r\n"), "{answer}");
    }
}

#[tokio::test]
async fn a_certificate_of_another_authority_gets_401() {
    use tokio::io::AsyncWriteExt as _;
    let api = Api::start().await;
    let port = crate::limits::serve(&api, apiserver::ConnectionLimits::default()).await;
    let stranger =
        pki::CertificateAuthority::generate("elsewhere").unwrap().issue_client("admin", &["system:masters"]).unwrap();
    let mut tls = api.pki.client_config(&stranger).unwrap();
    tls.alpn_protocols.clear();
    let tls = TlsConnector::from(Arc::new(tls));
    let tcp = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let mut stream = tls.connect(ServerName::try_from("localhost").unwrap(), tcp).await.unwrap();
    stream.write_all(b"GET /api/v1/secrets HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
    let answer = crate::limits::rest(&mut stream).await;
    assert!(answer.starts_with("HTTP/1.1 401 "), "{answer}");
}
