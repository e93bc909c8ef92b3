//! Bodies on their way through the proxy, frame by frame.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::Full;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// How many frames a copy may lag behind. A slower one is given up, so that it never delays the request itself.
const COPY_LAG_MAX: usize = 64;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// `None` is the regular end.
type Copied = Option<Frame<Bytes>>;

enum Input {
    Client(Incoming),
    Copy { frames: mpsc::Receiver<Copied>, size: SizeHint, is_over: bool },
}

struct Source {
    input: Input,
    is_started: bool,
    copies: Vec<mpsc::Sender<Copied>>,
}

impl Source {
    fn new(input: Input) -> Self {
        Self { input, is_started: false, copies: Vec::new() }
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
#[derive(Clone)]
pub struct RequestBody(Arc<Mutex<Source>>);

impl RequestBody {
    pub fn new(incoming: Incoming) -> Self {
        Self(Arc::new(Mutex::new(Source::new(Input::Client(incoming)))))
    }

    /// Returns a second body with the same contents, which arrive when this one is read.
    pub fn copied(&self) -> Self {
        let (sender, frames) = mpsc::channel(COPY_LAG_MAX);
        let (is_over, size) = (self.is_end_stream(), self.size_hint());
        self.0.lock().copies.push(sender);
        Self(Arc::new(Mutex::new(Source::new(Input::Copy { frames, size, is_over }))))
    }

    /// Whether a part may have been sent.
    pub fn is_started(&self) -> bool {
        self.0.lock().is_started
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let mut source = self.0.lock();
        source.is_started = true;
        let incoming = match &mut source.input {
            Input::Client(incoming) => incoming,
            Input::Copy { is_over: true, .. } => return Poll::Ready(None),
            Input::Copy { frames, is_over, .. } => {
                let copied = std::task::ready!(frames.poll_recv(cx));
                *is_over = !matches!(copied, Some(Some(_)));
                return Poll::Ready(match copied {
                    Some(frame) => frame.map(Ok),
                    None => Some(Err("the request ended early or was too fast for its copy".into())),
                });
            }
        };
        let polled = std::task::ready!(Pin::new(&mut *incoming).poll_frame(cx));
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
        self.0.lock().input.is_end()
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0.lock().input {
            Input::Client(incoming) => incoming.size_hint(),
            Input::Copy { size, .. } => *size,
        }
    }
}

impl Input {
    fn is_end(&self) -> bool {
        match self {
            Self::Client(incoming) => incoming.is_end_stream(),
            Self::Copy { is_over, .. } => *is_over,
        }
    }
}

/// A place among the streams of an HTTP/2 connection.
pub type Stream = Arc<()>;

/// The body of a response.
pub enum ResponseBody {
    Own(Full<Bytes>),
    /// From a backend. The stream is released with the body.
    Backend {
        body: Incoming,
        _stream: Option<Stream>,
    },
}

impl Default for ResponseBody {
    fn default() -> Self {
        Self::Own(Full::default())
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        match self.get_mut() {
            Self::Own(body) => Pin::new(body).poll_frame(cx).map_err(|never| match never {}),
            Self::Backend { body, .. } => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Own(body) => body.is_end_stream(),
            Self::Backend { body, .. } => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Own(body) => body.size_hint(),
            Self::Backend { body, .. } => body.size_hint(),
        }
    }
}
