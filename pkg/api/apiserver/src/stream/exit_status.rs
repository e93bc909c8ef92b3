//! The streams of exec and attach, which never end without a status.
//!
//! Clients take a stream that ends without one for success, so a script would keep half of a database dump. If the runtime,
//! the kubelet, the way to it or this server ends first, the client gets a status of `Failure` instead.

use std::io;
use std::time::Duration;

use base64::Engine as _;
use bytes::BytesMut;
use component_base::Shutdown;
use http::HeaderMap;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

const FAILURE: &str =
    r#"{"metadata":{},"status":"Failure","message":"the connection to the container ended before the command did"}"#;
/// How the runtimes' statuses begin.
const STATUS_START: &[u8] = br#"{"metadata":{},"status":"#;
const CHUNK: usize = 32 << 10;
/// Runtimes send frames of about [`CHUNK`] bytes.
const FRAME_BYTES_MAX: usize = 16 << 20;
/// The time for the client to confirm the end.
const PATIENCE: Duration = Duration::from_secs(30);
/// The same while this server stops.
const PATIENCE_AT_SHUTDOWN: Duration = Duration::from_secs(1);

const WEBSOCKET_TEXT: u8 = 0x81;
const WEBSOCKET_BINARY: u8 = 0x82;
const WEBSOCKET_CLOSE: u8 = 0x88;
const NORMAL_CLOSE: [u8; 4] = [WEBSOCKET_CLOSE, 2, 0x03, 0xe8];
const STATUS_CHANNEL: u8 = 3;

/// The names of SPDY streams are compressed. client-go opens the one for the status first, so it has this ID.
const STATUS_STREAM: [u8; 4] = [0, 0, 0, 1];
const SPDY_RESET: [u8; 4] = [0x80, 3, 0, 3];
const SPDY_GOAWAY: [u8; 4] = [0x80, 3, 0, 7];
const SPDY_FIN: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Framing {
    Spdy,
    WebSocket,
    Base64WebSocket,
}

/// What a frame to the client means for the status.
enum FrameKind {
    Status,
    /// Data on another SPDY stream. A client that opens its streams in another order gets its status in this way.
    Output {
        is_like_status: bool,
    },
    /// No status can follow.
    End,
    Other,
}

/// Follows the frames to the client. Pure.
#[derive(Clone, Copy, Debug)]
pub struct StatusWatch {
    framing: Framing,
    has_status: bool,
    ends_like_status: bool,
}

impl StatusWatch {
    /// Reads the response to the upgrade. `None` for the protocols before version 4, in which a success has no status.
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        let named = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let framing = match (named("x-stream-protocol-version"), named("sec-websocket-protocol")) {
            (_, Some("v4.channel.k8s.io" | "v5.channel.k8s.io")) => Framing::WebSocket,
            (_, Some("v4.base64.channel.k8s.io")) => Framing::Base64WebSocket,
            (Some("v4.channel.k8s.io" | "v5.channel.k8s.io"), None) => Framing::Spdy,
            _ => return None,
        };
        Some(Self { framing, has_status: false, ends_like_status: false })
    }

    /// Returns how many bytes may go to the client, and whether the end follows them too early. Only whole frames pass,
    /// so that a status can follow at any time.
    fn pass(&mut self, bytes: &[u8]) -> (usize, bool) {
        let mut passed = 0;
        while !self.has_status {
            let Some((head, payload)) = self.split_frame(&bytes[passed..]) else { return (passed, false) };
            match self.kind(head, payload) {
                FrameKind::Status => self.has_status = true,
                FrameKind::Output { is_like_status } => self.ends_like_status = is_like_status,
                FrameKind::End if self.ends_like_status => self.has_status = true,
                FrameKind::End => return (passed, true),
                FrameKind::Other => {}
            }
            passed += head.len() + payload.len();
        }
        (bytes.len(), false)
    }

    /// The head and the payload of the first frame, if it is whole.
    fn split_frame<'a>(&self, bytes: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let number = |digits: &[u8]| digits.iter().fold(0_u64, |sum, digit| (sum << 8) | u64::from(*digit));
        // The WebSocket frames of a server have no mask.
        let (head, length) = match (self.framing, *bytes.get(1)?) {
            (Framing::Spdy, _) => (8, number(bytes.get(5..8)?)),
            (_, 126) => (4, number(bytes.get(2..4)?)),
            (_, 127) => (10, number(bytes.get(2..10)?)),
            (_, length) => (2, u64::from(length)),
        };
        let (head, rest) = bytes.split_at_checked(head)?;
        Some((head, rest.get(..usize::try_from(length).ok()?)?))
    }

    fn kind(&self, head: &[u8], payload: &[u8]) -> FrameKind {
        if self.framing == Framing::Spdy {
            return spdy_kind(head, payload);
        }
        // A message that has only its channel says that the streams are open.
        match (head.first(), payload) {
            (Some(&WEBSOCKET_CLOSE), _) => FrameKind::End,
            (Some(&(WEBSOCKET_TEXT | WEBSOCKET_BINARY)), [STATUS_CHANNEL | b'3', _, ..]) => FrameKind::Status,
            _ => FrameKind::Other,
        }
    }

    /// The last bytes for the client.
    fn ending(&self) -> Vec<u8> {
        if self.has_status {
            return Vec::new();
        }
        match self.framing {
            Framing::Spdy => spdy_frame(STATUS_STREAM, SPDY_FIN, FAILURE.as_bytes()),
            Framing::WebSocket => {
                let message = [&[STATUS_CHANNEL][..], FAILURE.as_bytes()].concat();
                [websocket_frame(WEBSOCKET_BINARY, &message), NORMAL_CLOSE.to_vec()].concat()
            }
            Framing::Base64WebSocket => {
                let message = format!("{STATUS_CHANNEL}{}", base64::engine::general_purpose::STANDARD.encode(FAILURE));
                [websocket_frame(WEBSOCKET_TEXT, message.as_bytes()), NORMAL_CLOSE.to_vec()].concat()
            }
        }
    }
}

