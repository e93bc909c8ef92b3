//! Port forwarding for newer clients, which send SPDY inside of a WebSocket. The SPDY stream is unwrapped and forwarded
//! to the runtime's streaming server, as if from an older client.

use axum::extract::Request;
use axum::response::Response;
use base64::Engine as _;
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use http::HeaderMap;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

use super::upgrade::{accept_websocket, offered, open_spdy};

const PROTOCOL: &str = "SPDY/3.1+portforward.k8s.io";
/// The maximum size of a message to the client.
const CHUNK: usize = 32 * 1024;

pub fn is_wanted(headers: &HeaderMap) -> bool {
    offered(headers).iter().any(|p| p == PROTOCOL)
}

pub async fn serve(url: &str, request: Request) -> Response {
    match open_spdy(url, "portforward.k8s.io").await {
        Ok(server) => accept_websocket(request, PROTOCOL, |client| copy(client, server)),
        Err(answer) => *answer,
    }
}

/// Copies both directions. When one ends, the other is closed too.
async fn copy<C, S>(client: WebSocketStream<C>, server: S)
where
    C: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let (mut to_client, mut from_client) = client.split();
    let (mut from_server, mut to_server) = tokio::io::split(server);
    let upwards = async {
        while let Some(Ok(message)) = from_client.next().await {
            let data: Bytes = match message {
                Message::Binary(data) => data,
                // Old proxies convert binary frames to text.
                Message::Text(text) => match base64::engine::general_purpose::STANDARD.decode(text.as_str()) {
                    Ok(data) => data.into(),
                    Err(_) => break,
                },
                Message::Close(_) => break,
                _ => continue,
            };
            if to_server.write_all(&data).await.is_err() {
                break;
            }
        }
        let _ = to_server.shutdown().await;
    };
    let downwards = async {
        let mut chunk = vec![0u8; CHUNK];
        while let Ok(count) = from_server.read(&mut chunk).await {
            let Some(data) = chunk.get(..count).filter(|d| !d.is_empty()) else { break };
            if to_client.send(Message::Binary(Bytes::copy_from_slice(data))).await.is_err() {
                break;
            }
        }
        let _ = to_client.close().await;
    };
    tokio::select! {
        () = upwards => {}
        () = downwards => {}
    }
}
