//! HTTP/1.1 and HTTP/2, with or without TLS.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::App;
use crate::front_proxy::{FrontProxy, Peer};

/// Maximum size of a request body.
const BODY_MAX: usize = 16 << 20;

pub type Answer = Response<UnsyncBoxBody<Bytes, Infallible>>;

fn answer(code: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(Full::new(body.into()).boxed_unsync());
    *answer.status_mut() = code;
    answer.headers_mut().insert("content-type", http::HeaderValue::from_static(content_type));
    answer
}

pub fn text(code: StatusCode, body: &str) -> Answer {
    answer(code, "text/plain; charset=utf-8", body.to_owned())
}

pub fn json(code: StatusCode, body: &serde_json::Value) -> Answer {
    answer(code, "application/json", body.to_string())
}

/// Reads the certificate from a directory, and the CA for client certificates if there is a front proxy.
pub fn tls(directory: &str, front_proxy: Option<&FrontProxy>) -> Result<TlsAcceptor, String> {
    let file = |name: &str| Path::new(directory).join(name);
    let failed = |name: &str, error: &dyn std::fmt::Display| format!("{}: {error}", file(name).display());
    let chain: Result<Vec<_>, _> =
        CertificateDer::pem_file_iter(file("tls.crt")).map_err(|e| failed("tls.crt", &e))?.collect();
    let chain = chain.map_err(|e| failed("tls.crt", &e))?;
    let key = PrivateKeyDer::from_pem_file(file("tls.key")).map_err(|e| failed("tls.key", &e))?;
    let provider = pki::tls::provider();
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_safe_default_protocol_versions().map_err(|e| e.to_string())?;
    let builder = match front_proxy {
        Some(proxy) => builder.with_client_cert_verifier(proxy.verifier(provider)?),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_single_cert(chain, key).map_err(|e| e.to_string())?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Hosts without IPv6 support only this address.
pub async fn listen(port: &str) -> Result<(TcpListener, SocketAddr), String> {
    let listener = match TcpListener::bind(format!("[::]:{port}")).await {
        Ok(listener) => listener,
        Err(_) => TcpListener::bind(format!("0.0.0.0:{port}")).await.map_err(|e| format!("port {port}: {e}"))?,
    };
    let address = listener.local_addr().map_err(|e| e.to_string())?;
    Ok((listener, address))
}

/// Serves connections forever.
pub async fn run(listener: TcpListener, tls: Option<TlsAcceptor>, app: Arc<App>) {
    loop {
        let Ok((connection, _)) = listener.accept().await else { continue };
        let tls = tls.clone();
        let app = app.clone();
        // Ignore peers that disconnect or do not speak TLS.
        tokio::spawn(async move {
            let Some(tls) = tls else { return converse(connection, Peer::default(), app).await };
            if let Ok(connection) = tls.accept(connection).await {
                let certificates = connection.get_ref().1.peer_certificates();
                let peer = Peer { certificate: certificates.and_then(|all| all.first()).map(|c| c.to_vec()) };
                converse(connection, peer, app).await;
            }
        });
    }
}

async fn converse(connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, peer: Peer, app: Arc<App>) {
    let service = service_fn(move |request: Request<Incoming>| {
        let peer = peer.clone();
        let app = app.clone();
        async move {
            let (parts, body) = request.into_parts();
            Ok::<_, Infallible>(match Limited::new(body, BODY_MAX).collect().await {
                Ok(body) => app.answer(Request::from_parts(parts, body.to_bytes().to_vec()), peer).await,
                Err(_) => text(StatusCode::PAYLOAD_TOO_LARGE, "the body is too large, or broke off"),
            })
        }
    });
    let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
    let _ = builder.serve_connection(TokioIo::new(connection), service).await;
}
