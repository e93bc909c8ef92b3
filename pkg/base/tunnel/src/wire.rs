//! The limits, messages and errors that both ends share.

use std::time::Duration;

use component_base::http::{Body, BoxError, BoxStream, full_body};
use http::{Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The value of the `Upgrade` header.
pub const PROTOCOL: &str = "coracle-tunnel/1";

pub const STREAMS_MAX: u32 = 512;
/// One stream carries 10 MB/s at a round trip of 50 ms.
pub const STREAM_WINDOW: u32 = 512 << 10;
/// Every stream can fill its window, so a paused reader never blocks another stream.
pub const CONNECTION_WINDOW: u32 = STREAMS_MAX * STREAM_WINDOW;
/// On a slow uplink, a ping waits behind a window of data.
pub const PING_TIMEOUT: Duration = Duration::from_secs(20);
const MESSAGE_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the node has no tunnel")]
    NoTunnel,
    #[error("the answer is {0}")]
    Refused(StatusCode),
    #[error("no answer in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error("invalid message: {0}")]
    Message(BoxError),
}

pub fn encode(message: &impl Serialize) -> Result<Body, Error> {
    Ok(full_body(serde_json::to_vec(message).map_err(|error| Error::Message(error.into()))?.into()))
}

pub async fn decode<T: DeserializeOwned>(body: Incoming) -> Result<T, Error> {
    decode_within(body, MESSAGE_BYTES_MAX).await
}

pub async fn decode_within<T: DeserializeOwned>(body: Incoming, bytes_max: usize) -> Result<T, Error> {
    let bytes = Limited::new(body, bytes_max).collect().await.map_err(Error::Message)?.to_bytes();
    serde_json::from_slice(&bytes).map_err(|error| Error::Message(error.into()))
}

pub fn require(status: StatusCode, response: Response<Incoming>) -> Result<Response<Incoming>, Error> {
    if response.status() == status { Ok(response) } else { Err(Error::Refused(response.status())) }
}

pub async fn upgraded(response: Response<Incoming>) -> Result<BoxStream, Error> {
    Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
}
