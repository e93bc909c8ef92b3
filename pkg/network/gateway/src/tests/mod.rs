//! The gateway between clients and servers of this process, over loopback.

mod api;
mod bodies;
mod cluster;
pub mod conformance;
mod old_servers;
mod servers;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use client::ObjectKey;
use futures::channel::mpsc;
use futures::{StreamExt as _, stream};
use gateway_proxy::backend::BackendProtocol;
use gateway_proxy::types::Secret;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Version};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use k8s_openapi::ByteString;
use pki::{CertificateAuthority, Sans};
use reachability::UnreachablePeers;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Barrier;

use self::servers::{Gateway, Wire, empty, fetch, get, serve_echo};

fn config(informers: client::Informers, has_pool: bool) -> crate::Config {
    crate::Config {
        node: "server".to_owned(),
        has_pool,
        wants_load_balancer: true,
        trusted_proxies: crate::TrustedProxies {
            by_headers: vec!["127.0.0.1/32".parse().unwrap()],
            ..Default::default()
        },
        ..crate::Config::unpublished(informers)
    }
}

/// An address of loopback that refuses connections until the gateway listens there. While the socket exists, the kernel
/// does not offer its port to other tests.
fn closed_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// Reads the head of an HTTP/1 message, in lower case.
async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap().to_ascii_lowercase()
}

#[tokio::test]
async fn requests_reach_their_backend_over_every_protocol() {
    let gateway = Gateway::start();
    for protocol in [BackendProtocol::Http1, BackendProtocol::Http2, BackendProtocol::Https] {
        let echo = serve_echo("echo", protocol).await;
        gateway.route_to(&[echo], protocol);
        let tls = servers::trust_anyone();
        let ways = [
            (gateway.http, Wire::Http1, None, "http"),
            (gateway.http, Wire::Http2, None, "http"),
            (gateway.https, Wire::Http1, Some(tls.clone()), "https"),
            (gateway.https, Wire::Http2, Some(tls), "https"),
        ];
        for (address, wire, tls, scheme) in ways {
            let request = Request::post("http://web.example/a?b=c").header("x-forwarded-for", "192.0.2.1");
            let request = request.body(Full::new(Bytes::from_static(b"hello"))).unwrap();
            let response = fetch(address, wire, tls, request).await;
            assert_eq!((response.status(), &response.body()[..]), (StatusCode::OK, &b"hello"[..]), "{scheme} {wire:?}");
            let seen =
                |name: &str| response.headers().get(format!("seen-{name}")).and_then(|value| value.to_str().ok());
            let facts = ["target", "host", "x-forwarded-for", "x-forwarded-proto", "x-forwarded-host"].map(seen);
            let expected = ["/a?b=c", "web.example", "127.0.0.1", scheme, "web.example"].map(Some);
            assert_eq!(facts, expected, "{scheme} {wire:?} to {protocol:?}");
        }
    }
}

#[tokio::test]
async fn a_request_that_waits_for_a_dead_node_goes_to_another() {
    let gateway = Gateway::start();
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let dead = silent.local_addr().unwrap();
    gateway.route_to(&[dead, serve_echo("echo", BackendProtocol::Http1).await], BackendProtocol::Http1);
    let dying = async {
        let (mut stream, _) = silent.accept().await.unwrap();
        read_head(&mut stream).await;
        gateway.peers.set(UnreachablePeers::new([dead.to_string()], []));
        stream
    };
    let (response, _open) = tokio::join!(fetch(gateway.http, Wire::Http1, None, get("/")), dying);
    assert_eq!(response.status(), StatusCode::OK);
}

#[tokio::test]
async fn a_gateway_that_stops_tells_clients_to_connect_again() {
    let gateway = Gateway::start();
    gateway.route_to(&[serve_echo("echo", BackendProtocol::Http1).await], BackendProtocol::Http1);
    gateway.proxy.send_clients_away();
    assert_eq!(fetch(gateway.http, Wire::Http1, None, get("/")).await.headers()["connection"], "close");
}

#[tokio::test]
async fn requests_without_an_endpoint_get_a_clear_status() {
    let gateway = Gateway::start();
    let (_closed, closed) = closed_port();
    let status = async || fetch(gateway.http, Wire::Http1, None, get("/")).await.status();
    assert_eq!(status().await, StatusCode::NOT_FOUND);
    for protocol in [BackendProtocol::Http1, BackendProtocol::Http2] {
        gateway.route_to(&[], protocol);
        assert_eq!(status().await, StatusCode::SERVICE_UNAVAILABLE);
        gateway.route_to(&[closed], protocol);
        assert_eq!(status().await, StatusCode::BAD_GATEWAY);
    }
}

