//! The envelope around a message, the beginning of lists, and the frames of watches.

use apimachinery::GroupVersionKind;
use serde_json::Value;

use super::wire::{WireFields, WireValue, field_length, put_bytes, put_length, varint_length};
use super::{MAGIC, ProtobufError, Result, read, write};
use crate::table::Type;

/// `runtime.Unknown` with its magic number, around a message.
pub struct ProtobufEnvelope<'a> {
    pub api_version: &'a str,
    pub kind: &'a str,
}

impl ProtobufEnvelope<'_> {
    /// The bytes before a message of `length` bytes. No bytes follow it.
    pub fn head(&self, length: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.body_length(length) - length);
        self.put_head(length, &mut out);
        out
    }

    fn type_length(&self) -> usize {
        field_length(self.api_version.len()) + field_length(self.kind.len())
    }

    /// The length of a complete body with a message of `length` bytes.
    fn body_length(&self, length: usize) -> usize {
        MAGIC.len() + field_length(self.type_length()) + 2 * field_length(0) + field_length(length)
    }

    fn put_head(&self, length: usize, out: &mut Vec<u8>) {
        out.extend_from_slice(MAGIC);
        put_length(out, 1, self.type_length());
        put_bytes(out, 1, self.api_version.as_bytes());
        put_bytes(out, 2, self.kind.as_bytes());
        // Encoding and media type are empty. They come before the message, so that it can be sent from where it is
        // stored.
        put_bytes(out, 3, b"");
        put_bytes(out, 4, b"");
        put_length(out, 2, length);
    }

    /// A complete body.
    pub fn around(&self, message: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.body_length(message.len()));
        self.put_head(message.len(), &mut out);
        out.extend_from_slice(message);
        out
    }
}

/// The type of a kind. `APIVersions`, the oldest document, has no version of its own.
fn type_of(api_version: &str, kind: &str) -> Option<Type> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let version = if api_version.is_empty() { "v1" } else { version };
    Type::lookup(group, version, kind)
}

/// The body of an object in canonical form; `None` if its kind has no protobuf form.
pub fn encode(object: &Value) -> Option<Vec<u8>> {
    let text = |field: &str| object.get(field).and_then(Value::as_str).unwrap_or_default();
    let envelope = ProtobufEnvelope { api_version: text("apiVersion"), kind: text("kind") };
    let type_ = type_of(envelope.api_version, envelope.kind)?;
    Some(envelope.around(&write::message(type_, object)))
}

/// Reads an envelope. `expected` is the endpoint's kind, used if the body does not name one. An error includes the kind
/// that the body names, if it could be read.
pub fn decode(
    bytes: &[u8],
    expected: &GroupVersionKind,
) -> std::result::Result<Value, (Option<GroupVersionKind>, ProtobufError)> {
    let unknown = RuntimeUnknown::read(bytes).map_err(|error| (None, error))?;
    let (group, version) = unknown.api_version.split_once('/').unwrap_or(("", &unknown.api_version));
    let named =
        if unknown.kind.is_empty() { expected.clone() } else { GroupVersionKind::new(group, version, &*unknown.kind) };
    let failed = |error| (Some(named.clone()), error);
    // Unknown kinds are refused by the caller, who compares them with the endpoint's.
    let type_ = type_of(&unknown.api_version, &unknown.kind).or_else(|| Type::of(expected));
    let type_ = type_.ok_or_else(|| failed(ProtobufError::Kind(named.kind.clone())))?;
    let mut object = read::object(type_, unknown.raw).map_err(failed)?;
    for (name, text) in [("apiVersion", unknown.api_version), ("kind", unknown.kind)] {
        if !text.is_empty() {
            object.insert(name.to_owned(), text.into());
        }
    }
    Ok(Value::Object(object))
}

/// The fields of an envelope.
#[derive(Default)]
struct RuntimeUnknown<'a> {
    api_version: String,
    kind: String,
    raw: &'a [u8],
}

impl<'a> RuntimeUnknown<'a> {
    fn read(bytes: &'a [u8]) -> Result<Self> {
        if bytes.is_empty() {
            return Err(ProtobufError::EmptyData);
        }
        let body = bytes.strip_prefix(MAGIC).ok_or(ProtobufError::Magic)?;
        if body.is_empty() {
            return Err(ProtobufError::EmptyBody);
        }
        let mut unknown = Self::default();
        for part in WireFields(body) {
            match part? {
                (1, WireValue::Bytes(meta)) => {
                    for part in WireFields(meta) {
                        match part? {
                            (1, WireValue::Bytes(text)) => unknown.api_version = read::utf8(text)?,
                            (2, WireValue::Bytes(text)) => unknown.kind = read::utf8(text)?,
                            _ => {}
                        }
                    }
                }
                (2, WireValue::Bytes(object)) => unknown.raw = object,
                _ => {}
            }
        }
        Ok(unknown)
    }
}

/// The beginning of a list whose items are already encoded.
pub struct ListHead {
    bytes: Vec<u8>,
    /// Number of the field `items`.
    items: u8,
}

impl ListHead {
    /// The beginning for a list object without items, given the lengths of the items that follow. `None` if the list's
    /// kind has no protobuf form.
    pub fn new(list: &Value, lengths: impl Iterator<Item = usize>) -> Option<Self> {
        let text = |field: &str| list.get(field).and_then(Value::as_str).unwrap_or_default();
        let envelope = ProtobufEnvelope { api_version: text("apiVersion"), kind: text("kind") };
        let type_ = type_of(envelope.api_version, envelope.kind)?;
        let &[items] = type_.field("items")?.wire() else { return None };
        let head = write::message(type_, list);
        let prefix = |length: usize| varint_length(u64::from(items) << 3) + varint_length(length as u64);
        let total: usize = lengths.map(|length| prefix(length) + length).sum();
        let mut bytes = envelope.head(head.len() + total);
        bytes.extend_from_slice(&head);
        Some(Self { bytes, items })
    }

    pub fn into_bytes(self) -> (Vec<u8>, ItemPrefix) {
        (self.bytes, ItemPrefix(self.items))
    }
}

/// The bytes before each item of a list.
#[derive(Clone, Copy)]
pub struct ItemPrefix(u8);

impl ItemPrefix {
    pub fn put(self, out: &mut Vec<u8>, length: usize) {
        put_length(out, self.0, length);
    }
}

/// A `WatchEvent` in a stream: a big-endian length of four bytes, then the event. The object in it is a complete body
/// with its envelope.
pub struct WatchFrame<'a> {
    pub event: &'a str,
    pub envelope: ProtobufEnvelope<'a>,
}

impl WatchFrame<'_> {
    /// Appends the frame of an object, given its message.
    pub fn put(&self, message: &[u8], out: &mut Vec<u8>) {
        let object = self.envelope.body_length(message.len());
        // Field 1 of RawExtension contains the object, and field 2 of the event contains that.
        let raw = field_length(object);
        let event = field_length(self.event.len()) + field_length(raw);
        out.reserve(event + 4);
        // A body is far smaller than this limit.
        out.extend_from_slice(&u32::try_from(event).unwrap_or(u32::MAX).to_be_bytes());
        put_bytes(out, 1, self.event.as_bytes());
        put_length(out, 2, raw);
        put_length(out, 1, object);
        self.envelope.put_head(message.len(), out);
        out.extend_from_slice(message);
    }
}
