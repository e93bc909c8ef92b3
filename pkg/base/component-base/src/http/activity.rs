//! Detects idle clients, and those that stop reading. A connection whose socket accepts no data is closed, and a response that nobody
//! reads is dropped, so that neither holds memory indefinitely.
//!
//! This costs nothing while clients read: a timer is only armed while data waits to be read.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep};

use crate::task::when_woken;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The state of one connection.
pub struct ConnectionActivity {
    opened: Instant,
    begun: AtomicU64,
    /// Unfinished responses.
    running: AtomicUsize,
    /// When the last of them ended, in milliseconds after the connection was opened.
    quiet_since: AtomicU64,
    quiet: Notify,
    /// Streams that users may pause. While there are any, no timeout applies.
    patient: AtomicUsize,
    limit: Duration,
    streams: Mutex<Vec<Weak<dyn ErasedStream>>>,
    armed: AtomicBool,
    fetched: Notify,
}

/// A streamed body.
struct StreamedBody<B> {
    body: Option<B>,
    /// When the last chunk was handed out; `None` while the client waits for the server.
    since: Option<Instant>,
}

/// A streamed body of any type.
trait ErasedStream: Send + Sync {
    /// Drops the body if its client has not read for `limit`. Returns whether it is left, and whether it may become overdue.
    fn let_go(&self, limit: Duration) -> (bool, bool);
}

impl<B: Send> ErasedStream for Mutex<StreamedBody<B>> {
    fn let_go(&self, limit: Duration) -> (bool, bool) {
        let mut stream = self.lock();
        if stream.since.is_some_and(|since| since.elapsed() >= limit) {
            stream.body = None;
        }
        (stream.body.is_some(), stream.body.is_some() && stream.since.is_some())
    }
}

impl ConnectionActivity {
    /// `limit` is how long a client may stop reading.
    pub fn new(limit: Duration) -> Arc<Self> {
        Arc::new(Self {
            opened: Instant::now(),
            begun: AtomicU64::new(0),
            running: AtomicUsize::new(0),
            quiet_since: AtomicU64::new(0),
            quiet: Notify::new(),
            patient: AtomicUsize::new(0),
            limit,
            streams: Mutex::default(),
            armed: AtomicBool::new(false),
            fetched: Notify::new(),
        })
    }

    /// Counts a running request; it ends when the response is dropped.
    pub fn begin(self: &Arc<Self>) -> RunningRequest {
        self.begun.fetch_add(1, Ordering::AcqRel);
        self.running.fetch_add(1, Ordering::AcqRel);
        RunningRequest { activity: self.clone(), patient: false }
    }

    /// Since when the connection has no request; `None` while it has one.
    pub fn quiet_since(&self) -> Option<Instant> {
        let since = self.opened + Duration::from_millis(self.quiet_since.load(Ordering::Acquire));
        (self.running.load(Ordering::Acquire) == 0).then_some(since)
    }

    pub(super) fn requests_begun(&self) -> u64 {
        self.begun.load(Ordering::Acquire)
    }

    /// Whether the next bytes belong to a new request, and not to a body or another protocol.
    pub(super) fn is_between_requests(&self) -> bool {
        self.running.load(Ordering::Acquire) == 0 && !self.is_patient()
    }

    fn is_patient(&self) -> bool {
        self.patient.load(Ordering::Acquire) > 0
    }

    /// Returns once there has been no request for `time`. Causes no wakeups while requests run.
    async fn idle(&self, time: Duration) {
        loop {
            let Some(due) = self.quiet_since().map(|since| since + time) else {
                self.quiet.notified().await;
                continue;
            };
            if due <= Instant::now() {
                return;
            }
            tokio::time::sleep_until(due).await;
        }
    }

    /// Drops responses that are not read in time. Never returns.
    async fn watch_streams(&self) {
        loop {
            if !self.armed.load(Ordering::Acquire) {
                self.fetched.notified().await;
            }
            tokio::time::sleep(self.limit).await;
            // The next chunk that is handed out arms the timer again.
            self.armed.store(false, Ordering::Release);
            if self.let_go() {
                self.armed.store(true, Ordering::Release);
            }
        }
    }

    /// Drops overdue responses. Returns true if others may become overdue.
    fn let_go(&self) -> bool {
        let mut waiting = false;
        self.streams.lock().retain(|stream| {
            let (is_left, waits) = stream.upgrade().map_or((false, false), |stream| stream.let_go(self.limit));
            waiting |= waits;
            is_left
        });
        waiting
    }

