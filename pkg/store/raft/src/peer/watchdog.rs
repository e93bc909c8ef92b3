//! Ends a connection whose peer has gone silent. hyper sends the pings, but its own timeout cannot adapt.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::timing::Timeouts;

/// A connection without traffic gets a ping after this time.
pub(super) const PING_INTERVAL: Duration = Duration::from_millis(300);

/// A stream whose reads fail if nothing arrives within two election timeouts of a ping.
pub(super) struct ReadTimeoutStream<S> {
    stream: S,
    timeouts: Arc<Timeouts>,
    tick: Pin<Box<Sleep>>,
    /// Ticks since the last read. Unlike a clock, they stop while this process does not run.
    ticks: u32,
}

impl<S> ReadTimeoutStream<S> {
    pub(super) fn new(stream: S, timeouts: Arc<Timeouts>) -> Self {
        Self { stream, timeouts, tick: Box::pin(sleep(PING_INTERVAL)), ticks: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadTimeoutStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Poll::Ready(read) = Pin::new(&mut self.stream).poll_read(context, buffer) {
            self.ticks = 0;
            return Poll::Ready(read);
        }
        loop {
            ready!(self.tick.as_mut().poll(context));
            if PING_INTERVAL * self.ticks > self.timeouts.elections(2).max(PING_INTERVAL) {
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "it does not answer pings")));
            }
            self.ticks += 1;
            self.tick.as_mut().reset(Instant::now() + PING_INTERVAL);
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadTimeoutStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
