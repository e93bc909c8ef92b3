//! The kubelet's HTTPS API on 10250: logs, exec, attach, port-forward, pods, stats and metrics.
//! Follows `k8s.io/kubernetes/pkg/kubelet/server`.

mod auth;
mod cadvisor;
mod channels;
mod configz;
mod connect;
mod disk_io;
mod images;
mod local_volumes;
mod logs;
mod node_logs;
mod node_metrics;
mod query;
mod running_pods;
mod spdy;
mod stats;
mod stream;
mod tunnel;
mod upgrade;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use component_base::http::{Activity, ConnectionSlots, Socket};
use futures::StreamExt as _;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use query::Query;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::config::Server;
use crate::kubelet::Kubelet;

pub(crate) type Body = UnsyncBoxBody<Bytes, std::io::Error>;
pub(crate) type Answer = Response<Body>;

/// The timeout of TLS handshakes.
const HANDSHAKE: Duration = Duration::from_secs(10);
const CONNECTIONS_MAX: usize = 1000;
/// How long a connection may be without a request, and how long its client may stop reading.
const IDLE: Duration = Duration::from_secs(120);
const STALL: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("port {0} is in use: is another kubelet running on this machine?")]
    PortInUse(u16),
    #[error("listening on {address}: {source}")]
    Bind { address: SocketAddr, source: std::io::Error },
}

/// Listens, and serves until shutdown.
pub async fn start(kubelet: &Arc<Kubelet>) -> Result<(), ListenError> {
    let Some(server) = kubelet.config.server.clone() else {
        return Ok(());
    };
    let address = SocketAddr::new(server.address, server.port);
    let listener = component_base::listen(address).await.map_err(|source| match source.kind() {
        std::io::ErrorKind::AddrInUse => ListenError::PortInUse(server.port),
        _ => ListenError::Bind { address, source },
    })?;
    let context =
        Arc::new(Context { auth: auth::Auth::new(kubelet), stats: stats::Stats::default(), kubelet: kubelet.clone() });
    kubelet.shutdown.spawn(accept(listener, server, context));
    local_volumes::resume(kubelet);
    Ok(())
}

pub(crate) struct Context {
    pub kubelet: Arc<Kubelet>,
    auth: auth::Auth,
    stats: stats::Stats,
}

async fn accept(listener: TcpListener, server: Server, context: Arc<Context>) {
    let acceptor = tokio_rustls::TlsAcceptor::from(server.tls);
    let slots = ConnectionSlots::new(CONNECTIONS_MAX);
    let shutdown = context.kubelet.shutdown.clone();
    while let Some(accepted) = shutdown.race(listener.accept()).await {
        let Ok((stream, _)) = accepted else {
            // Most likely out of file descriptors: give existing connections time to end.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let Some(slot) = slots.take(STALL) else { continue };
        let (acceptor, clients, context, stop) =
            (acceptor.clone(), server.clients.clone(), context.clone(), shutdown.clone());
        tokio::spawn(
            async move { stop.race(slot.hold(serve(stream, acceptor, clients, context, &slot.activity))).await },
        );
    }
}

async fn serve(
    stream: TcpStream,
    acceptor: tokio_rustls::TlsAcceptor,
    clients: pki::ClientVerifier,
    context: Arc<Context>,
    activity: &Arc<Activity>,
) {
    let _ = stream.set_nodelay(true);
    let Ok(Ok(stream)) = tokio::time::timeout(HANDSHAKE, acceptor.accept(Socket::new(stream, activity.clone()))).await
    else {
        return;
    };
    let chain: Arc<[_]> = stream.get_ref().1.peer_certificates().unwrap_or_default().into();
    let (active, verifier, presented) = (activity.clone(), clients.clone(), chain.clone());
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        // For each request: the connection may outlive the trust in its certificate.
        let (context, peer, mut running) = (context.clone(), auth::identity(&clients, &chain), active.begin());
        let is_tunnel = request.method() == Method::CONNECT;
        let is_head = component_base::http::needs_empty_body(&request);
        async move {
            let answer = handle(context, peer, request).await;
            // Users may pause logs and consoles.
            let takes_over = answer.status() == StatusCode::SWITCHING_PROTOCOLS;
            if answer.status().is_success() || takes_over {
                running.be_patient(takes_over || is_tunnel);
            }
            let answer = if is_head { answer.map(|_| full(Bytes::new())) } else { answer };
            Ok::<_, Infallible>(answer.map(|body| component_base::http::Answer::new(body, true, running)))
        }
    });
    let builder = auto::Builder::new(TokioExecutor::new());
    let connection = std::pin::pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    // An API server shows its renewed certificate only on a new connection.
    let refused = verifier.until_refused(&presented);
    let ended = activity.drive(connection, auto::UpgradeableConnection::graceful_shutdown, IDLE, refused);
    if let Some(Err(error)) = ended.await {
        tracing::debug!(error, "kubelet server: connection ended");
    }
}

