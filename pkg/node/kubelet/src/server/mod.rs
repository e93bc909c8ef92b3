//! The kubelet's HTTPS API on 10250: logs, exec, attach, port-forward, pods, stats and metrics.
//! Follows `k8s.io/kubernetes/pkg/kubelet/server`.

mod auth;
mod cadvisor;
mod channels;
mod configz;
mod connect;
mod context;
mod images;
mod local_volumes;
mod logs;
mod metric_text;
mod missed_output;
mod node_logs;
mod node_metrics;
mod query;
mod responses;
mod routes;
mod running_pods;
mod spdy;
mod stream;
mod summary;
mod tunnel;
mod upgrade;
mod volume_jobs;
mod volume_requests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use component_base::http::{
    BoxStream, ConnectionActivity, ConnectionSlots, Handler, ServedConnection, TrackedBody, WriteTimeoutSocket,
    serve_with_upgrades,
};
use component_base::task;
use http::{Method, StatusCode};
use hyper::body::Incoming;
use tokio::net::TcpListener;

use self::context::ServerContext;
use self::responses::text;
use crate::config::HttpsServerConfig;
use crate::inlet::KubeletInlet;
use crate::kubelet::Kubelet;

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
    let context = Arc::new(ServerContext {
        auth: auth::RequestAuth::new(kubelet),
        stats: crate::stats::StatsProvider::default(),
        kubelet: kubelet.clone(),
        volume_jobs: crate::volume_jobs::VolumeJobs::new(kubelet.clone()),
    });
    kubelet.shutdown.spawn(accept(listener, server, context));
    local_volumes::resume(kubelet);
    Ok(())
}

async fn accept(listener: TcpListener, server: HttpsServerConfig, context: Arc<ServerContext>) {
    let acceptor = tokio_rustls::TlsAcceptor::from(server.tls);
    let router = routes::router().with_state(context.clone());
    let slots = ConnectionSlots::new(CONNECTIONS_MAX);
    let shutdown = context.kubelet.shutdown.clone();
    while let Some(accepted) = shutdown.race(next_connection(&listener, &server.inlet)).await {
        let Ok(stream) = accepted else {
            // Most likely out of file descriptors: give existing connections time to end.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let Some(slot) = slots.take(STALL) else { continue };
        let acceptor = acceptor.clone();
        let clients = server.clients.clone();
        let context = context.clone();
        let stop = shutdown.clone();
        let router = router.clone();
        task::spawn(async move {
            stop.race(slot.hold(serve(stream, acceptor, clients, context, router, &slot.activity))).await;
        });
    }
}

async fn next_connection(listener: &TcpListener, inlet: &KubeletInlet) -> std::io::Result<BoxStream> {
    let (stream, _) = tokio::select! {
        accepted = listener.accept() => accepted?,
        Some(stream) = inlet.accept() => return Ok(stream),
    };
    let _ = stream.set_nodelay(true);
    Ok(Box::new(stream))
}

async fn serve(
    stream: BoxStream,
    acceptor: tokio_rustls::TlsAcceptor,
    clients: pki::ClientVerifier,
    context: Arc<ServerContext>,
    router: Router,
    activity: &Arc<ConnectionActivity>,
) {
    let Ok(Ok(stream)) =
        tokio::time::timeout(HANDSHAKE, acceptor.accept(WriteTimeoutSocket::new(stream, activity.clone()))).await
    else {
        return;
    };
    let chain: Arc<[_]> = stream.get_ref().1.peer_certificates().unwrap_or_default().into();
    let active = activity.clone();
    let verifier = clients.clone();
    let presented = chain.clone();
    let handler = Handler::new(move |request: Request<Incoming>| {
        // For each request: the connection may outlive the trust in its certificate.
        let context = context.clone();
        let peer = auth::identity(&clients, &chain);
        let mut running = active.begin();
        let router = router.clone();
        let is_tunnel = request.method() == Method::CONNECT;
        let is_head = component_base::http::needs_empty_body(&request);
        async move {
            let answer = handle(context, router, peer, request.map(Body::new)).await;
            // Users may pause logs and consoles.
            let takes_over = answer.status() == StatusCode::SWITCHING_PROTOCOLS;
            if answer.status().is_success() || takes_over {
                running.be_patient(takes_over || is_tunnel);
            }
            let answer = if is_head { answer.map(|_| Body::empty()) } else { answer };
            answer.map(|body| component_base::http::body(TrackedBody::new(body, true, running)))
        }
    });
    let connection = std::pin::pin!(serve_with_upgrades(Box::new(stream), handler));
    // An API server shows its renewed certificate only on a new connection.
    let refused = verifier.until_refused(&presented);
    let ended = activity.drive(connection, ServedConnection::graceful_shutdown, IDLE, refused);
    if let Some(Err(error)) = ended.await {
        tracing::debug!(error, "kubelet server: connection ended");
    }
}

/// Authenticates, authorizes and routes one request.
async fn handle(context: Arc<ServerContext>, router: Router, peer: Option<auth::User>, request: Request) -> Response {
    if request.uri().path() == kubelet_images::peers::PATH {
        return images::serve(&context.kubelet, peer, request).await;
    }
    if request.uri().path() == volume_api::job::PATH {
        return volume_jobs::serve(&context, peer, request);
    }
    let user = match context.auth.authenticate(peer, request.headers()).await {
        Some(user) => user,
        None => return text(StatusCode::UNAUTHORIZED, "Unauthorized"),
    };
    if let Err(refusal) = context.auth.authorize(&user, request.method(), request.uri().path()).await {
        return text(StatusCode::FORBIDDEN, &refusal.to_string());
    }
    if request.method() == Method::CONNECT {
        return connect::serve(&context, request).await;
    }
    routes::dispatch(router, request).await
}
