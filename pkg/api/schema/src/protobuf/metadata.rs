//! Converts stored metadata to a message in one pass. The field owners, which are most of it, are JSON in both forms
//! and are copied.

use apimachinery::compact::{FieldProjection, JsonCursor, unescape};

use super::wire::{put_bytes, put_nested};
use super::write;
use crate::table::{BaseType, Field, Type, TypeContainer};

/// The message of a PartialObjectMetadata, given a cursor before an object's metadata.
pub fn partial_object_metadata(cursor: &mut JsonCursor<'_>) -> Option<Vec<u8>> {
    let metadata = Type::lookup("meta.k8s.io", "v1", "PartialObjectMetadata")?.field("metadata")?;
    let mut out = Vec::with_capacity(cursor.rest().len().min(4096));
    field(metadata, cursor, &mut out)?;
    Some(out)
}

/// Writes the value at the cursor. The types of metadata embed no others, so each field has one number.
fn field(of: Field, cursor: &mut JsonCursor<'_>, out: &mut Vec<u8>) -> Option<()> {
    let &[number] = of.wire() else { return None };
    match (of.base(), of.container(), cursor.rest().first()?) {
        (BaseType::Struct, TypeContainer::One, b'{') => structure(of, number, cursor, out)?,
        (BaseType::Struct, TypeContainer::List, b'[') => cursor.items(|cursor| structure(of, number, cursor, out))?,
        (BaseType::String, TypeContainer::One, _) => string(number, cursor, out)?,
        (BaseType::String, TypeContainer::Map, b'{') => cursor.fields(|cursor, key| {
            let mut written = None;
            write::entry(number, &unescape(key)?, out, |out| written = string(2, cursor, out));
            written
        })?,
        (BaseType::Time, TypeContainer::One, b'"') => {
            let text = unescape(cursor.string()?)?;
            put_nested(out, number, |out| write::instant(&text, out));
        }
        (BaseType::Any, TypeContainer::One, b'{') => {
            let json = cursor.skip()?;
            put_nested(out, number, |out| put_bytes(out, 1, json));
        }
        _ => write::field(of, number, &cursor.project(FieldProjection::All)?, out),
    }
    Some(())
}

/// A null is left out, as in the message of a tree.
fn string(number: u8, cursor: &mut JsonCursor<'_>, out: &mut Vec<u8>) -> Option<()> {
    match cursor.rest().first()? {
        b'"' => put_bytes(out, number, unescape(cursor.string()?)?.as_bytes()),
        _ => _ = cursor.skip()?,
    }
    Some(())
}

fn structure(of: Field, number: u8, cursor: &mut JsonCursor<'_>, out: &mut Vec<u8>) -> Option<()> {
    let type_ = of.target()?;
    let mut written = None;
    put_nested(out, number, |out| {
        written = cursor.fields(|cursor, name| match type_.field(std::str::from_utf8(name).ok()?) {
            Some(known) => field(known, cursor, out),
            None => cursor.skip().map(drop),
        });
    });
    written
}
