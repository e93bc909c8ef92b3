//! Servers and clients for the tests.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use client::ObjectKey;
use component_base::Shutdown;
use gateway_proxy::backend::{Backend, BackendProtocol, Endpoints};
use gateway_proxy::certificates::{Certificates, SecretCache, ServerNames};
use gateway_proxy::ingress_hosts::{IngressRoute, IngressTable, NamespaceRoutes, RouteSource};
use gateway_proxy::listener::Listener;
use gateway_proxy::owner::RouteOwner;
use gateway_proxy::proxy::Proxy;
use gateway_proxy::routes::{PortRoutes, Routes};
use gateway_proxy::rule::Rule;
use gateway_proxy::site::{ListenerAddress, ListenerHandle, ListenerHandles};
use gateway_proxy::table::PathMatch;
use gateway_proxy::traefik_routers::TraefikRouters;
use gateway_proxy::types::Secret;
use http::header::{HOST, HeaderName, HeaderValue, UPGRADE};
use http::{Request, Response, StatusCode};
use http_body::Body;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Empty, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use reachability::Peers;
use rustls::ClientConfig;
use rustls::client::Resumption;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;

/// The HTTP version of a client.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Wire {
    Http1,
    Http2,
}

/// A gateway on ports of its own, without a cluster.
pub struct Gateway {
    pub http: SocketAddr,
    pub https: SocketAddr,
    pub proxy: Arc<Proxy>,
    pub peers: Peers,
    certificates: Arc<Certificates>,
    pub shutdown: Shutdown,
}

impl Gateway {
    pub fn start() -> Self {
        Self::behind(crate::TrustedProxies::default())
    }

    pub fn behind(proxies: crate::TrustedProxies) -> Self {
        let bind = || Listener::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let http = bind();
        let https = bind();
        let shutdown = Shutdown::new();
        let [http_address, https_address] = [&http, &https].map(|listener| listener.0.local_addr().unwrap());
        let peers = Peers::default();
        let proxy = Arc::new(Proxy::new(peers.clone(), Arc::default(), proxies, shutdown.clone()));
        let secure = ListenerHandle::new(true, shutdown.clone()).unwrap();
        let certificates = secure.tls.as_ref().unwrap().0.clone();
        let listener_handles =
            [(http_address, ListenerHandle::new(false, shutdown.clone()).unwrap()), (https_address, secure)];
        let listener_handles = listener_handles
            .map(|(address, listener_handle)| (ListenerAddress::shared(address.port()), Arc::new(listener_handle)));
        let listener_handles = Arc::new(ArcSwap::from_pointee(ListenerHandles::new(listener_handles.into())));
        let gateway = Self {
            http: http_address,
            https: https_address,
            proxy: proxy.clone(),
            peers,
            certificates,
            shutdown: shutdown.clone(),
        };
        shutdown.spawn(http.serve(proxy.clone(), listener_handles.clone(), shutdown.clone()));
        shutdown.spawn(https.serve(proxy, listener_handles, shutdown.clone()));
        gateway.set_certificates(&[], |_| None);
        gateway
    }

    /// Sets the Secrets of hosts; others get a self-signed certificate.
    pub fn set_certificates(&self, hosts: &[(String, ObjectKey)], find: impl Fn(&ObjectKey) -> Option<Arc<Secret>>) {
        let secrets = &mut SecretCache::default();
        self.certificates.set(ServerNames::of_ingresses(
            hosts,
            crate::default_certificate::load_or_issue(None).unwrap(),
            secrets,
            find,
        ));
    }

    /// Sends all requests to these endpoints. Each is on a node that is named after its address.
    pub fn route_to(&self, addresses: &[SocketAddr], protocol: BackendProtocol) {
        let backend = Backend::default();
        let nodes = addresses.iter().map(|address| (*address, address.to_string())).collect();
        backend.set(Endpoints { protocol, nodes, addresses: addresses.to_vec(), ..Endpoints::default() });
        self.route_by(Rule::to(Arc::new(backend)));
    }

