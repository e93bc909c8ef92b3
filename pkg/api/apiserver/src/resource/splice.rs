//! Joins serialized items to a list while it is sent.

use std::io::Write as _;
use std::vec::IntoIter;

use apimachinery::ApiResult;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::stream;
use http::header::{CONTENT_ENCODING, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};
use schema::protobuf::{ItemPrefix, ListHead};
use serde_json::Value;

use crate::http::body::{BoxError, ResponseBody};
use crate::http::compress::{self, COMPRESS_FROM};
use crate::http::negotiate::{NegotiatedMedia, WireFormat};
use crate::http::respond::{self, Response};

/// Smaller lists are sent as a whole, larger ones in chunks of about this size.
const CHUNK: usize = 128 * 1024;

/// `{head…,"field":[…]}`. With `untyped`, the items lose their `apiVersion` and `kind`.
pub fn json(headers: &HeaderMap, head: &Value, field: &str, items: Vec<Bytes>, untyped: bool) -> Response {
    send(headers, WireFormat::Json, ListSplicer::new(opened(head, field), items, ListFraming::Commas { untyped }))
}

/// `{head…,"field":[`
pub fn opened(head: &Value, field: &str) -> Vec<u8> {
    let mut start = head.to_string().into_bytes();
    // The closing brace of the head follows the items.
    start.pop();
    start.extend_from_slice(format!(",\"{field}\":[").as_bytes());
    start
}

/// A protobuf list from the encodings of its items. `head` has the kind of the list.
pub fn protobuf(headers: &HeaderMap, head: &Value, items: Vec<Bytes>) -> ApiResult<Response> {
    let Some(list) = ListHead::new(head, items.iter().map(Bytes::len)) else {
        // Returns the error for kinds without a protobuf encoding, which negotiation should have excluded.
        return respond::value(
            StatusCode::OK,
            head,
            NegotiatedMedia { format: WireFormat::Protobuf, ..NegotiatedMedia::default() },
        );
    };
    let (start, prefix) = list.into_bytes();
    Ok(send(headers, WireFormat::Protobuf, ListSplicer::new(start, items, ListFraming::Prefixes(prefix))))
}

fn send(headers: &HeaderMap, format: WireFormat, mut splicer: ListSplicer) -> Response {
    let kind = respond::content_type(format);
    if splicer.size <= CHUNK {
        return respond::stream(kind, ResponseBody::full(splicer.next_chunk().unwrap_or_default()));
    }
    if splicer.size <= COMPRESS_FROM || !compress::accepts_gzip(headers) {
        let chunks = stream::iter(std::iter::from_fn(move || splicer.next_chunk().map(Ok::<_, BoxError>)));
        return respond::stream(kind, ResponseBody::stream(chunks));
    }
    let mut encoder = Some(GzEncoder::new(Vec::with_capacity(CHUNK / 4), Compression::fast()));
    let chunks = std::iter::from_fn(move || compressed_chunk(&mut splicer, &mut encoder));
    let mut response = respond::stream(kind, ResponseBody::stream(stream::iter(chunks)));
    response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept-Encoding"));
    response
}

fn compressed_chunk(
    splicer: &mut ListSplicer,
    encoder: &mut Option<GzEncoder<Vec<u8>>>,
) -> Option<Result<Bytes, BoxError>> {
    loop {
        let Some(chunk) = splicer.next_chunk() else {
            let rest = encoder.take()?.finish();
            return Some(rest.map(Bytes::from).map_err(Into::into));
        };
        let gzip = encoder.as_mut()?;
        if let Err(error) = gzip.write_all(&chunk) {
            return Some(Err(error.into()));
        }
        if gzip.get_ref().len() >= CHUNK / 8 {
            return Some(Ok(std::mem::take(gzip.get_mut()).into()));
        }
    }
}

/// The bytes around the items.
#[derive(Clone, Copy)]
enum ListFraming {
    /// Commas between the items, and the end of the list and its object after the last.
    Commas { untyped: bool },
    /// A prefix before each item.
    Prefixes(ItemPrefix),
}

struct ListSplicer {
    items: IntoIter<Bytes>,
    between: ListFraming,
    first: bool,
    /// The bytes before the first item, until they have been sent.
    start: Option<Vec<u8>>,
    ended: bool,
    /// The size of the whole list, or slightly more.
    size: usize,
}

impl ListSplicer {
    fn new(start: Vec<u8>, items: Vec<Bytes>, between: ListFraming) -> Self {
        let size = start.len() + items.iter().map(|item| item.len() + 4).sum::<usize>();
        Self { items: items.into_iter(), between, first: true, start: Some(start), ended: false, size }
    }

    /// The next chunk; `None` after the end of the list.
    fn next_chunk(&mut self) -> Option<Bytes> {
        if self.ended {
            return None;
        }
        let mut chunk = self.start.take().unwrap_or_default();
        chunk.reserve(self.size.min(CHUNK + 4096).saturating_sub(chunk.len()));
        while chunk.len() < CHUNK {
            let Some(item) = self.items.next() else {
                self.ended = true;
                if matches!(self.between, ListFraming::Commas { .. }) {
                    chunk.extend_from_slice(b"]}\n");
                }
                break;
            };
            match self.between {
                ListFraming::Commas { .. } if std::mem::take(&mut self.first) => {}
                ListFraming::Commas { .. } => chunk.push(b','),
                ListFraming::Prefixes(prefix) => prefix.put(&mut chunk, item.len()),
            }
            match self.between {
                ListFraming::Commas { untyped: true } => super::untyped::put(&item, &mut chunk),
                _ => chunk.extend_from_slice(&item),
            }
        }
        Some(chunk.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn whole(mut splicer: ListSplicer) -> (Vec<u8>, usize) {
        let mut bytes = Vec::new();
        let mut pieces = 0;
        while let Some(chunk) = splicer.next_chunk() {
            bytes.extend_from_slice(&chunk);
            pieces += 1;
        }
        (bytes, pieces)
    }

    #[test]
    fn items_are_separated_by_commas_across_chunks() {
        for count in [0, 1, 5, 3000] {
            let items: Vec<Bytes> =
                (0..count).map(|i| Bytes::from(format!("{{\"n\":{i},\"s\":\"{i:0100}\"}}"))).collect();
            let (bytes, pieces) =
                whole(ListSplicer::new(b"{\"items\":[".to_vec(), items, ListFraming::Commas { untyped: false }));
            let list: Value = serde_json::from_slice(&bytes).unwrap();
            assert_eq!(list["items"].as_array().unwrap().len(), count);
            assert_eq!(pieces > 1, count == 3000, "{count}");
        }
    }

    #[test]
    fn the_estimated_size_is_sufficient() {
        let items: Vec<Bytes> = (0..200).map(|i| Bytes::from(vec![0; i * 40])).collect();
        let head = json!({"apiVersion": "v1", "kind": "PodList", "metadata": {}});
        let (start, prefix) = ListHead::new(&head, items.iter().map(Bytes::len)).unwrap().into_bytes();
        let splicer = ListSplicer::new(start, items, ListFraming::Prefixes(prefix));
        let size = splicer.size;
        assert!(whole(splicer).0.len() <= size);
    }
}
