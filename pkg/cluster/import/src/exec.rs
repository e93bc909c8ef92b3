//! Runs a command in a pod, over WebSocket. Each message begins with the number of its channel.
//! See <https://github.com/kubernetes/enhancements/tree/master/keps/sig-api-machinery/4006-transition-spdy-to-websockets>.

use std::time::Duration;

use bytes::Bytes;
use client::percent_encode;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt as _, StreamExt as _};
use http::{Request, StatusCode};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::time::{Instant, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::cluster::ClusterApi;
use crate::error::ImportError;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
/// A message on this channel closes the channel that it names. It is new in version 5 of the protocol.
const CLOSE: u8 = 255;
/// A checksum is silent for a long time. The answers to pings show that its connection is alive.
const PING_INTERVAL: Duration = Duration::from_secs(15);
const SILENCE_MAX: Duration = Duration::from_secs(300);
const STDERR_MAX: usize = 2000;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

pub struct PodCommand {
    pod: String,
    input: SplitSink<Socket, Message>,
    output: SplitStream<Socket>,
    errors: Vec<u8>,
}

impl PodCommand {
    /// `path` is that of the pod.
    pub async fn start(cluster: &ClusterApi, path: &str, script: &str, has_input: bool) -> Result<Self, ImportError> {
        let pod = path.rsplit('/').next().unwrap_or_default().to_owned();
        let mut uri = format!("{path}/exec?stdin={has_input}&stdout=true&stderr=true&command=sh&command=-c&command=");
        percent_encode(&format!("set -eo pipefail; {script}"), &mut uri);
        let request = Request::get(uri)
            .header("connection", "Upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", generate_key())
            // Only the new cluster gets input, and the old one may not know version 5.
            .header("sec-websocket-protocol", if has_input { "v5.channel.k8s.io" } else { "v4.channel.k8s.io" });
        let failed = |cause: String| ImportError::Command { pod: pod.clone(), cause };
        let request = request.body(kube::client::Body::empty()).map_err(|error| failed(error.to_string()))?;
        let response =
            timeout(SILENCE_MAX, cluster.upgrades.send(request)).await.map_err(|late| failed(late.to_string()))?;
        let response = response.map_err(|error| cluster.failed(error))?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let status = response.status();
            let body = response.into_body().collect_bytes().await.unwrap_or_default();
            return Err(failed(format!("exec answers {status}: {}", String::from_utf8_lossy(&body).trim())));
        }
        let upgraded = hyper::upgrade::on(response).await.map_err(|error| failed(error.to_string()))?;
        let (input, output) = Socket::from_raw_socket(TokioIo::new(upgraded), Role::Client, None).await.split();
        Ok(Self { pod, input, output, errors: Vec::new() })
    }

    fn failed(&self, cause: impl std::fmt::Display) -> ImportError {
        let errors = String::from_utf8_lossy(&self.errors);
        let cause = if errors.trim().is_empty() { cause.to_string() } else { errors.trim().to_owned() };
        ImportError::Command { pod: self.pod.clone(), cause }
    }

    /// The next part of the output, or `None` after the command has succeeded. Safe to cancel.
    pub async fn read(&mut self) -> Result<Option<Bytes>, ImportError> {
        let mut heard = Instant::now();
        loop {
            let message = match timeout(PING_INTERVAL, self.output.next()).await {
                Ok(Some(Ok(message))) => message,
                Ok(Some(Err(error))) => return Err(self.failed(error)),
                Ok(None) => return Err(self.failed("the connection has ended")),
                Err(_) if heard.elapsed() > SILENCE_MAX => return Err(self.failed("it does not answer")),
                Err(_) => {
                    self.send(Message::Ping(Bytes::new())).await?;
                    continue;
                }
            };
            heard = Instant::now();
            let Message::Binary(data) = message else { continue };
            match data.split_first() {
                Some((&STDOUT, [_, ..])) => return Ok(Some(data.slice(1..))),
                Some((&STDERR, text)) => {
                    self.errors.extend(text.iter().take(STDERR_MAX.saturating_sub(self.errors.len())))
                }
                Some((&STATUS, status @ [_, ..])) => {
                    let status: Value = apimachinery::tree::parse(status).unwrap_or_default();
                    return if status["status"] == "Success" { Ok(None) } else { Err(self.failed(&status["message"])) };
                }
                _ => {}
            }
        }
    }

    async fn send(&mut self, message: Message) -> Result<(), ImportError> {
        match timeout(SILENCE_MAX, self.input.send(message)).await {
            Ok(sent) => sent.map_err(|error| self.failed(error)),
            Err(_) => Err(self.failed("it takes no input")),
        }
    }

    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), ImportError> {
        self.send(Message::binary([&[STDIN], bytes].concat())).await
    }

    pub async fn close_input(&mut self) -> Result<(), ImportError> {
        self.send(Message::binary(vec![CLOSE, STDIN])).await
    }

    /// Waits for the end, and returns the last line of the output.
    pub async fn finish(mut self) -> Result<String, ImportError> {
        let mut output = Vec::new();
        while let Some(part) = self.read().await? {
            output.extend(part);
            output.drain(..output.len().saturating_sub(STDERR_MAX));
        }
        Ok(String::from_utf8_lossy(&output).lines().last().unwrap_or_default().trim().to_owned())
    }
}
