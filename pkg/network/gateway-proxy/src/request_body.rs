//! The body of a request on its way through the proxy, frame by frame.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep};

use crate::refusal::RequestRefusal;

/// How many frames a copy may lag behind. A slower one is given up, so that it never delays the request itself.
const COPY_LAG_MAX: usize = 64;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// `None` is the regular end.
type Copied = Option<Frame<Bytes>>;

/// Measures how long a body has no next frame.
pub struct BodyIdleTimer {
    limit: Option<Duration>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl BodyIdleTimer {
    pub fn new(limit: Option<Duration>) -> Self {
        Self { limit, timer: None }
    }

    pub fn is_too_long<T>(&mut self, polled: &Poll<T>, cx: &mut Context<'_>) -> bool {
        let Some(limit) = self.limit.filter(|_| polled.is_pending()) else {
            self.timer = None;
            return false;
        };
        self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit))).as_mut().poll(cx).is_ready()
    }
}

enum BodyInput {
    Client(Incoming),
    Copy { frames: mpsc::Receiver<Copied>, size: SizeHint, is_over: bool },
}

struct BodySource {
    input: BodyInput,
    is_started: bool,
    copies: Vec<mpsc::Sender<Copied>>,
    /// How many more bytes the route allows.
    allowance: u64,
    silence: BodyIdleTimer,
    /// When the endpoint took the last frame; `None` while it waits for the client.
    taken_at: Option<Instant>,
    is_sent: bool,
    fault: Option<RequestRefusal>,
}

impl BodySource {
    fn new(input: BodyInput) -> Self {
        Self {
            is_sent: input.is_end(),
            input,
            is_started: false,
            copies: Vec::new(),
            allowance: u64::MAX,
            silence: BodyIdleTimer::new(None),
            taken_at: Some(Instant::now()),
            fault: None,
        }
    }

    /// Applies the limits to the client's next frame.
    fn judge(
        &mut self,
        polled: &Poll<Option<hyper::Result<Frame<Bytes>>>>,
        cx: &mut Context<'_>,
    ) -> Result<(), RequestRefusal> {
        self.taken_at = polled.is_ready().then(Instant::now);
        self.is_sent = matches!(polled, Poll::Ready(None)) || self.input.is_end();
        if let Poll::Ready(Some(Ok(frame))) = polled {
            let size = frame.data_ref().map_or(0, Bytes::len) as u64;
            self.allowance = self.allowance.checked_sub(size).ok_or(RequestRefusal::TOO_LARGE)?;
        }
        if self.silence.is_too_long(polled, cx) { Err(RequestRefusal::STALLED) } else { Ok(()) }
    }

    /// Passes a frame on to the copies; `None` at the end.
    fn copy(&mut self, frame: Option<&Frame<Bytes>>) {
        let duplicate = |frame: &Frame<Bytes>| match (frame.data_ref(), frame.trailers_ref()) {
            (Some(data), _) => Frame::data(data.clone()),
            (None, trailers) => Frame::trailers(trailers.cloned().unwrap_or_default()),
        };
        self.copies.retain(|copy| copy.try_send(frame.map(duplicate)).is_ok());
    }
}

/// The body of a client's request. Clones share it, so that a request that reached no backend can be sent again.
/// Most requests have none, and share nothing.
#[derive(Clone)]
pub struct RequestBody(Option<Arc<Mutex<BodySource>>>);

impl RequestBody {
    /// `silence` is how long the client may send nothing.
    pub fn new(incoming: Incoming, size_limit: Option<u64>, silence: Option<Duration>) -> Self {
        if incoming.is_end_stream() {
            return Self::empty();
        }

        let allowance = size_limit.unwrap_or(u64::MAX);
        let silence = BodyIdleTimer::new(silence);
        Self::sharing(BodySource { allowance, silence, ..BodySource::new(BodyInput::Client(incoming)) })
    }

