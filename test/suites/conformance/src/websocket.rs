//! Responses that arrive over a WebSocket.

use anyhow::{Context as _, ensure};
use futures::StreamExt as _;
use http::header::{CONNECTION, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE};
use http::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use kube::Client;
use kube::client::Body;
use testkit::HANG_LIMIT;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::{Message, Role};

/// Requests a path with one of Kubernetes' subprotocols, and returns the messages until the server closes.
pub async fn messages(client: &Client, path: &str, protocol: &str) -> anyhow::Result<Vec<Vec<u8>>> {
    let request = Request::get(path)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_VERSION, "13")
        .header(SEC_WEBSOCKET_KEY, generate_key())
        .header(SEC_WEBSOCKET_PROTOCOL, protocol);
    let response = client.send(request.body(Body::empty())?).await.with_context(|| path.to_owned())?;
    ensure!(response.status() == StatusCode::SWITCHING_PROTOCOLS, "{path} MUST upgrade, not {}", response.status());
    let stream = TokioIo::new(hyper::upgrade::on(response).await?);
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Client, None).await;
    let all = async {
        let mut messages = Vec::new();
        while let Some(message) = socket.next().await {
            match message? {
                Message::Close(_) => break,
                Message::Ping(_) | Message::Pong(_) => {}
                message => messages.push(message.into_data().to_vec()),
            }
        }
        anyhow::Ok(messages)
    };
    tokio::time::timeout(HANG_LIMIT, all).await.with_context(|| format!("{path} MUST end"))?
}
