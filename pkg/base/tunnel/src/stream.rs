//! A server's side of one stream to a kubelet.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use component_base::http::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// As on a socket, only reads and writes fail.
///
/// A kubelet that has sent its last answer resets the stream. hyper then fails the flush of the very request that was
/// answered, so a slow caller would give up before it reads the answer.
pub struct KubeletStream(pub BoxStream);

impl AsyncRead for KubeletStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for KubeletStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx).map(|_| Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx).map(|_| Ok(()))
    }
}