    fn sharing(source: BodySource) -> Self {
        Self(Some(Arc::new(Mutex::new(source))))
    }

    pub fn empty() -> Self {
        Self(None)
    }

    /// The limit that the client has broken.
    pub fn fault(&self) -> Option<RequestRefusal> {
        self.0.as_ref()?.lock().fault
    }

    /// Returns when the endpoint has not read the body for `send`, or when it has had all of it for `read`.
    pub async fn until_overdue(&self, send: Option<Duration>, read: Option<Duration>) {
        let Some(shortest) = send.into_iter().chain(read).min() else { return std::future::pending().await };
        let started = Instant::now();
        loop {
            let (taken_at, is_sent) = self.0.as_ref().map_or((Some(started), true), |source| {
                let source = source.lock();
                (source.taken_at, source.is_sent)
            });
            let due = taken_at.zip(if is_sent { read } else { send }).map(|(at, limit)| at.max(started) + limit);
            let now = Instant::now();
            let next = Instant::now() + shortest;
            if due.is_some_and(|due| due <= now) {
                return;
            }
            tokio::time::sleep_until(due.map_or(next, |due| due.min(next))).await;
        }
    }

    /// Returns a second body with the same contents, which arrive when this one is read.
    pub fn copied(&self) -> Self {
        let Some(source) = &self.0 else { return Self::empty() };
        let (sender, frames) = mpsc::channel(COPY_LAG_MAX);
        let is_over = self.is_end_stream();
        let size = self.size_hint();
        source.lock().copies.push(sender);
        Self::sharing(BodySource::new(BodyInput::Copy { frames, size, is_over }))
    }

    /// Whether a part may have been sent.
    pub fn is_started(&self) -> bool {
        self.0.as_ref().is_some_and(|source| source.lock().is_started)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Some(source) = &self.0 else { return Poll::Ready(None) };
        let mut source = source.lock();
        source.is_started = true;
        let incoming = match &mut source.input {
            BodyInput::Client(incoming) => incoming,
            BodyInput::Copy { is_over: true, .. } => return Poll::Ready(None),
            BodyInput::Copy { frames, is_over, .. } => {
                let copied = std::task::ready!(frames.poll_recv(cx));
                *is_over = !matches!(copied, Some(Some(_)));
                return Poll::Ready(match copied {
                    Some(frame) => frame.map(Ok),
                    None => Some(Err("the request ended early or was too fast for its copy".into())),
                });
            }
        };
        let polled = Pin::new(&mut *incoming).poll_frame(cx);
        if let Err(fault) = source.judge(&polled, cx) {
            source.fault = Some(fault);
            source.copies.clear();
            return Poll::Ready(Some(Err(fault.1.into())));
        }
        let polled = std::task::ready!(polled);
        if !source.copies.is_empty() {
            let is_end = polled.is_none() || source.input.is_end();
            match &polled {
                Some(Ok(frame)) => source.copy(Some(frame)),
                Some(Err(_)) => source.copies.clear(),
                None => {}
            }
            if is_end {
                source.copy(None);
                source.copies.clear();
            }
        }
        Poll::Ready(polled.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|source| source.lock().input.is_end())
    }

    fn size_hint(&self) -> SizeHint {
        let Some(source) = &self.0 else { return SizeHint::with_exact(0) };
        match &source.lock().input {
            BodyInput::Client(incoming) => incoming.size_hint(),
            BodyInput::Copy { size, .. } => *size,
        }
    }
}

impl BodyInput {
    fn is_end(&self) -> bool {
        match self {
            Self::Client(incoming) => incoming.is_end_stream(),
            Self::Copy { is_over, .. } => *is_over,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_without_a_body_has_only_the_limit_for_reading() {
        let [send, read] = [2, 5].map(Duration::from_secs);
        let started = Instant::now();
        RequestBody::empty().until_overdue(Some(send), Some(read)).await;
        assert_eq!(started.elapsed(), read);
    }
}
