//! Joins encoded items to a list while it is sent.

use std::io::Write as _;

use apimachinery::{ApiError, ApiResult};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, VARY};
use http::{HeaderMap, HeaderValue};
use schema::protobuf::{ItemPrefix, ListHead};
use serde_json::Value;

use super::items::ListItems;
use crate::http::body::{BoxError, ResponseBody};
use crate::http::compress::{self, COMPRESS_FROM};
use crate::http::negotiate::{NegotiatedMedia, Representation, WireFormat};
use crate::http::respond::{self, Response};

/// Smaller lists are sent as a whole, larger ones in chunks of about this size.
const CHUNK: usize = 128 * 1024;

/// `{head…,"field":[`
pub fn opened(head: &Value, field: &str) -> Vec<u8> {
    let mut start = head.to_string().into_bytes();
    // The closing brace of the head follows the items.
    start.pop();
    start.extend_from_slice(format!(",\"{field}\":[").as_bytes());
    start
}

/// The bytes around the items.
#[derive(Clone, Copy)]
enum ListFraming {
    /// Commas between the items, and `end` after the last. With `untyped`, the items lose their `apiVersion` and `kind`.
    Commas { untyped: bool, end: &'static [u8] },
    /// A prefix before each item.
    Prefixes(ItemPrefix),
    /// Each item is a sequence of YAML, and so are they together.
    Nothing,
}

pub struct ListSplicer {
    items: ListItems,
    format: WireFormat,
    between: ListFraming,
    first: bool,
    /// The bytes before the first item, until they have been sent.
    start: Option<Vec<u8>>,
    ended: bool,
    /// The size of a short list, or slightly more. That of a long one is only known to be above all limits here.
    size: usize,
}

impl ListSplicer {
    /// `head` is the list or the table without its items. YAML needs at least one item.
    pub fn new(head: &Value, items: ListItems, media: NegotiatedMedia, untyped: bool) -> ApiResult<Self> {
        let field = if media.form == Representation::Table { "rows" } else { "items" };
        let (start, between) = match media.format {
            WireFormat::Json if media.pretty => {
                let start = format!("{},\n  \"{field}\": [", format!("{head:#}").trim_end_matches("\n}"));
                (start.into_bytes(), ListFraming::Commas { untyped, end: b"\n  ]\n}\n" })
            }
            WireFormat::Json => (opened(head, field), ListFraming::Commas { untyped, end: b"]}\n" }),
            WireFormat::Yaml => {
                let head = serde_saphyr::to_string(head).map_err(ApiError::internal)?;
                (format!("{head}{field}:\n").into_bytes(), ListFraming::Nothing)
            }
            WireFormat::Protobuf => {
                let list = ListHead::new(head, items.lengths()?.into_iter());
                let (start, prefix) = list.ok_or_else(|| respond::no_message(head))?.into_bytes();
                (start, ListFraming::Prefixes(prefix))
            }
        };
        let size = start.len() + items.size_ahead();
        Ok(Self { items, format: media.format, between, first: true, start: Some(start), ended: false, size })
    }

    pub fn send(mut self, headers: &HeaderMap) -> ApiResult<Response> {
        let kind = respond::content_type(self.format);
        if self.size < CHUNK {
            return Ok(respond::stream(kind, ResponseBody::full(self.chunk(usize::MAX)?)));
        }
        if self.size <= COMPRESS_FROM || !compress::accepts_gzip(headers) {
            return Ok(respond::stream(kind, ResponseBody::chunks(std::iter::from_fn(move || self.next_chunk()))));
        }

        let mut encoder = Some(GzEncoder::new(Vec::with_capacity(CHUNK / 4), Compression::fast()));
        let chunks = std::iter::from_fn(move || self.compressed_chunk(&mut encoder));
        let mut response = respond::stream(kind, ResponseBody::chunks(chunks));
        response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        response.headers_mut().insert(VARY, HeaderValue::from_static("Accept-Encoding"));
        Ok(response)
    }

    fn compressed_chunk(&mut self, encoder: &mut Option<GzEncoder<Vec<u8>>>) -> Option<Result<Bytes, BoxError>> {
        loop {
            let Some(chunk) = self.next_chunk() else {
                let rest = encoder.take()?.finish();
                return Some(rest.map(Bytes::from).map_err(Into::into));
            };
            let gzip = encoder.as_mut()?;
            if let Err(error) = chunk.and_then(|chunk| Ok(gzip.write_all(&chunk)?)) {
                *encoder = None;
                return Some(Err(error));
            }
            if gzip.get_ref().len() >= CHUNK / 8 {
                return Some(Ok(std::mem::take(gzip.get_mut()).into()));
            }
        }
    }

    /// `None` after the end of the list, or after an error.
    fn next_chunk(&mut self) -> Option<Result<Bytes, BoxError>> {
        if self.ended {
            return None;
        }
        Some(self.chunk(CHUNK).map_err(|error| {
            tracing::warn!(%error, "a list breaks off, because one of its objects cannot be read");
            self.ended = true;
            error.into()
        }))
    }

    fn chunk(&mut self, size: usize) -> ApiResult<Bytes> {
        let mut chunk = self.start.take().unwrap_or_default();
        chunk.reserve(self.size.min(CHUNK + 4096).saturating_sub(chunk.len()));
        while chunk.len() < size {
            let Some(item) = self.items.next().transpose()? else {
                self.ended = true;
                if let ListFraming::Commas { end, .. } = self.between {
                    chunk.extend_from_slice(end);
                }
                break;
            };
            match self.between {
                ListFraming::Commas { .. } if !std::mem::take(&mut self.first) => chunk.push(b','),
                ListFraming::Prefixes(prefix) => prefix.put(&mut chunk, item.len()),
                ListFraming::Commas { .. } | ListFraming::Nothing => {}
            }
            match self.between {
                ListFraming::Commas { untyped: true, .. } => super::untyped::put(&item, &mut chunk),
                _ => chunk.extend_from_slice(&item),
            }
        }
        Ok(chunk.into())
    }
}
