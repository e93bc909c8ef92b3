//! Forwards upgraded connections: the client's request goes to the runtime's streaming server, and its response comes
//! back. From then on bytes are copied in both directions.

use axum::extract::Request;
use axum::response::Response;
use component_base::http::{Body, open_http1};
use component_base::task;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{StatusCode, Uri};
use http_body_util::{BodyExt as _, Limited};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use super::responses::text;

/// The maximum size of a response that refuses the upgrade.
const REFUSAL_BYTES_MAX: usize = 64 * 1024;
const PROTOCOL: HeaderName = HeaderName::from_static("sec-websocket-protocol");
/// A client may send a whole file as one message.
const MESSAGE_BYTES_MAX: usize = 32 << 20;

fn is_upgrade(headers: &HeaderMap) -> bool {
    let value = headers.get(header::CONNECTION).and_then(|v| v.to_str().ok()).unwrap_or_default();
    value.to_ascii_lowercase().contains("upgrade") && headers.contains_key(header::UPGRADE)
}

/// The WebSocket protocols offered by the client.
pub fn offered(headers: &HeaderMap) -> Vec<String> {
    let lists = headers.get_all(&PROTOCOL).iter().filter_map(|v| v.to_str().ok());
    lists.flat_map(|list| list.split(',')).map(|p| p.trim().to_owned()).filter(|p| !p.is_empty()).collect()
}

/// Forwards the request to the streaming server at `url`.
pub async fn pass_on(url: &str, mut request: Request) -> Response {
    if !is_upgrade(request.headers()) {
        return text(StatusCode::BAD_REQUEST, "Upgrade request required");
    }
    let mut headers = forwarded(request.headers());
    let protocols = offered(request.headers()).join(", ");
    // The server reads only one such header.
    if let Some(value) = protocols.parse().ok().filter(|_| !protocols.is_empty()) {
        headers.insert(PROTOCOL, value);
    }
    let client = hyper::upgrade::on(&mut request);
    let method = request.method().clone();
    match open(url, method, headers).await {
        Err(error) => bad_gateway(&error),
        Ok(UpgradeOutcome::Refused(answer)) => answer,
        Ok(UpgradeOutcome::Upgraded(server, answer_headers)) => {
            task::spawn(async move {
                if let Ok(client) = client.await {
                    copy(TokioIo::new(client), TokioIo::new(server)).await;
                }
            });
            switching(answer_headers)
        }
    }
}

/// The client's headers, without those for this connection only.
fn forwarded(headers: &HeaderMap) -> HeaderMap {
    let mut all = headers.clone();
    for name in [header::HOST, header::AUTHORIZATION, header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::COOKIE]
    {
        all.remove(name);
    }
    // The server would compare a browser's origin with its own host name, which differs from the one that the browser
    // used.
    all.remove(header::ORIGIN);
    all
}

enum UpgradeOutcome {
    Upgraded(Upgraded, HeaderMap),
    Refused(Response),
}

/// The runtime's streaming server did not respond to an upgrade request.
#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error("{url}: {source}")]
    Url { url: String, source: http::uri::InvalidUri },
    #[error("its URL has no host")]
    NoHost,
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
}

/// Sends an upgrade request to `url`.
async fn open(url: &str, method: http::Method, headers: HeaderMap) -> Result<UpgradeOutcome, OpenError> {
    let uri: Uri = url.parse().map_err(|source| OpenError::Url { url: url.to_owned(), source })?;
    let authority = uri.authority().ok_or(OpenError::NoHost)?.clone();
    let stream = TcpStream::connect((authority.host(), authority.port_u16().unwrap_or(80))).await?;
    let _ = stream.set_nodelay(true);
    let mut sender = open_http1(Box::new(stream)).await?;
    let path = uri.path_and_query().map_or("/", |p| p.as_str());
    let mut request = Request::builder().method(method).uri(path).body(Body::default())?;
    *request.headers_mut() = headers;
    let host = HeaderValue::try_from(authority.as_str()).map_err(http::Error::from)?;
    request.headers_mut().insert(header::HOST, host);
    let answer = sender.send_request(request).await?;
    let headers = answer.headers().clone();
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        let status = answer.status();
        let body = Limited::new(answer.into_body(), REFUSAL_BYTES_MAX).collect().await;
        let body = body.map(|b| b.to_bytes()).unwrap_or_default();
        let mut refusal = Response::new(body.into());
        *refusal.status_mut() = status;
        return Ok(UpgradeOutcome::Refused(refusal));
    }
    Ok(UpgradeOutcome::Upgraded(hyper::upgrade::on(answer).await?, headers))
}

/// Opens a SPDY connection with this protocol to the streaming server, or returns the answer for the client.
pub async fn open_spdy(url: &str, protocol: &'static str) -> Result<TokioIo<Upgraded>, Box<Response>> {
    let mut headers = upgrade_to("SPDY/3.1");
    headers.insert("x-stream-protocol-version", HeaderValue::from_static(protocol));
    match open(url, http::Method::POST, headers).await {
        Err(error) => Err(Box::new(bad_gateway(&error))),
        Ok(UpgradeOutcome::Refused(answer)) => Err(Box::new(answer)),
        Ok(UpgradeOutcome::Upgraded(server, _)) => Ok(TokioIo::new(server)),
    }
}

/// Accepts the client's WebSocket with this protocol, and runs `serve` on it.
pub fn accept_websocket<F: Future<Output = ()> + Send>(
    mut request: Request,
    protocol: &'static str,
    serve: impl FnOnce(WebSocketStream<TokioIo<Upgraded>>) -> F + Send + 'static,
) -> Response {
    let key = request.headers().get(header::SEC_WEBSOCKET_KEY).map(|key| derive_accept_key(key.as_bytes()));
    let Some(Ok(key)) = key.map(HeaderValue::try_from) else {
        return text(StatusCode::BAD_REQUEST, "Sec-WebSocket-Key is missing");
    };
    let client = hyper::upgrade::on(&mut request);
    task::spawn(async move {
        let Ok(client) = client.await else { return };
        let config = WebSocketConfig::default().max_message_size(Some(MESSAGE_BYTES_MAX));
        let config = config.max_frame_size(Some(MESSAGE_BYTES_MAX));
        serve(WebSocketStream::from_raw_socket(TokioIo::new(client), Role::Server, Some(config)).await).await;
    });
    let mut headers = upgrade_to("websocket");
    headers.insert(PROTOCOL, HeaderValue::from_static(protocol));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, key);
    switching(headers)
}

fn upgrade_to(protocol: &'static str) -> HeaderMap {
    let headers = [(header::CONNECTION, "Upgrade"), (header::UPGRADE, protocol)];
    headers.into_iter().map(|(name, value)| (name, HeaderValue::from_static(value))).collect()
}

pub fn bad_gateway(error: &dyn std::fmt::Display) -> Response {
    text(StatusCode::BAD_GATEWAY, &format!("container runtime's streaming server: {error}"))
}

/// A response with status 101 and these headers.
pub fn switching(headers: HeaderMap) -> Response {
    let mut answer = Response::default();
    *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *answer.headers_mut() = headers;
    answer
}

/// Copies in both directions until both sides are done or one fails, and then closes both.
async fn copy<A, B>(mut client: A, mut server: B)
where
    A: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
    B: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    if let Err(error) = tokio::io::copy_bidirectional(&mut client, &mut server).await {
        tracing::debug!(%error, "streaming connection ended");
    }
}