fn spdy_kind(head: &[u8], payload: &[u8]) -> FrameKind {
    let Some((&name, &[flags, ..])) = head.split_first_chunk::<4>() else { return FrameKind::Other };
    match name {
        STATUS_STREAM if !payload.is_empty() => FrameKind::Status,
        STATUS_STREAM if flags & SPDY_FIN != 0 => FrameKind::End,
        SPDY_RESET if payload.starts_with(&STATUS_STREAM) => FrameKind::End,
        SPDY_GOAWAY => FrameKind::End,
        [..0x80, ..] if !payload.is_empty() => FrameKind::Output { is_like_status: payload.starts_with(STATUS_START) },
        _ => FrameKind::Other,
    }
}

/// `payload` must be shorter than 16 MiB.
fn spdy_frame(name: [u8; 4], flags: u8, payload: &[u8]) -> Vec<u8> {
    let flags_and_length = (u32::from(flags) << 24) | payload.len() as u32;
    [&name[..], &flags_and_length.to_be_bytes(), payload].concat()
}

/// `payload` must be shorter than 64 KiB.
fn websocket_frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    match payload.len() {
        length @ ..126 => [&[kind, length as u8][..], payload].concat(),
        length => [&[kind, 126][..], &(length as u16).to_be_bytes(), payload].concat(),
    }
}

/// Copies in both directions until the output has ended or the client is lost.
pub async fn relay<S: AsyncRead + AsyncWrite + Send>(client: S, kubelet: S, watch: StatusWatch, shutdown: &Shutdown) {
    let (from_client, to_client) = tokio::io::split(client);
    let (from_kubelet, to_kubelet) = tokio::io::split(kubelet);
    let both = async {
        let mut input = std::pin::pin!(pass_input(from_client, to_kubelet));
        let mut output = std::pin::pin!(pass_output(from_kubelet, to_client, watch, shutdown));
        tokio::select! {
            ended = &mut input => { ended?; output.await }
            // A connection that is closed with unread input is reset, and the client could lose the status.
            ended = &mut output => { ended?; timeout(PATIENCE, input).await? }
        }
    };
    let given_up = async {
        shutdown.triggered().await;
        sleep(PATIENCE_AT_SHUTDOWN).await;
    };
    tokio::select! {
        outcome = both => if let Err(error) = outcome {
            tracing::debug!(%error, "the streams of a command failed");
        },
        () = given_up => {}
    }
}

/// Fails only if the client does. Input for a kubelet that has left is dropped.
async fn pass_input(mut client: impl AsyncRead + Unpin, mut kubelet: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut chunk = BytesMut::with_capacity(CHUNK);
    while client.read_buf(&mut chunk).await? > 0 {
        let _ = send(&mut kubelet, &chunk).await;
        chunk.clear();
    }
    let _ = kubelet.shutdown().await;
    Ok(())
}

/// Fails only if the client does.
async fn pass_output(
    mut kubelet: impl AsyncRead + Send + Unpin,
    mut client: impl AsyncWrite + Unpin,
    mut watch: StatusWatch,
    shutdown: &Shutdown,
) -> io::Result<()> {
    let mut pending = BytesMut::new();
    while pending.len() < FRAME_BYTES_MAX {
        pending.reserve(CHUNK);
        let Some(Ok(1..)) = shutdown.race(kubelet.read_buf(&mut pending)).await else { break };
        let (whole, is_cut_short) = watch.pass(&pending);
        send(&mut client, &pending.split_to(whole)).await?;
        if is_cut_short {
            break;
        }
    }
    send(&mut client, &watch.ending()).await?;
    client.shutdown().await
}

async fn send(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

#[cfg(test)]
mod tests;
