//! exec and attach for clients of `v5.channel.k8s.io`, the WebSocket protocol that can close stdin. Runtimes may not
//! know it, so each of its channels becomes a SPDY stream.

use std::io;
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use futures::{Sink, SinkExt as _, Stream, StreamExt as _};
use http::HeaderMap;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use super::missed_output::{self, HasOutput};
use super::spdy::{self, SpdyFrame};
use super::stream::RequestedStreams;
use super::upgrade::{accept_websocket, bad_gateway, offered, open_spdy};

const PROTOCOL: &str = "v5.channel.k8s.io";
/// The types of streams, by the number of their channel.
const TYPES: [&str; 5] = ["stdin", "stdout", "stderr", "error", "resize"];
const STDIN: u8 = 0;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
/// A message on this channel closes the channel that it names.
const CLOSE: u8 = 255;
/// The largest frame to the runtime.
const CHUNK: usize = 32 << 10;
/// The time for the runtime to accept the streams, and for the client to confirm the end.
const PATIENCE: Duration = Duration::from_secs(30);

pub fn is_wanted(headers: &HeaderMap) -> bool {
    offered(headers).iter().any(|protocol| protocol == PROTOCOL)
}

pub async fn serve(url: &str, streams: RequestedStreams, request: Request) -> Response {
    let mut server = match open_spdy(url, "v4.channel.k8s.io").await {
        Ok(server) => BufReader::new(server),
        Err(answer) => return *answer,
    };
    let is_open = [streams.stdin, streams.stdout, streams.stderr, true, streams.tty];
    let open: Vec<u8> = (0..=RESIZE).filter(|channel| is_open[usize::from(*channel)]).collect();
    let opened = timeout(PATIENCE, open_streams(&mut server, &open)).await;
    if let Err(error) = opened.map_err(io::Error::from).flatten() {
        return bad_gateway(&error);
    }
    accept_websocket(request, PROTOCOL, move |client| copy(client, server, open, streams.has_output))
}

/// Clients use odd ids, in ascending order.
fn stream_of(channel: u8) -> u32 {
    u32::from(channel) * 2 + 1
}

/// The server drops the data of a stream that it has not accepted yet.
async fn open_streams(server: &mut (impl AsyncRead + AsyncWrite + Unpin), channels: &[u8]) -> io::Result<()> {
    let streams = channels.iter().map(|channel| (stream_of(*channel), TYPES[usize::from(*channel)]));
    server.write_all(&spdy::open_streams(streams)?).await?;
    for _ in channels {
        if spdy::read(server).await? != SpdyFrame::Reply {
            return Err(io::Error::other("it refuses a stream"));
        }
    }
    Ok(())
}

async fn copy<C, S>(client: WebSocketStream<C>, server: S, open: Vec<u8>, has_output: Option<HasOutput>)
where
    C: AsyncRead + AsyncWrite + Unpin,
    S: AsyncRead + AsyncWrite,
{
    let (to_client, from_client) = client.split();
    let (from_server, to_server) = tokio::io::split(server);
    let mut input = std::pin::pin!(pass_input(from_client, to_server, &open));
    tokio::select! {
        () = &mut input => {}
        // A connection that is closed with unread input is reset, and the client could lose the exit status.
        () = pass_output(from_server, to_client, &open, has_output) => drop(timeout(PATIENCE, input).await),
    }
}

/// Returns when the client has left. Input for a command that has ended is dropped.
async fn pass_input<E>(
    mut client: impl Stream<Item = Result<Message, E>> + Unpin,
    mut server: impl AsyncWrite + Unpin,
    open: &[u8],
) {
    let is_input = |channel: u8| matches!(channel, STDIN | RESIZE) && open.contains(&channel);
    while let Some(message) = client.next().await.and_then(Result::ok) {
        if !message.is_binary() && !message.is_text() {
            continue;
        }
        let frames = match *message.into_data() {
            [CLOSE, channel] if is_input(channel) => spdy::close(stream_of(channel)),
            [channel, ref bytes @ ..] if is_input(channel) => {
                bytes.chunks(CHUNK).map(|chunk| spdy::data(stream_of(channel), chunk)).collect::<Vec<_>>().concat()
            }
            _ => continue,
        };
        let _ = server.write_all(&frames).await;
    }
}

async fn pass_output(
    mut server: impl AsyncRead + Unpin,
    mut client: impl Sink<Message> + Unpin,
    open: &[u8],
    mut has_output: Option<HasOutput>,
) {
    let mut has_status = false;
    // An empty message on the first output tells the client that the streams are open.
    let mut message: Vec<u8> = open.iter().copied().filter(|channel| *channel != STDIN).take(1).collect();
    while message.is_empty() || client.send(Message::binary(std::mem::take(&mut message))).await.is_ok() {
        match spdy::read(&mut server).await {
            Ok(SpdyFrame::Data { stream, bytes }) if !bytes.is_empty() => {
                let channel = (stream / 2) as u8;
                has_status |= channel == STATUS;
                // The status comes last, so the attach was silent if the status is its first data.
                let has_missed_output = match has_output.take() {
                    Some(has_output) if channel == STATUS => has_output.await,
                    _ => false,
                };
                let bytes = if has_missed_output { missed_output::STATUS.as_bytes() } else { &bytes[..] };
                message = [&[channel], bytes].concat();
            }
            Ok(SpdyFrame::End) | Err(_) => break,
            Ok(_) => {}
        }
    }
    // Clients take a normal end without a status for success.
    let (code, reason) =
        if has_status { (CloseCode::Normal, "") } else { (CloseCode::Error, "the container runtime sent no status") };
    let _ = client.send(Message::Close(Some(CloseFrame { code, reason: reason.into() }))).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_end_is_normal_only_after_a_status() {
        for (channel, expected) in [(1, CloseCode::Error), (STATUS, CloseCode::Normal)] {
            let mut sent: Vec<Message> = Vec::new();
            pass_output(&spdy::data(stream_of(channel), b"{}")[..], &mut sent, &[1, STATUS], None).await;
            assert!(matches!(sent.last(), Some(Message::Close(Some(end))) if end.code == expected), "{sent:?}");
        }
    }
}
