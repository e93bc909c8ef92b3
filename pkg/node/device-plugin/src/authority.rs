//! Replaces `:authority` in a client's HTTP/2 requests.
//!
//! Plugins that dial a socket by its bare path, as NVIDIA's does, send that path as the authority. Go's server ignores
//! it, but hyper refuses the request.

use std::io;

use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::UnixStream;

const PREFACE_BYTES: usize = 24;
/// HTTP/2's default limit for a frame, and for the table of header compression.
const FRAME_BYTES_MAX: usize = 16 << 10;
const TABLE_BYTES_MAX: usize = 4096;
const HEADERS: u8 = 1;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// Returns the connection for the server, and the work that feeds it.
pub fn mend(stream: UnixStream) -> (impl AsyncRead + AsyncWrite + Unpin, impl Future<Output = io::Result<()>>) {
    let (from_client, to_client) = stream.into_split();
    let (from_mender, to_server) = tokio::io::duplex(FRAME_BYTES_MAX);
    (tokio::io::join(from_mender, to_client), pass_on(from_client, to_server))
}

async fn pass_on(mut client: impl AsyncRead + Unpin, mut server: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut preface = [0; PREFACE_BYTES];
    client.read_exact(&mut preface).await?;
    server.write_all(&preface).await?;
    let mut decoder = Decoder::new();
    decoder.set_max_allowed_table_size(TABLE_BYTES_MAX);
    loop {
        let [high, middle, low, kind] = client.read_u32().await?.to_be_bytes();
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut flags = client.read_u8().await?;
        let stream = client.read_u32().await?;
        let mut payload = vec![0; length];
        client.read_exact(&mut payload).await?;
        if kind == HEADERS {
            payload = mended_headers(&mut decoder, flags, &payload).ok_or(io::ErrorKind::InvalidData)?;
            flags &= END_STREAM | END_HEADERS;
        }
        let head = [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes()].concat();
        server.write_all(&[head, payload].concat()).await?;
    }
}

/// Returns the headers without compression; `None` if they are invalid, or longer than one frame.
fn mended_headers(decoder: &mut Decoder<'_>, flags: u8, payload: &[u8]) -> Option<Vec<u8>> {
    let (start, padding) = if flags & PADDED == 0 { (0, 0) } else { (1, usize::from(*payload.first()?)) };
    let start = start + if flags & PRIORITY == 0 { 0 } else { 5 };
    let block = payload.get(start..payload.len().checked_sub(padding)?).filter(|_| flags & END_HEADERS != 0)?;
    let mut plain = Vec::new();
    for (name, value) in decoder.decode(block).ok()? {
        // A literal header that is not added to the table.
        plain.push(0);
        for text in [&name[..], if name == b":authority" { b"localhost" } else { &value }] {
            plain.extend(encode_integer(text.len(), 7));
            plain.extend(text);
        }
    }
    (plain.len() <= FRAME_BYTES_MAX).then_some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_replaced_also_when_it_comes_from_the_table() {
        let headers = |authority: &str| {
            [(":method", "POST"), (":authority", authority)].map(|(name, value)| (name.into(), value.into())).to_vec()
        };
        let sent: Vec<(Vec<u8>, Vec<u8>)> = headers("/var/lib/kubelet/device-plugins/kubelet.sock");
        let mut encoder = loona_hpack::Encoder::new();
        let mut decoder = Decoder::new();
        for _ in 0..2 {
            let block = encoder.encode(sent.iter().map(|(name, value)| (&name[..], &value[..])));
            let mended = mended_headers(&mut decoder, END_HEADERS, &block).unwrap();
            assert_eq!(Decoder::new().decode(&mended).unwrap(), headers("localhost"));
        }
    }
}