#[tokio::test]
async fn endpoints_take_turns_and_replace_each_other() {
    let gateway = Gateway::start();
    let (_closed, closed) = closed_port();
    for protocol in [BackendProtocol::Http1, BackendProtocol::Http2] {
        let addresses = [serve_echo("a", protocol).await, closed, serve_echo("b", protocol).await];
        gateway.route_to(&addresses, protocol);
        let mut served = Vec::new();
        for _ in 0..6 {
            let request = Request::post("http://web.example/").body(Full::new(Bytes::from_static(b"once"))).unwrap();
            let response = fetch(gateway.http, Wire::Http1, None, request).await;
            assert_eq!(&response.body()[..], b"once");
            served.push(response.headers()["served-by"].to_str().unwrap().to_owned());
        }
        // The second turn is that of the closed port, for which the others step in alternately.
        assert_eq!(served.concat(), "abbaab");
    }
}

#[tokio::test]
async fn a_backend_with_http_1_0_does_not_slow_clients_down() {
    let gateway = Gateway::start();
    let old = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    gateway.route_to(&[old.local_addr().unwrap()], BackendProtocol::Http1);
    let serving = async {
        let mut stream = old.accept().await.unwrap().0;
        read_head(&mut stream).await;
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nold").await.unwrap();
    };
    let (response, ()) = tokio::join!(fetch(gateway.http, Wire::Http1, None, get("/")), serving);
    assert_eq!((response.version(), &response.body()[..]), (Version::HTTP_11, &b"old"[..]));
}

#[tokio::test]
async fn a_connection_to_an_endpoint_is_kept_until_the_endpoint_closes_it() {
    let gateway = Gateway::start();
    let endpoint = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    gateway.route_to(&[endpoint.local_addr().unwrap()], BackendProtocol::Http1);
    let serving = async {
        for requests in [3, 1] {
            let mut stream = endpoint.accept().await.unwrap().0;
            for _ in 0..requests {
                read_head(&mut stream).await;
                stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await.unwrap();
            }
        }
    };
    let asking = async {
        for _ in 0..4 {
            assert_eq!(fetch(gateway.http, Wire::Http1, None, get("/")).await.body(), "ok");
        }
    };
    tokio::join!(serving, asking);
}

#[tokio::test]
async fn websockets_pass_through() {
    let gateway = Gateway::start();
    gateway.route_to(&[serve_echo("echo", BackendProtocol::Http1).await], BackendProtocol::Http1);
    let mut socket = TcpStream::connect(gateway.http).await.unwrap();
    let head = "GET /chat HTTP/1.1\r\nHost: web.example\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    socket.write_all(head.as_bytes()).await.unwrap();
    let response = read_head(&mut socket).await;
    assert!(response.starts_with("http/1.1 101 ") && response.contains("upgrade: websocket"), "{response}");
    for text in [b"ping", b"pong"] {
        socket.write_all(text).await.unwrap();
        let mut back = [0; 4];
        socket.read_exact(&mut back).await.unwrap();
        assert_eq!(&back, text);
    }
}

#[tokio::test]
async fn grpc_streams_both_ways_and_ends_with_trailers() {
    let gateway = Gateway::start();
    gateway.route_to(&[serve_echo("echo", BackendProtocol::Http2).await], BackendProtocol::Http2);
    let (sender, receiver) = mpsc::unbounded::<Result<Frame<Bytes>, std::io::Error>>();
    let request = Request::post("http://grpc.example/Echo").header("te", "trailers").body(StreamBody::new(receiver));
    sender.unbounded_send(Ok(Frame::data(Bytes::from_static(b"first")))).unwrap();
    let mut response = servers::send(gateway.http, Wire::Http2, None, request.unwrap()).await.unwrap();
    assert_eq!(response.headers()["seen-te"], "trailers");
    let frame = response.body_mut().frame().await.unwrap().unwrap();
    assert_eq!(frame.into_data().unwrap(), "first");
    // The second message is sent when the first has already come back.
    sender.unbounded_send(Ok(Frame::data(Bytes::from_static(b"second")))).unwrap();
    let status = HeaderMap::from_iter([("grpc-status".parse().unwrap(), HeaderValue::from_static("0"))]);
    sender.unbounded_send(Ok(Frame::trailers(status.clone()))).unwrap();
    drop(sender);
    let rest = response.into_body().collect().await.unwrap();
    assert_eq!(rest.trailers(), Some(&status));
    assert_eq!(rest.to_bytes(), "second");
}