    pub fn route_by(&self, rule: Rule) {
        let mut table = IngressTable::of_ingresses();
        table.entry("", PathMatch::Prefix("/")).or_insert(IngressRoute {
            rule: Arc::new(rule),
            owner: RouteOwner::new("Ingress", &Default::default()),
            source: RouteSource::Path,
            path: "/".into(),
        });
        let table = Arc::new(table);
        let routes = || {
            let mut port = PortRoutes::default();
            let traefik = TraefikRouters::new(Vec::new());
            port.ingresses.add(
                &["".to_owned()],
                &Arc::new(NamespaceRoutes { table: table.clone(), traefik, app_roots: Arc::default() }),
            );
            port
        };
        let sites = [self.http, self.https].map(|address| (ListenerAddress::shared(address.port()), routes())).into();
        self.proxy.set_routes(Routes { sites, ..Routes::default() });
    }
}

/// The number of requests for each echo server.
static RECEIVED: Mutex<BTreeMap<SocketAddr, usize>> = Mutex::new(BTreeMap::new());

/// Returns the number of requests that an echo server has got.
pub fn received(server: SocketAddr) -> usize {
    RECEIVED.lock().get(&server).copied().unwrap_or_default()
}

/// Starts a server that returns the body of each request, with the request's headers under `seen-` names.
pub async fn serve_echo(name: &'static str, protocol: BackendProtocol) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let certificates = Arc::new(Certificates::default());
    certificates.set(ServerNames {
        fallback: Some(crate::default_certificate::load_or_issue(None).unwrap()),
        ..ServerNames::default()
    });
    let tls = tokio_rustls::TlsAcceptor::from(certificates.server_config().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let tls = tls.clone();
            tokio::spawn(async move {
                match protocol {
                    BackendProtocol::Https => respond(name, address, protocol, tls.accept(stream).await.unwrap()).await,
                    _ => respond(name, address, protocol, stream).await,
                }
            });
        }
    });
    address
}

async fn respond<S>(name: &'static str, address: SocketAddr, protocol: BackendProtocol, stream: S)
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static,
{
    let builder = auto::Builder::new(TokioExecutor::new());
    let builder = if protocol == BackendProtocol::Http2 { builder.http2_only() } else { builder.http1_only() };
    let service = hyper::service::service_fn(move |request| {
        *RECEIVED.lock().entry(address).or_default() += 1;
        std::future::ready(Ok::<_, Infallible>(echo(name, request)))
    });
    let _ = builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await;
}

fn echo(name: &'static str, mut request: Request<Incoming>) -> Response<BoxBody<Bytes, hyper::Error>> {
    if let Some(protocol) = request.headers().get(UPGRADE).cloned() {
        let upgrade = hyper::upgrade::on(&mut request);
        tokio::spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
            tokio::io::copy(&mut reader, &mut writer).await
        });
        let response = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS).header("connection", "upgrade");
        return response.header(UPGRADE, protocol).body(Empty::new().map_err(|never| match never {}).boxed()).unwrap();
    }
    let status = request.headers().get("echo-status").map_or(&b"200"[..], HeaderValue::as_bytes);
    let mut response = Response::builder().status(status).header("served-by", name);
    let headers = response.headers_mut().unwrap();
    headers.extend(request.headers().get("echo-cookie").map(|cookie| (http::header::SET_COOKIE, cookie.clone())));
    let target = request.uri().path_and_query().unwrap().as_str();
    headers.insert("seen-target", target.parse().unwrap());
    if let Some(authority) = request.uri().authority() {
        headers.insert("seen-host", authority.as_str().parse().unwrap());
    }
    for (name, value) in request.headers() {
        headers.append(format!("seen-{name}").parse::<HeaderName>().unwrap(), value.clone());
    }
    response.body(request.into_body().boxed()).unwrap()
}

pub fn empty() -> Full<Bytes> {
    Full::default()
}