/// Authenticates, authorizes and routes one request.
async fn handle(context: Arc<Context>, peer: Option<auth::User>, request: Request<Incoming>) -> Answer {
    if request.uri().path() == kubelet_images::peers::PATH {
        return images::serve(&context.kubelet, peer, request).await;
    }
    let user = match context.auth.authenticate(peer, &request).await {
        Some(user) => user,
        None => return text(StatusCode::UNAUTHORIZED, "Unauthorized"),
    };
    if let Err(refusal) = context.auth.authorize(&user, request.method(), request.uri().path()).await {
        return text(StatusCode::FORBIDDEN, &refusal.to_string());
    }
    route(context, request).await
}

async fn route(context: Arc<Context>, request: Request<Incoming>) -> Answer {
    if request.method() == Method::CONNECT {
        return connect::serve(&context, request).await;
    }
    let path = request.uri().path().to_owned();
    let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let get = request.method() == Method::GET || request.method() == Method::HEAD;
    match *parts.as_slice() {
        ["healthz"] if get => text(StatusCode::OK, "ok"),
        ["healthz", "ping" | "log" | "syncloop"] if get => text(StatusCode::OK, "ok"),
        ["logs", ref path @ ..] if get => node_logs::serve(node_logs::FOLDER.as_ref(), path, &query),
        ["configz"] if get => json(&configz::render(&context.kubelet.config)),
        ["pods"] if get => pods(&context),
        ["runningpods"] if get => running_pods::serve(&*context.kubelet.runtime).await,
        ["metrics"] if get => metrics(node_metrics::render(&context.kubelet).await),
        ["metrics", "slis"] if get => metrics(component_base::metrics::PING_SLI.to_owned()),
        ["metrics", "resource"] if get => metrics(context.stats.resource_metrics(&context.kubelet).await),
        ["metrics", "cadvisor"] if get => {
            metrics(cadvisor::render(&context.kubelet, &context.stats.samples(&context.kubelet).await))
        }
        ["metrics", "probes"] if get => metrics(String::new()),
        ["stats", "summary"] | ["stats", "summary", ""] => json(&context.stats.summary(&context.kubelet).await),
        ["containerLogs", namespace, pod, container] if get => {
            logs::serve(&context, namespace, pod, container, &query).await
        }
        ["exec", namespace, pod, container] | ["exec", namespace, pod, _, container] => {
            stream::exec(&context, namespace, pod, container, &query, request).await
        }
        ["attach", namespace, pod, container] | ["attach", namespace, pod, _, container] => {
            stream::attach(&context, namespace, pod, container, &query, request).await
        }
        ["localVolumes", ref folder @ ..] if matches!(*request.method(), Method::PUT | Method::DELETE) => {
            local_volumes::serve(&context, request.method(), folder, &query).await
        }
        ["portForward", namespace, pod] | ["portForward", namespace, pod, _] => {
            stream::port_forward(&context, namespace, pod, &query, request).await
        }
        ["run", namespace, pod, container] | ["run", namespace, pod, _, container]
            if request.method() == Method::POST =>
        {
            stream::run(&context, namespace, pod, container, &query).await
        }
        _ => text(StatusCode::NOT_FOUND, "404 page not found"),
    }
}

fn pods(context: &Context) -> Answer {
    let with_status = |pod: Arc<k8s_openapi::api::core::v1::Pod>| {
        use kubelet_base::pod::PodExt as _;
        let mut pod = (*pod).clone();
        pod.status = context.kubelet.statuses.get(pod.uid()).or(pod.status);
        pod
    };
    let items: Vec<_> = context.kubelet.pods().into_iter().map(with_status).collect();
    json(&serde_json::json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items}))
}

fn full(body: impl Into<Bytes>) -> Body {
    Full::new(body.into()).map_err(|never| match never {}).boxed_unsync()
}

pub(crate) fn text(status: StatusCode, message: &str) -> Answer {
    let mut answer = Response::new(full(message.to_owned()));
    *answer.status_mut() = status;
    let kind = header::HeaderValue::from_static("text/plain; charset=utf-8");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
    answer
}

fn json(value: &serde_json::Value) -> Answer {
    let mut answer = Response::new(full(value.to_string()));
    let kind = header::HeaderValue::from_static("application/json");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
    answer
}

fn metrics(body: String) -> Answer {
    let mut answer = Response::new(full(body));
    let kind = header::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
    answer
}

/// A response body that is sent in chunks as they arrive.
fn streamed(pieces: mpsc::Receiver<Result<Bytes, std::io::Error>>) -> Body {
    let frames = futures::stream::unfold(pieces, |mut pieces| async move { Some((pieces.recv().await?, pieces)) });
    http_body_util::StreamBody::new(frames.map(|piece| piece.map(Frame::data))).boxed_unsync()
}
