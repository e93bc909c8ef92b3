//! As much of SPDY/3.1 as a client of the runtime's streaming server needs. That server has no flow control, and the
//! headers of its replies say nothing, so they are not decompressed.

use std::io::{self, Write as _};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::ZlibEncoder;
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// The first bit of a control frame, and the version.
const CONTROL: u32 = 0x8003_0000;
const SYN_STREAM: u32 = CONTROL | 1;
const SYN_REPLY: u32 = CONTROL | 2;
const GOAWAY: u32 = CONTROL | 7;
const FLAG_FIN: u32 = 1 << 24;
/// A frame's length has 24 bits.
const LENGTH_MAX: u32 = FLAG_FIN - 1;

#[derive(Debug, PartialEq)]
pub enum SpdyFrame {
    /// The server has accepted a stream.
    Reply,
    Data {
        stream: u32,
        bytes: Bytes,
    },
    /// The server closes the connection.
    End,
    Other,
}

pub async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<SpdyFrame> {
    let kind = from.read_u32().await?;
    let mut bytes = vec![0; (from.read_u32().await? & LENGTH_MAX) as usize];
    from.read_exact(&mut bytes).await?;
    Ok(match kind {
        SYN_REPLY => SpdyFrame::Reply,
        GOAWAY => SpdyFrame::End,
        0x8000_0000.. => SpdyFrame::Other,
        stream => SpdyFrame::Data { stream, bytes: bytes.into() },
    })
}

/// The frames that open streams, given by their ids and types.
pub fn open_streams<'a>(streams: impl Iterator<Item = (u32, &'a str)>) -> io::Result<Vec<u8>> {
    // The headers of a connection are one compressed stream.
    let mut headers = ZlibEncoder::new(Vec::new(), Compression::none());
    let mut frames = Vec::new();
    for (id, kind) in streams {
        headers.write_all(&1_u32.to_be_bytes())?;
        for text in ["streamtype", kind] {
            headers.write_all(&(text.len() as u32).to_be_bytes())?;
            headers.write_all(text.as_bytes())?;
        }
        headers.flush()?;
        // The stream has no associated one, and no priority.
        let payload = [&id.to_be_bytes()[..], &[0; 6], &std::mem::take(headers.get_mut())].concat();
        frames.extend(frame(SYN_STREAM, 0, &payload));
    }
    Ok(frames)
}

/// `bytes` must be shorter than 16 MiB.
pub fn data(stream: u32, bytes: &[u8]) -> Vec<u8> {
    frame(stream, 0, bytes)
}

/// The frame that ends this side's data on a stream.
pub fn close(stream: u32) -> Vec<u8> {
    frame(stream, FLAG_FIN, &[])
}

fn frame(kind: u32, flags: u32, payload: &[u8]) -> Vec<u8> {
    [&kind.to_be_bytes()[..], &(flags | payload.len() as u32).to_be_bytes(), payload].concat()
}
