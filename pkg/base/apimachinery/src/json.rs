//! Reads JSON into types, with as little machine code for each type as possible.
//!
//! serde compiles a type once for each deserializer, and serde_json has four: for texts, bytes, values and borrowed
//! values. Here all sources share one, whose tokenizer is not generic. The entries are never inlined, so a crate links
//! to the copy of a crate below it, at every level of optimisation; `client` has the copies of the common kinds.
//!
//! Unlike serde_json, it takes no array for a struct, reads no key of a map as a number or a `&str`, and fills a
//! [`RawJson`] instead of a `RawValue`. All its errors have the category `Data`.

mod deserializer;
mod raw;
mod tokens;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Serialize};
use serde_json::{Error, Result, Value};

pub use self::raw::RawJson;
use self::tokens::{Origin, Tokenizer};

pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T> {
    read(text, Origin::Text)
}

/// For types that keep parts of the text.
pub fn from_str_borrowed<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T> {
    read(text, Origin::Text)
}

pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    read(utf8(bytes)?, Origin::Text)
}

/// Goes through the value's text, so it is not for hot paths.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T> {
    read(&text_of(value)?, Origin::Value)
}

#[inline(never)]
pub fn to_value<T: Serialize>(object: &T) -> Result<Value> {
    object.serialize(serde_json::value::Serializer)
}

#[inline(never)]
fn read<'a, T: Deserialize<'a>>(text: &'a str, origin: Origin) -> Result<T> {
    let mut tokens = Tokenizer::new(text, origin);
    match T::deserialize(&mut tokens) {
        Ok(object) => tokens.finish().map(|()| object),
        Err(error) => Err(tokens.locate(error)),
    }
}

fn utf8(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(Error::custom)
}

fn text_of(value: &Value) -> Result<String> {
    serde_json::to_string(value)
}

#[cfg(test)]
mod tests;
