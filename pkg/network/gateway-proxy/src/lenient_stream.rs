//! Connections to old HTTP/1 servers, whose habits nginx accepts and hyper does not: they answer before the request,
//! pad the status line, send chunks with HTTP/1.0, or end TLS without `close_notify`.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A longer head goes to hyper without a wait for its end.
const HEAD_MAX: usize = 16 << 10;

pub struct LenientResponseStream<S> {
    stream: S,
    /// The start of the first response, until it has been judged.
    start: Option<Vec<u8>>,
    /// What hyper has not yet read of it.
    unread: Bytes,
    has_written: bool,
    /// Waits for the first write.
    reader: Option<Waker>,
}

impl<S> LenientResponseStream<S> {
    pub fn new(stream: S) -> Self {
        Self { stream, start: Some(Vec::new()), unread: Bytes::new(), has_written: false, reader: None }
    }

    fn note_write(&mut self) {
        self.has_written = true;
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

/// Whether the response begins with `version`, one space and a status of three digits.
fn is_regular(start: &[u8], version: &[u8]) -> bool {
    matches!(start.strip_prefix(version), Some([b' ', b'1'..=b'9', _, _, b' ' | b'\r' | b'\n', ..]))
}

fn is_modern(start: &[u8]) -> bool {
    is_regular(start, b"HTTP/1.1")
}

/// The lines of a head, if all have arrived.
fn lines_of(start: &[u8]) -> Option<Vec<&[u8]>> {
    let lines = start.split_inclusive(|byte| *byte == b'\n');
    let count = lines.clone().position(|line| matches!(line, b"\n" | b"\r\n"))?;
    Some(lines.take(count).collect())
}

fn can_judge(start: &[u8]) -> bool {
    let is_http = start.iter().zip(b"HTTP/").all(|(sent, expected)| sent == expected);
    is_modern(start) || !is_http || start.len() >= HEAD_MAX || lines_of(start).is_some()
}

/// Replaces a status line that hyper would refuse. The connection then serves no second request.
fn mended(start: &[u8]) -> Option<Vec<u8>> {
    if is_modern(start) {
        return None;
    }
    let lines = lines_of(start)?;
    let (first, headers) = lines.split_first()?;
    let (_, status) = str::from_utf8(first).ok()?.strip_prefix("HTTP/")?.split_once(' ')?;
    let has_chunks = headers.iter().any(|line| line.to_ascii_lowercase().starts_with(b"transfer-encoding"));
    if is_regular(start, b"HTTP/1.0") && !has_chunks {
        return None;
    }
    // IIS has statuses such as 403.1.
    let code = status.trim().split([' ', '.']).next()?;
    let line = format!("HTTP/1.1 {code} \r\nConnection: close\r\n");
    Some([line.as_bytes(), &start[first.len()..]].concat())
}

/// hyper still notices a body that ends before its length or its last chunk.
fn read(stream: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
    Poll::Ready(match ready!(Pin::new(stream).poll_read(cx, buffer)) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
        outcome => outcome,
    })
}

impl<S: AsyncRead + Unpin> AsyncRead for LenientResponseStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while let Some(start) = &mut this.start {
            let mut space = [0; 4096];
            let mut part = ReadBuf::new(&mut space);
            ready!(read(&mut this.stream, cx, &mut part))?;
            start.extend(part.filled());
            if part.filled().is_empty() || can_judge(start) {
                this.unread = mended(start).unwrap_or_else(|| std::mem::take(start)).into();
                this.start = None;
            }
        }
        if this.unread.is_empty() {
            return read(&mut this.stream, cx, buffer);
        }
        // A 408 says that the server has given up a connection that nobody used, so hyper must drop it.
        if !this.has_written && this.unread.get(9..12) != Some(b"408") {
            this.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        buffer.put_slice(&this.unread.split_to(buffer.remaining().min(this.unread.len())));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LenientResponseStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.note_write();
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.note_write();
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
