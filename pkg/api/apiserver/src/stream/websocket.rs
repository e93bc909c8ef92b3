//! Sends logs and watches as WebSocket messages, for clients that cannot read a body while it arrives.
//! See <https://www.rfc-editor.org/rfc/rfc6455>.

use std::time::Duration;

use apimachinery::{ApiError, ApiResult};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use http::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::BodyExt as _;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt as _;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message, Utf8Bytes};

use crate::http::body::ResponseBody;
use crate::http::respond::Response;
use crate::state::RequestContext;

/// Clients only send control messages.
const INCOMING_MAX: usize = 64 << 10;
/// The timeout for the client's close message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Browsers send their credentials in the protocol list.
const TOKEN_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";
const BINARY: &str = "binary.k8s.io";
const BASE64: &str = "base64.binary.k8s.io";

type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// How a body is divided into messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageFraming {
    /// As it arrives, after an empty message.
    Bytes,
    /// The same in base64.
    Base64,
    /// One message per line.
    Lines,
    /// One message per frame; each frame starts with its length in four bytes.
    Frames,
}

pub fn is_wanted(headers: &HeaderMap) -> bool {
    let has = |name, word: &str| {
        let value = headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
        value.to_ascii_lowercase().contains(word)
    };
    has(CONNECTION, "upgrade") && has(UPGRADE, "websocket")
}

/// Sends a log as messages if the client asks for a WebSocket.
pub fn log(context: &RequestContext<'_>, response: Response) -> ApiResult<Response> {
    if !is_wanted(context.headers()) {
        return Ok(response);
    }
    let asked = protocols(context.headers());
    let chosen = asked.iter().find(|name| matches!(**name, BINARY | BASE64)).copied();
    if chosen.is_none() && !asked.is_empty() {
        let why = format!("requested protocol(s) are not supported: {asked:?}; supports {:?}", [BINARY, BASE64]);
        return Err(ApiError::new(403, "Forbidden", why));
    }
    let form = if chosen == Some(BASE64) { MessageFraming::Base64 } else { MessageFraming::Bytes };
    switch(context, response, form, chosen)
}

/// Sends a watch as messages, one per event, if the client asks for a WebSocket.
pub fn watch(context: &RequestContext<'_>, response: Response) -> ApiResult<Response> {
    if !is_wanted(context.headers()) {
        return Ok(response);
    }
    let kind = response.headers().get(http::header::CONTENT_TYPE);
    let is_json = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    let form = if is_json { MessageFraming::Lines } else { MessageFraming::Frames };
    switch(context, response, form, protocols(context.headers()).first().copied())
}

/// The protocols that the client offers.
fn protocols(headers: &HeaderMap) -> Vec<&str> {
    let lists = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    let names = lists.flat_map(|list| list.split(',')).map(str::trim);
    names.filter(|name| !name.is_empty() && !name.starts_with(TOKEN_PREFIX)).collect()
}

fn switch(
    context: &RequestContext<'_>,
    response: Response,
    form: MessageFraming,
    protocol: Option<&str>,
) -> ApiResult<Response> {
    let missing = |what: &str| ApiError::bad_request(format!("websocket: {what}"));
    let key = context.headers().get(SEC_WEBSOCKET_KEY).ok_or_else(|| missing("Sec-WebSocket-Key is missing"))?;
    let client = context.upgrade.lock().take().ok_or_else(|| missing("the connection cannot change its protocol"))?;
    let mut answer = Response::new(ResponseBody::empty());
    *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = answer.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    let accept = HeaderValue::from_str(&derive_accept_key(key.as_bytes())).map_err(ApiError::internal)?;
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    if let Some(protocol) = protocol {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_str(protocol).map_err(ApiError::internal)?);
    }
    let shutdown = context.server.shutdown.clone();
    let task = shutdown.clone();
    shutdown.spawn(async move {
        if let Some(Err(error)) = task.race(send(client, response.into_body(), form)).await {
            tracing::debug!(%error, "WebSocket failed");
        }
    });
    Ok(answer)
}

/// Sends the body and closes the connection.
async fn send(client: OnUpgrade, body: ResponseBody, form: MessageFraming) -> Result<(), Error> {
    let Ok(client) = client.await else { return Ok(()) };
    let config = WebSocketConfig::default().max_message_size(Some(INCOMING_MAX)).max_frame_size(Some(INCOMING_MAX));
    let mut socket = WebSocketStream::from_raw_socket(TokioIo::new(client), Role::Server, Some(config)).await;
    send_all(&mut socket, body, form).await?;
    let end = async {
        while let Some(Ok(_)) = socket.next().await {}
        socket.get_mut().shutdown().await
    };
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, end).await;
    Ok(())
}

/// Returns at the end of the body, or when the client disconnects.
async fn send_all(socket: &mut Socket, mut body: ResponseBody, form: MessageFraming) -> Result<(), Error> {
    if matches!(form, MessageFraming::Bytes | MessageFraming::Base64) {
        socket.send(message(Bytes::new(), form)?).await?;
    }
    loop {
        tokio::select! {
            // Reading also answers pings.
            heard = socket.next() => match heard {
                None | Some(Ok(Message::Close(_))) => return Ok(()),
                Some(heard) => drop(heard?),
            },
            frame = body.frame() => {
                let Some(Ok(frame)) = frame else { break };
                let Ok(data) = frame.into_data() else { continue };
                for part in parts(data, form) {
                    socket.feed(message(part, form)?).await?;
                }
                socket.flush().await?;
            }
        }
    }
    socket.close(None).await
}

fn message(part: Bytes, form: MessageFraming) -> Result<Message, Error> {
    Ok(match form {
        MessageFraming::Bytes | MessageFraming::Frames => Message::Binary(part),
        MessageFraming::Base64 => Message::text(STANDARD.encode(&part)),
        MessageFraming::Lines => {
            Message::Text(Utf8Bytes::try_from(part).map_err(|error| Error::Utf8(error.to_string()))?)
        }
    })
}

/// Divides a chunk of a body into messages. Events are never split between chunks.
fn parts(mut data: Bytes, form: MessageFraming) -> Vec<Bytes> {
    let mut parts = Vec::new();
    while !data.is_empty() {
        let end = match form {
            MessageFraming::Bytes | MessageFraming::Base64 => data.len(),
            MessageFraming::Lines => data.iter().position(|byte| *byte == b'\n').map_or(data.len(), |at| at + 1),
            MessageFraming::Frames => {
                let length = data.first_chunk().map_or(0, |length| u32::from_be_bytes(*length));
                let _ = data.split_to(data.len().min(4));
                usize::try_from(length).map_or(data.len(), |length| length.min(data.len()))
            }
        };
        parts.push(data.split_to(end));
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_is_a_message() {
        let cut = |data: &'static [u8], form| parts(Bytes::from_static(data), form);
        assert_eq!(cut(b"{1}\n{2}\n", MessageFraming::Lines), [&b"{1}\n"[..], b"{2}\n"]);
        assert_eq!(cut(b"\0\0\0\x02ab\0\0\0\x01c", MessageFraming::Frames), [&b"ab"[..], b"c"]);
        assert_eq!(cut(b"a\nb", MessageFraming::Bytes), [&b"a\nb"[..]]);
    }
}