#[tokio::test]
async fn open_requests_finish_after_shutdown() {
    let gateway = Gateway::start();
    gateway.route_to(&[serve_echo("echo", BackendProtocol::Http1).await], BackendProtocol::Http1);
    for wire in [Wire::Http1, Wire::Http2] {
        // An idle connection does not delay the end.
        let _idle = TcpStream::connect(gateway.http).await.unwrap();
        let (sender, receiver) = mpsc::unbounded::<Result<Frame<Bytes>, std::io::Error>>();
        let request = Request::post("http://web.example/").body(StreamBody::new(receiver)).unwrap();
        sender.unbounded_send(Ok(Frame::data(Bytes::from_static(b"before")))).unwrap();
        let mut response = servers::send(gateway.http, wire, None, request).await.unwrap();
        assert_eq!(response.body_mut().frame().await.unwrap().unwrap().into_data().unwrap(), "before");
        if wire == Wire::Http2 {
            gateway.shutdown.trigger();
        }
        sender.unbounded_send(Ok(Frame::data(Bytes::from_static(b"after")))).unwrap();
        drop(sender);
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "after", "{wire:?}");
    }
    assert!(gateway.shutdown.drained(std::time::Duration::from_secs(5)).await);
    assert!(TcpStream::connect(gateway.http).await.is_err());
}

/// A Secret with a new certificate for `web.example`.
fn secret(authority: &CertificateAuthority, version: &str) -> (Arc<Secret>, Vec<u8>) {
    let names = Sans { hostnames: vec!["web.example".into(), "*.apps.example".into()], ips: Vec::new() };
    let leaf = authority.issue_server("web", &[], &names).unwrap();
    let mut secret = Secret::default();
    secret.metadata.resource_version = version.to_owned();
    secret.data.certificate = ByteString(leaf.cert_pem().into_bytes());
    secret.data.key = ByteString(leaf.key_pem().into_bytes());
    (Arc::new(secret), leaf.cert.to_vec())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_is_exchanged_under_load() {
    const CLIENTS: usize = 8;
    let gateway = Gateway::start();
    gateway.route_to(&[serve_echo("echo", BackendProtocol::Http1).await], BackendProtocol::Http1);
    let authority = CertificateAuthority::generate("test").unwrap();
    let (old, old_der) = secret(&authority, "1");
    let (new, new_der) = secret(&authority, "2");
    let hosts = [("web.example".to_owned(), ObjectKey::new("default", "web"))];
    let set = |secret: &Arc<Secret>| gateway.set_certificates(&hosts, |_| Some(secret.clone()));
    set(&old);
    let trust = servers::trust(authority.cert());
    let started = Arc::new(Barrier::new(CLIENTS + 1));
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let address = gateway.https;
            let trust = trust.clone();
            let started = started.clone();
            let old = old_der.clone();
            let new = new_der.clone();
            tokio::spawn(async move {
                // One connection lasts through the exchange; the others begin before, during and after it.
                let mut lasting = servers::connect_http1(address, trust.clone()).await;
                let mut requests = 0;
                loop {
                    let mut fresh = servers::connect_http1(address, trust.clone()).await;
                    for connection in [&mut lasting, &mut fresh] {
                        let response = connection.sender.send_request(get("/")).await.unwrap();
                        assert_eq!(response.status(), StatusCode::OK);
                        response.into_body().collect().await.unwrap();
                    }
                    requests += 1;
                    if fresh.certificate == new {
                        return;
                    }
                    assert!(fresh.certificate == old && requests < 10_000, "the new certificate never came");
                    if requests == 3 {
                        started.wait().await;
                    }
                }
            })
        })
        .collect();
    started.wait().await;
    set(&new);
    let ended = stream::iter(clients).buffer_unordered(CLIENTS).collect::<Vec<_>>().await;
    assert!(ended.iter().all(Result::is_ok), "a request failed");
}

