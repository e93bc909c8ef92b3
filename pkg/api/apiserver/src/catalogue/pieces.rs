//! Joins an OpenAPI document from pieces that were compressed apart. As one tree, the document of 150 CRDs would take 60 MB.

use std::io::Write as _;

use apimachinery::compact::JsonCursor;
use apimachinery::{ApiError, ApiResult};
use bytes::Bytes;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};
use serde_json::Value;

/// Deflate, without a time or a name.
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty block that says that it is the last.
const LAST_BLOCK: [u8; 2] = [3, 0];

/// The maps of a JSON document to which kinds add entries, by their paths, in the order of the text.
pub type OpenMaps = [&'static [&'static str]; 2];

/// Deflate blocks that refer to nothing before them, end at a byte, and are not the last. So others may follow.
struct DeflatedPiece {
    blocks: Box<[u8]>,
    checksum: Crc,
}

impl DeflatedPiece {
    fn new(plain: &[u8]) -> ApiResult<Self> {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(plain).and_then(|()| encoder.flush()).map_err(ApiError::internal)?;
        let mut checksum = Crc::new();
        checksum.update(plain);
        Ok(Self { blocks: encoder.get_ref().as_slice().into(), checksum })
    }
}

/// A whole document, or the addition of one definition. [`join`] puts the first pieces of all together, then the second ones.
pub struct DocumentPieces(Vec<DeflatedPiece>);

impl DocumentPieces {
    fn new(plain: &[&[u8]]) -> ApiResult<Self> {
        Ok(Self(plain.iter().copied().map(DeflatedPiece::new).collect::<ApiResult<_>>()?))
    }

    /// Protobuf merges messages that follow each other.
    pub fn of_message(message: &[u8]) -> ApiResult<Self> {
        Self::new(&[message])
    }

    /// Cuts compact JSON before the closing braces of `maps`, which must have an entry.
    pub fn of_json(text: &[u8], maps: OpenMaps) -> ApiResult<Self> {
        let closing_brace = |path: &[&str]| {
            let mut cursor = JsonCursor::new(text);
            path.iter().try_for_each(|name| cursor.find(name))?;
            cursor.skip().filter(|map| map.len() > 2)?;
            Some(text.len() - cursor.rest().len() - 1)
        };
        match maps.map(closing_brace) {
            [Some(one), Some(other)] if one < other => Self::new(&[&text[..one], &text[one..other], &text[other..]]),
            _ => Err(ApiError::internal("an OpenAPI document lacks its paths or schemas")),
        }
    }

    /// The entries in `maps` of this document, for the same maps of another.
    pub fn of_entries(document: &Value, maps: OpenMaps) -> ApiResult<Self> {
        let [one, other] = maps.map(|path| {
            let map = path.iter().fold(document, |value, name| &value[name]).to_string();
            match map.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
                None | Some("") => String::new(),
                Some(entries) => format!(",{entries}"),
            }
        });
        Self::new(&[one.as_bytes(), other.as_bytes()])
    }
}

/// One gzip member, because not every client reads several. `parts` begins with the whole document.
pub fn join(parts: &[&DocumentPieces]) -> Bytes {
    let count = parts.first().map_or(0, |whole| whole.0.len());
    let pieces = || (0..count).flat_map(|number| parts.iter().filter_map(move |part| part.0.get(number)));
    let mut gzip = Vec::with_capacity(pieces().map(|piece| piece.blocks.len()).sum::<usize>() + 32);
    let mut checksum = Crc::new();

    gzip.extend_from_slice(&GZIP_HEADER);
    for piece in pieces() {
        gzip.extend_from_slice(&piece.blocks);
        checksum.combine(&piece.checksum);
    }

    gzip.extend_from_slice(&LAST_BLOCK);
    gzip.extend_from_slice(&checksum.sum().to_le_bytes());
    gzip.extend_from_slice(&checksum.amount().to_le_bytes());
    gzip.into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pieces_join_to_one_valid_member() {
        let maps: OpenMaps = [&["a", "b"], &["c"]];
        let whole = DocumentPieces::of_json(br#"{"a":{"b":{"x":"}"}},"c":{"y":1},"d":2}"#, maps).unwrap();
        let both = DocumentPieces::of_entries(&json!({"a": {"b": {"z": 3}}, "c": {"z": 4}}), maps).unwrap();
        let none = DocumentPieces::of_entries(&json!({"c": {}}), maps).unwrap();

        // This decoder reads one member, and checks its sum and length.
        let text = std::io::read_to_string(flate2::read::GzDecoder::new(&*join(&[&whole, &none, &both]))).unwrap();
        assert_eq!(text, r#"{"a":{"b":{"x":"}","z":3}},"c":{"y":1,"z":4},"d":2}"#);
    }
}
