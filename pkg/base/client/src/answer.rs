//! A request on its way. Sending and receiving know no types, so that they are compiled once.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use apimachinery::json;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use http::Request;
use kube::Client;
use serde::de::DeserializeOwned;

/// A request, or the reason why it could not be built.
pub(crate) type Prepared = Result<Request<Vec<u8>>, kube::Error>;

/// The JSON of a response, read as `T`. The request is sent when this is first polled.
#[must_use = "the request is not sent unless this is awaited"]
pub struct Answer<T> {
    text: BoxFuture<'static, Result<String, kube::Error>>,
    kind: PhantomData<fn() -> T>,
}

/// Like `Client::request`, which would compile its own transport and deserializer for each type.
pub fn request<T>(client: &Client, request: Request<Vec<u8>>) -> Answer<T> {
    Answer::of(client, Ok(request))
}

impl<T> Answer<T> {
    pub(crate) fn of(client: &Client, request: Prepared) -> Self {
        Self { text: send(client, request), kind: PhantomData }
    }

    pub fn text(self) -> BoxFuture<'static, Result<String, kube::Error>> {
        self.text
    }

    /// Only success or failure, for a caller that does not need the object.
    pub fn unread(self) -> BoxFuture<'static, Result<(), kube::Error>> {
        discard(self.text)
    }

    pub fn if_found(self) -> IfFound<T> {
        IfFound(self)
    }
}

impl<T: DeserializeOwned> Future for Answer<T> {
    type Output = Result<T, kube::Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let text = ready!(self.text.poll_unpin(context))?;
        Poll::Ready(json::from_str(&text).map_err(unreadable))
    }
}

/// An [`Answer`] that is `None` if the object does not exist.
#[must_use = "the request is not sent unless this is awaited"]
pub struct IfFound<T>(Answer<T>);

impl<T: DeserializeOwned> Future for IfFound<T> {
    type Output = Result<Option<T>, kube::Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(match ready!(self.0.poll_unpin(context)) {
            Ok(object) => Ok(Some(object)),
            Err(error) => missing(error).map(|()| None),
        })
    }
}

fn missing(error: kube::Error) -> Result<(), kube::Error> {
    match error {
        kube::Error::Api(status) if status.is_not_found() => Ok(()),
        error => Err(error),
    }
}

fn send(client: &Client, request: Prepared) -> BoxFuture<'static, Result<String, kube::Error>> {
    let client = client.clone();
    Box::pin(async move { client.request_text(request?).await })
}

fn discard(text: BoxFuture<'static, Result<String, kube::Error>>) -> BoxFuture<'static, Result<(), kube::Error>> {
    Box::pin(text.map_ok(drop))
}

fn unreadable(error: serde_json::Error) -> kube::Error {
    tracing::warn!(%error, "cannot parse an answer of the API server");
    kube::Error::SerdeError(error)
}
