//! Failover between servers over real sockets and TLS.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use client::{ServerBalancer, ServerList};
use component_base::Shutdown;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use pki::{CertificateAuthority, Sans, TlsIdentity};
use tokio::net::TcpListener;

const PATIENCE: Duration = Duration::from_secs(10);

/// A server that answers every request with its name, or with an error status.
struct Server {
    address: String,
    status: Arc<AtomicU16>,
    stop: Shutdown,
}

impl Server {
    async fn start(name: &'static str, ca: &CertificateAuthority) -> Self {
        let sans = Sans { hostnames: vec!["kubernetes".to_owned()], ips: Vec::new() };
        let identity = TlsIdentity::new(&ca.issue_server(name, &[], &sans).unwrap()).unwrap();
        let tls = pki::tls::server_config(&identity, pki::tls::roots([ca.cert()]).unwrap()).unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let status = Arc::new(AtomicU16::new(200));
        let stop = Shutdown::new();
        let answer = status.clone();
        let ending = stop.clone();
        stop.spawn(async move {
            while let Some(Ok((stream, _))) = ending.race(listener.accept()).await {
                let acceptor = acceptor.clone();
                let answer = answer.clone();
                let ending = ending.clone();
                tokio::spawn(async move {
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let service = hyper::service::service_fn(move |_: Request<Incoming>| {
                        let status = answer.load(Ordering::Relaxed);
                        let body = if status == 200 { name.to_owned() } else { "{}".to_owned() };
                        async move { Ok::<_, Infallible>(Response::builder().status(status).body(body).unwrap()) }
                    });
                    let serving = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                        .serve_connection(TokioIo::new(stream), service);
                    // When the server is killed, this is dropped and the connection breaks.
                    let _ = ending.race(serving).await;
                });
            }
        });
        Self { address, status, stop }
    }
}

async fn ask(client: &client::Client) -> Result<String, kube::Error> {
    let request = Request::get("/version").body(Vec::new()).unwrap();
    tokio::time::timeout(PATIENCE, client.request_text(request)).await.expect("an answer in time")
}

/// Retries until a server answers, as loops do.
async fn ask_until_answered(client: &client::Client) -> String {
    for _ in 0..10 {
        if let Ok(answer) = ask(client).await {
            return answer;
        }
    }
    panic!("nobody answers");
}

fn client_of(servers: &ServerList, ca: &CertificateAuthority) -> client::Client {
    let tls = pki::tls::client_config(pki::tls::roots([ca.cert()]).unwrap(), None).unwrap();
    ServerBalancer::new(servers.clone(), tls).client("test")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_leaves_a_dead_server_and_finds_it_again() {
    let ca = CertificateAuthority::generate("ca").unwrap();
    let a = Server::start("a", &ca).await;
    let b = Server::start("b", &ca).await;
    let servers = ServerList::new(&a.address, None);
    servers.learn(vec![a.address.clone(), b.address.clone()]);
    let client = client_of(&servers, &ca);
    let first = ask(&client).await.unwrap();
    for _ in 0..5 {
        assert_eq!(ask(&client).await.unwrap(), first, "it stays with one that is good");
    }
    let (used, other) = if first == "a" { (&a, "b") } else { (&b, "a") };
    used.stop.trigger();
    assert_eq!(ask_until_answered(&client).await, other);
    let left = if first == "a" { &b } else { &a };
    left.stop.trigger();
    let error = ask(&client).await.unwrap_err();
    assert!(matches!(error, kube::Error::Service(_) | kube::Error::HyperError(_)), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_only_refuses_is_skipped() {
    let ca = CertificateAuthority::generate("ca").unwrap();
    let a = Server::start("a", &ca).await;
    let b = Server::start("b", &ca).await;
    let servers = ServerList::new(&a.address, None);
    let client = client_of(&servers, &ca);
    assert_eq!(ask(&client).await.unwrap(), "a");
    servers.learn(vec![a.address.clone(), b.address.clone()]);
    a.status.store(503, Ordering::Relaxed);
    assert_eq!(ask_until_answered(&client).await, "b");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_server_is_not_trusted() {
    let ca = CertificateAuthority::generate("ca").unwrap();
    let stranger = Server::start("stranger", &CertificateAuthority::generate("ca").unwrap()).await;
    let client = client_of(&ServerList::new(&stranger.address, None), &ca);
    let error = format!("{:?}", ask(&client).await.unwrap_err());
    assert!(error.contains("InvalidCertificate"), "{error}");
}

/// The race is rare: with a busy CPU, about one round in fifty meets it.
#[tokio::test(flavor = "multi_thread", worker_threads = 6)]
async fn a_request_ends_although_its_connection_closes_meanwhile() {
    let ca = CertificateAuthority::generate("ca").unwrap();
    let server = Server::start("a", &ca).await;
    let servers = ServerList::new(&server.address, None);
    let client = client_of(&servers, &ca);
    for _ in 0..40 {
        ask_until_answered(&client).await;
        servers.reconnect();
        let mut requests = tokio::task::JoinSet::new();
        for client in std::iter::repeat_n(client.clone(), 12) {
            requests.spawn(async move { ask(&client).await });
        }
        requests.join_all().await;
    }
}
