//! Compresses large responses with gzip for clients that accept it.

use std::io::{Cursor, Read as _, Write as _};

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use http::HeaderMap;
use http::header::ACCEPT_ENCODING;

use super::body::BoxError;

/// Like upstream, sends smaller responses uncompressed.
pub const COMPRESS_FROM: usize = 128 * 1024;

pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    let encodings = headers.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or("");
    encodings.split(',').any(|encoding| encoding.split(';').next().is_some_and(|name| name.trim() == "gzip"))
}

pub fn gzip(bytes: &[u8]) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(bytes.len() / 8), Compression::fast());
    encoder.write_all(bytes).ok()?;
    encoder.finish().ok().map(Bytes::from)
}

/// Decompresses only as much as the client takes.
pub fn gunzipped_chunks(gzip: Bytes) -> impl Iterator<Item = Result<Bytes, BoxError>> {
    const CHUNK: usize = 64 << 10;
    let mut decoder = GzDecoder::new(Cursor::new(gzip));
    std::iter::from_fn(move || {
        let mut chunk = Vec::with_capacity(CHUNK);
        match decoder.by_ref().take(CHUNK as u64).read_to_end(&mut chunk) {
            Ok(0) => None,
            Ok(_) => Some(Ok(chunk.into())),
            Err(error) => Some(Err(error.into())),
        }
    })
}