#[tokio::test]
async fn certificates_are_chosen_by_server_name() {
    let gateway = Gateway::start();
    let authority = CertificateAuthority::generate("test").unwrap();
    let (secret, der) = secret(&authority, "1");
    let mut unusable = Secret::clone(&secret);
    unusable.data.key = ByteString(Vec::new());
    let key = |name: &str| ObjectKey::new("default", name);
    let hosts = [
        ("web.example".to_owned(), key("good")),
        ("*.apps.example".to_owned(), key("good")),
        ("bad.example".to_owned(), key("bad")),
        ("missing.example".to_owned(), key("missing")),
    ];
    gateway.set_certificates(&hosts, |key| match key.name.as_str() {
        "good" => Some(secret.clone()),
        "bad" => Some(Arc::new(unusable.clone())),
        _ => None,
    });
    let cases = [
        ("web.example", true),
        ("a.apps.example", true),
        ("a.b.apps.example", false),
        ("bad.example", false),
        ("missing.example", false),
        ("other.example", false),
    ];
    for (name, has_own) in cases {
        let (_, certificate) = servers::open_tls(gateway.https, name, servers::trust_anyone()).await;
        assert_eq!(certificate == der, has_own, "{name}");
    }
}

#[test]
fn the_fault_of_a_secret_is_named() {
    let authority = CertificateAuthority::generate("test").unwrap();
    let good = secret(&authority, "1").0;
    let with_key =
        |key| Secret { data: gateway_proxy::types::SecretData { key, ..good.data.clone() }, ..Secret::default() };
    for (secret, host, expected) in [
        (Some(&*good), "a.apps.example", None),
        (Some(&*good), "other.example", Some("not among the DNS names")),
        (None, "web.example", Some("does not exist")),
        (Some(&with_key(secret(&authority, "2").0.data.key.clone())), "web.example", Some("does not belong")),
        (Some(&with_key(ByteString::default())), "web.example", Some("no unencrypted private key")),
        (Some(&expired_version_1()), "web.example", Some("has expired")),
    ] {
        let key = ObjectKey::new("default", "tls");
        let mut cache = gateway_proxy::certificates::SecretCache::default();
        cache.begin();
        drop(cache.get(&key, secret));
        let fault = cache.find_fault(&key, host);
        assert_eq!(fault.as_ref().map(|text| text.contains(expected.unwrap())), expected.map(|_| true), "{fault:?}");
    }
}

fn expired_version_1() -> Secret {
    let pem = ByteString(include_bytes!("expired-version-1.txt").to_vec());
    Secret {
        data: gateway_proxy::types::SecretData { certificate: pem.clone(), key: pem, ..Default::default() },
        ..Secret::default()
    }
}

#[tokio::test]
async fn a_certificate_of_version_1_is_served_and_accepted_from_an_endpoint() {
    let device = Gateway::start();
    device.set_certificates(&[(String::new(), ObjectKey::new("default", "tls"))], |_| {
        Some(Arc::new(expired_version_1()))
    });
    device.route_to(&[serve_echo("echo", BackendProtocol::Http1).await], BackendProtocol::Http1);
    let gateway = Gateway::start();
    for protocol in [BackendProtocol::Https, BackendProtocol::Http2Tls] {
        gateway.route_to(&[device.https], protocol);
        assert_eq!(fetch(gateway.http, Wire::Http1, None, get("/")).await.status(), StatusCode::OK);
    }
}

#[tokio::test]
async fn only_listed_proxies_use_the_proxy_protocol_and_they_must() {
    let line = "PROXY TCP4 192.0.2.7 192.0.2.1 9 80\r\n";
    for (range, start, expected) in
        [("127.0.0.1/32", line, Some("192.0.2.7")), ("127.0.0.1/32", "", None), ("192.0.2.1/32", line, None)]
    {
        let gateway =
            Gateway::behind(crate::TrustedProxies { by_protocol: vec![range.parse().unwrap()], ..Default::default() });
        gateway.route_to(&[serve_echo("echo", BackendProtocol::Http1).await], BackendProtocol::Http1);
        for (address, tls) in [(gateway.http, None), (gateway.https, Some(("a", servers::trust_anyone())))] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(start.as_bytes()).await.unwrap();
            let response = servers::send_whole(stream, Wire::Http1, tls, get("/")).await.unwrap_or_default();
            assert_eq!(response.headers().get("seen-x-real-ip").map(|ip| ip.to_str().unwrap()), expected);
        }
    }
}

#[tokio::test]
async fn connect_is_refused() {
    let gateway = Gateway::start();
    let request = Request::builder().method(Method::CONNECT).uri("web.example:80").body(empty()).unwrap();
    assert_eq!(fetch(gateway.http, Wire::Http1, None, request).await.status(), StatusCode::METHOD_NOT_ALLOWED);
}
