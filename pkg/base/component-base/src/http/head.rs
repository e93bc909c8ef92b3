//! The time limit for the head of an HTTP/1 request. hyper's own also runs between requests, and so closes idle connections early.

use std::future::Future as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use super::activity::ConnectionActivity;

/// A stream whose reads fail if a head takes too long. The time counts from the head's first byte; for the first head, from now.
pub struct HeadTimeoutStream<S> {
    inner: S,
    activity: Arc<ConnectionActivity>,
    limit: Duration,
    head: Option<UnfinishedHead>,
}

struct UnfinishedHead {
    requests_before: u64,
    due: Instant,
    /// Most heads arrive whole, and never need one.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> HeadTimeoutStream<S> {
    pub fn new(inner: S, activity: Arc<ConnectionActivity>, limit: Duration) -> Self {
        let mut stream = Self { inner, activity, limit, head: None };
        stream.begin_head();
        stream
    }

    fn begin_head(&mut self) {
        let requests_before = self.activity.requests_begun();
        self.head = Some(UnfinishedHead { requests_before, due: Instant::now() + self.limit, timer: None });
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HeadTimeoutStream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.head.take_if(|head| head.requests_before != this.activity.requests_begun());

        let outcome = Pin::new(&mut this.inner).poll_read(context, buf);
        match &mut this.head {
            Some(head) if outcome.is_pending() => {
                let timer = head.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(head.due)));
                let late = |()| Err(io::Error::new(io::ErrorKind::TimedOut, "the head of a request did not arrive"));
                return timer.as_mut().poll(context).map(late);
            }
            None if outcome.is_ready() && this.activity.is_between_requests() => this.begin_head(),
            _ => {}
        }
        outcome
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeadTimeoutStream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().inner).poll_write(context, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().inner).poll_write_vectored(context, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(32);

    /// When a read that gets no data fails; `None` if it waits for an hour.
    async fn fails_after(stream: &mut HeadTimeoutStream<DuplexStream>) -> Option<Duration> {
        let start = Instant::now();
        tokio::time::timeout(Duration::from_secs(3600), stream.read_u8()).await.ok()?.unwrap_err();
        Some(start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_counts_from_the_first_byte_of_a_head() {
        for is_upgraded in [false, true] {
            let (mut client, server) = tokio::io::duplex(64);
            let activity = ConnectionActivity::new(LIMIT);
            let mut stream = HeadTimeoutStream::new(server, activity.clone(), LIMIT);
            let mut request = activity.begin();
            if is_upgraded {
                request.be_patient(true);
            }

            client.write_all(b"b").await.unwrap();
            stream.read_u8().await.unwrap();
            assert_eq!(fails_after(&mut stream).await, None, "a body is no head");

            drop(request);
            assert_eq!(fails_after(&mut stream).await, None, "an idle connection has its own limit");

            client.write_all(b"G").await.unwrap();
            stream.read_u8().await.unwrap();
            assert_eq!(fails_after(&mut stream).await, (!is_upgraded).then_some(LIMIT));
        }
    }
}