pub fn get(path: &str) -> Request<Full<Bytes>> {
    Request::get(path).header(HOST, HeaderValue::from_static("web.example")).body(empty()).unwrap()
}

pub fn trust(authority: &pki::CertificateDer<'static>) -> Arc<ClientConfig> {
    let roots = pki::tls::roots([authority]).unwrap();
    let mut config = pki::tls::client_config(roots, None).unwrap();
    // A resumed session would show its old certificate.
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

pub fn trust_anyone() -> Arc<ClientConfig> {
    Arc::new(pki::tls::unverified_client().unwrap().with_no_client_auth())
}

/// Returns a connection for the server `name` and the certificate that it got.
pub async fn open_tls(address: SocketAddr, name: &str, tls: Arc<ClientConfig>) -> (TlsStream<TcpStream>, Vec<u8>) {
    let stream = TcpStream::connect(address).await.unwrap();
    let name = name.to_owned().try_into().unwrap();
    let stream = tokio_rustls::TlsConnector::from(tls).connect(name, stream).await.unwrap();
    let certificate = stream.get_ref().1.peer_certificates().unwrap()[0].to_vec();
    (stream, certificate)
}

pub struct Connection {
    pub sender: http1::SendRequest<Full<Bytes>>,
    pub certificate: Vec<u8>,
}

pub async fn connect_http1(address: SocketAddr, tls: Arc<ClientConfig>) -> Connection {
    let (stream, certificate) = open_tls(address, "web.example", tls).await;
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    Connection { sender, certificate }
}

/// Sends a request over a new connection.
pub async fn send<B>(
    address: SocketAddr,
    wire: Wire,
    tls: Option<Arc<ClientConfig>>,
    request: Request<B>,
) -> hyper::Result<Response<Incoming>>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + Unpin + 'static,
{
    match tls {
        None => send_over(TcpStream::connect(address).await.unwrap(), wire, request).await,
        Some(tls) => {
            let mut tls = ClientConfig::clone(&tls);
            tls.alpn_protocols = if wire == Wire::Http2 { vec![b"h2".to_vec()] } else { Vec::new() };
            send_over(open_tls(address, "web.example", Arc::new(tls)).await.0, wire, request).await
        }
    }
}

async fn send_over<S, B>(stream: S, wire: Wire, mut request: Request<B>) -> hyper::Result<Response<Incoming>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static,
    B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + Unpin + 'static,
{
    let stream = TokioIo::new(stream);
    if wire == Wire::Http2 {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
        tokio::spawn(connection);
        return sender.send_request(request).await;
    }
    if let Some(authority) = request.uri().authority().cloned() {
        request.headers_mut().insert(HOST, authority.as_str().parse().unwrap());
    }
    let (mut sender, connection) = http1::handshake(stream).await?;
    tokio::spawn(connection);
    sender.send_request(request).await
}

/// Sends a request over a connection, with TLS for the given server name, and reads the whole response.
pub async fn send_whole(
    stream: TcpStream,
    wire: Wire,
    tls: Option<(&str, Arc<ClientConfig>)>,
    request: Request<Full<Bytes>>,
) -> Result<Response<Bytes>, Box<dyn std::error::Error>> {
    let response = match tls {
        None => send_over(stream, wire, request).await?,
        Some((name, tls)) => {
            let stream = tokio_rustls::TlsConnector::from(tls).connect(name.to_owned().try_into()?, stream).await?;
            send_over(stream, wire, request).await?
        }
    };
    let (head, body) = response.into_parts();
    Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
}

/// Sends a request over a new connection and reads the whole response.
pub async fn fetch(
    address: SocketAddr,
    wire: Wire,
    tls: Option<Arc<ClientConfig>>,
    request: Request<Full<Bytes>>,
) -> Response<Bytes> {
    let (head, body) = send(address, wire, tls, request).await.unwrap().into_parts();
    Response::from_parts(head, body.collect().await.unwrap().to_bytes())
}
