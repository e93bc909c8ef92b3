//! Forwards a request over a connection and returns the response.

use apimachinery::{ApiError, ApiResult};
use component_base::http::{Body, open_http1};
use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, HOST, HeaderName, PROXY_AUTHENTICATE,
    PROXY_AUTHORIZATION, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;

use super::exit_status::{self, StatusWatch};
use crate::http::body::{RequestBody, ResponseBody};
use crate::http::respond::Response;
use crate::outbound::dial::BoxStream;
use crate::state::RequestContext;

/// Hop-by-hop headers, which are never forwarded.
const HOP: [HeaderName; 7] =
    [CONNECTION, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION, TE, TRAILER, TRANSFER_ENCODING, UPGRADE];

/// The target of a forwarded request.
pub struct ForwardTarget<'a> {
    pub stream: BoxStream,
    pub host: &'a str,
    /// Including the query.
    pub path: &'a str,
    /// Whether the client may change the protocol.
    pub upgrades: bool,
    /// Additional headers.
    pub headers: HeaderMap,
}

/// Forwards the request.
pub async fn forward(context: &RequestContext<'_>, to: ForwardTarget<'_>, body: RequestBody) -> ApiResult<Response> {
    let failed = |e: hyper::Error| ApiError::service_unavailable(format!("error trying to reach service: {e}"));
    let mut sender = open_http1(to.stream).await.map_err(failed)?;
    let upgrades = to.upgrades && context.headers().contains_key(UPGRADE);
    let mut request = Request::new(Body::new(body));
    *request.method_mut() = context.parts.method.clone();
    *request.uri_mut() = to.path.parse().map_err(ApiError::internal)?;
    *request.headers_mut() = passed_on(context.headers(), upgrades);
    for name in to.headers.keys() {
        request.headers_mut().remove(name);
    }
    request.headers_mut().extend(to.headers);
    request.headers_mut().insert(HOST, HeaderValue::from_str(to.host).map_err(ApiError::internal)?);
    let mut response = sender.send_request(request).await.map_err(failed)?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return switch(context, &mut response);
    }
    let (mut parts, body) = response.into_parts();
    strip_hop(&mut parts.headers);
    Ok(Response::from_parts(parts, ResponseBody::foreign(BodyWithConnection { body, _sender: sender })))
}

/// Removes headers that only concern the connection to the other server.
pub fn strip_hop(headers: &mut HeaderMap) {
    HOP.iter().for_each(|name| drop(headers.remove(name)));
}

/// Keeps the connection alive while the response is read.
struct BodyWithConnection {
    body: Incoming,
    _sender: hyper::client::conn::http1::SendRequest<Body>,
}

impl http_body::Body for BodyWithConnection {
    type Data = bytes::Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<http_body::Frame<Self::Data>, Self::Error>>> {
        std::pin::Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

/// Both sides have agreed on another protocol: copies bytes in each direction until it ends.
fn switch(context: &RequestContext<'_>, response: &mut http::Response<Incoming>) -> ApiResult<Response> {
    let client = context.upgrade.lock().take();
    let client = client.ok_or_else(|| ApiError::bad_request("Upgrade request required"))?;
    let info = &context.info;
    let is_command = info.group.is_empty() && matches!(info.subresource, "exec" | "attach");
    let watch = StatusWatch::of(response.headers()).filter(|_| is_command);
    let backend = hyper::upgrade::on(&mut *response);
    let shutdown = context.server.shutdown.clone();
    let task = shutdown.clone();
    shutdown.spawn(async move {
        let (Ok(client), Ok(backend)) = (client.await, backend.await) else { return };
        let mut client = TokioIo::new(client);
        let mut backend = TokioIo::new(backend);
        if let Some(watch) = watch {
            return exit_status::relay(client, backend, watch, &task).await;
        }
        // Ends when both directions have ended, or one fails.
        let copied = task.race(tokio::io::copy_bidirectional(&mut client, &mut backend)).await;
        if let Some(Err(error)) = copied {
            tracing::debug!(%error, "upgraded connection failed");
        }
    });
    let mut answer = Response::new(ResponseBody::empty());
    *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *answer.headers_mut() = response.headers().clone();
    Ok(answer)
}

/// The client's headers without its credentials, which are only meant for this server.
pub fn passed_on(headers: &HeaderMap, upgrades: bool) -> HeaderMap {
    let mut kept = headers.clone();
    // The Connection header lists further ones.
    let named =
        headers.get_all(CONNECTION).iter().filter_map(|names| names.to_str().ok()).flat_map(|names| names.split(','));
    for name in named.map(str::trim).filter(|name| !name.is_empty()) {
        kept.remove(name);
    }
    let asked = (headers.get(CONNECTION).cloned(), headers.get(UPGRADE).cloned());
    HOP.iter().chain([&AUTHORIZATION, &HOST]).for_each(|name| drop(kept.remove(name)));
    let impersonation: Vec<HeaderName> =
        kept.keys().filter(|name| name.as_str().starts_with("impersonate-")).cloned().collect();
    impersonation.iter().for_each(|name| drop(kept.remove(name)));
    if upgrades {
        if let (Some(connection), Some(upgrade)) = asked {
            kept.insert(CONNECTION, connection);
            kept.insert(UPGRADE, upgrade);
        }
        kept.remove(CONTENT_LENGTH);
        kept.remove(ACCEPT_ENCODING);
    } else {
        let websocket: Vec<HeaderName> =
            kept.keys().filter(|name| name.as_str().starts_with("sec-websocket-")).cloned().collect();
        websocket.iter().for_each(|name| drop(kept.remove(name)));
        return kept;
    }
    // The list of WebSocket protocols may contain a bearer token.
    if let Some(protocols) = headers.get("sec-websocket-protocol").and_then(|v| v.to_str().ok()) {
        let list: Vec<&str> =
            protocols.split(',').map(str::trim).filter(|p| !p.starts_with("base64url.bearer.authorization")).collect();
        if let Ok(value) = HeaderValue::from_str(&list.join(", ")) {
            kept.insert("sec-websocket-protocol", value);
        }
    }
    kept
}
