//! Converts stored JSON to a message in one pass. The result equals the message of its tree, except that embedded JSON,
//! such as the field owners, is copied as it is stored.

use std::borrow::Cow;
use std::ops::Range;

use apimachinery::compact::{FieldProjection, JsonCursor, unescape};

use super::wire::{field_length, put_bytes, put_length, put_nested};
use super::write::{self, PresentField};
use crate::table::{BaseType, Field, Type, TypeContainer};

/// The message of a stored object, without an envelope. `None` if the text is no compact JSON, or is nested too deeply.
pub fn message_of_json(type_: Type, json: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(json.len());
    Transcoder::default().structure(type_, &mut JsonCursor::new(json), &mut out)?;
    out.shrink_to_fit();
    Some(out)
}

/// The message of a PartialObjectMetadata, given a cursor before an object's metadata. Its fields have the order of the JSON.
pub fn partial_object_metadata(cursor: &mut JsonCursor<'_>) -> Option<Vec<u8>> {
    let metadata = Type::lookup("meta.k8s.io", "v1", "PartialObjectMetadata")?.field("metadata")?;
    let mut out = Vec::with_capacity(cursor.rest().len().min(4096));
    let mut transcoder = Transcoder { keeps_json_order: true, ..Transcoder::default() };
    transcoder.field(metadata, *metadata.wire().last()?, cursor, &mut out)?;
    Some(out)
}

/// The bytes of a string, given the text between its quotes. The server wrote it, so it is UTF-8.
fn string_bytes(text: &[u8]) -> Option<Cow<'_, [u8]>> {
    if text.contains(&b'\\') {
        return Some(unescape(text)?.into_owned().into_bytes().into());
    }
    Some(text.into())
}

/// Buffers that all levels of a message share.
#[derive(Default)]
struct Transcoder {
    /// Saves two copies of each struct. Only for types that embed no others, because sorting also groups embedded fields.
    keeps_json_order: bool,
    /// The fields that the open structs have written, with their places after the start of their struct.
    written: Vec<PresentField<Range<usize>>>,
    unordered: Vec<u8>,
}

impl Transcoder {
    fn structure(&mut self, type_: Type, cursor: &mut JsonCursor<'_>, out: &mut Vec<u8>) -> Option<()> {
        let start = out.len();
        let outer = self.written.len();
        let mut later_fields = type_.fields();
        cursor.fields(|cursor, name| {
            let is_null = cursor.rest().first() == Some(&b'n');
            // Stored objects have the order of the type's fields, so one walk through both finds them all.
            let known = later_fields
                .find(|of| of.name().as_bytes() == name)
                .or_else(|| type_.field(std::str::from_utf8(name).ok()?))
                .filter(|of| !is_null || of.base() == BaseType::Any);
            let Some((of, number)) = known.and_then(|of| Some((of, *of.wire().last()?))) else {
                return cursor.skip().map(drop);
            };
            let from = out.len() - start;
            self.field(of, number, cursor, out)?;
            if !self.keeps_json_order {
                self.written.push(PresentField { wire: of.wire(), content: from..out.len() - start });
            }
            Some(())
        })?;

        let written = &self.written[outer..];
        if written.iter().all(|field| field.wire.len() == 1) && written.is_sorted_by_key(|field| field.wire[0]) {
            self.written.truncate(outer);
            return Some(());
        }

        // JSON orders the fields by name, and the message by number.
        self.unordered.clear();
        self.unordered.extend_from_slice(&out[start..]);
        out.truncate(start);
        write::in_order(&mut self.written[outer..], out, &|place, _, out| {
            out.extend_from_slice(&self.unordered[place.clone()]);
        });
        self.written.truncate(outer);
        Some(())
    }

    fn field(&mut self, of: Field, number: u8, cursor: &mut JsonCursor<'_>, out: &mut Vec<u8>) -> Option<()> {
        match (of.container(), cursor.rest().first()?) {
            (TypeContainer::One, _) => self.value(of, number, cursor, out),
            (TypeContainer::List, b'[') => cursor.items(|cursor| self.value(of, number, cursor, out)),
            (TypeContainer::Map, b'{') => cursor.fields(|cursor, key| {
                let mut written = None;
                write::entry(number, &string_bytes(key)?, out, |out| written = self.value(of, 2, cursor, out));
                written
            }),
            _ => cursor.project(FieldProjection::All).map(|tree| write::field(of, number, &tree, out)),
        }
    }

    fn value(&mut self, of: Field, number: u8, cursor: &mut JsonCursor<'_>, out: &mut Vec<u8>) -> Option<()> {
        match (of.base(), cursor.rest().first()?) {
            (BaseType::String, b'"') => put_bytes(out, number, &string_bytes(cursor.string()?)?),
            (BaseType::Time | BaseType::MicroTime, b'"') => {
                let text = unescape(cursor.string()?)?;
                put_nested(out, number, |out| write::instant(&text, out));
            }
            (BaseType::Struct, b'{') => {
                let type_ = of.target()?;
                let mut written = None;
                put_nested(out, number, |out| written = self.structure(type_, cursor, out));
                written?;
            }
            (BaseType::Any, b'{') => {
                let json = cursor.skip()?;
                put_length(out, number, field_length(json.len()));
                put_bytes(out, 1, json);
            }
            _ => write::put(of, number, &cursor.project(FieldProjection::All)?, out),
        }
        Some(())
    }
}