    /// Drives a connection until it ends. After `end`, or after `idle` without a request, it calls `finish`, which lets
    /// running requests complete. A client that ignores that has the limit for reading to disconnect.
    pub async fn drive<C: Future>(
        &self,
        mut connection: Pin<&mut C>,
        finish: impl FnOnce(Pin<&mut C>),
        idle: Duration,
        end: impl Future<Output = ()>,
    ) -> Option<C::Output> {
        let mut streams = std::pin::pin!(self.watch_streams());
        let due = async {
            tokio::select! {
                () = end => {}
                () = self.idle(idle) => {}
                () = streams.as_mut() => {}
            }
        };
        tokio::select! {
            ended = connection.as_mut() => return Some(ended),
            () = when_woken(due) => {}
        }
        finish(connection.as_mut());
        let ignored = async {
            tokio::time::sleep(self.limit).await;
            self.idle(self.limit).await;
        };
        tokio::select! {
            ended = connection => Some(ended),
            () = ignored => None,
            () = streams => None,
        }
    }

    fn handed_out(&self) {
        if !self.armed.swap(true, Ordering::AcqRel) {
            self.fetched.notify_one();
        }
    }
}

/// A running request.
pub struct RunningRequest {
    activity: Arc<ConnectionActivity>,
    patient: bool,
}

impl RunningRequest {
    /// Marks the response as one that a user may pause. With `for_good`, it takes over the connection.
    pub fn be_patient(&mut self, for_good: bool) {
        self.activity.patient.fetch_add(1, Ordering::AcqRel);
        self.patient = !for_good;
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        let activity = &*self.activity;
        if self.patient {
            activity.patient.fetch_sub(1, Ordering::AcqRel);
        }
        let now = u64::try_from(activity.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        activity.quiet_since.store(now, Ordering::Release);
        if activity.running.fetch_sub(1, Ordering::AcqRel) == 1 {
            activity.quiet.notify_one();
        }
    }
}

/// The response body, with its request.
pub struct TrackedBody<B> {
    kind: BodyKind<B>,
    running: RunningRequest,
}

enum BodyKind<B> {
    Whole(B),
    Stream(Arc<Mutex<StreamedBody<B>>>),
}

impl<B: Send + 'static> TrackedBody<B> {
    /// A body that `is_whole` is handed out at once, so nothing has to watch it.
    pub fn new(body: B, is_whole: bool, running: RunningRequest) -> Self {
        let activity = &running.activity;
        if is_whole || running.patient {
            return Self { kind: BodyKind::Whole(body), running };
        }
        let stream = Arc::new(Mutex::new(StreamedBody { body: Some(body), since: None }));
        let mut streams = activity.streams.lock();
        if streams.len() == streams.capacity() {
            streams.retain(|stream| stream.strong_count() > 0);
        }
        streams.push(Arc::downgrade(&stream) as _);
        drop(streams);
        Self { kind: BodyKind::Stream(stream), running }
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for TrackedBody<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        let stream = match &mut this.kind {
            BodyKind::Whole(body) => return Pin::new(body).poll_frame(context).map_err(Into::into),
            BodyKind::Stream(stream) => stream,
        };
        let mut stream = stream.lock();
        stream.since = None;
        let Some(body) = &mut stream.body else {
            return Poll::Ready(Some(Err("the client did not read the response in time".into())));
        };
        let frame = Pin::new(body).poll_frame(context).map_err(Into::into);
        if matches!(frame, Poll::Ready(Some(Ok(_)))) {
            stream.since = Some(Instant::now());
            this.running.activity.handed_out();
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        match &self.kind {
            BodyKind::Whole(body) => body.is_end_stream(),
            BodyKind::Stream(stream) => stream.lock().body.as_ref().is_some_and(Body::is_end_stream),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.kind {
            BodyKind::Whole(body) => body.size_hint(),
            BodyKind::Stream(stream) => stream.lock().body.as_ref().map_or_else(SizeHint::default, Body::size_hint),
        }
    }
}

/// A socket that returns an error if it accepts no data for too long.
pub struct WriteTimeoutSocket<S> {
    inner: S,
    activity: Arc<ConnectionActivity>,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteTimeoutSocket<S> {
    pub fn new(inner: S, activity: Arc<ConnectionActivity>) -> Self {
        Self { inner, activity, stalled: None }
    }

    /// Handles a pending write: starts the timer, and fails when it expires.
    fn waits(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let limit = self.activity.limit;
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        if stalled.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        self.stalled = None;
        if self.activity.is_patient() {
            // Users may pause these streams: restart the timer.
            return self.waits(context);
        }
        Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading"))
    }

    fn judge<T>(&mut self, outcome: Poll<io::Result<T>>, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if outcome.is_pending() {
            return self.waits(context).map(Err);
        }
        self.stalled = None;
        outcome
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeoutSocket<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_read(context, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeoutSocket<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let outcome = Pin::new(&mut this.inner).poll_write(context, buf);
        this.judge(outcome, context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let outcome = Pin::new(&mut this.inner).poll_write_vectored(context, bufs);
        this.judge(outcome, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let outcome = Pin::new(&mut this.inner).poll_flush(context);
        this.judge(outcome, context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let outcome = Pin::new(&mut this.inner).poll_shutdown(context);
        this.judge(outcome, context)
    }
}
