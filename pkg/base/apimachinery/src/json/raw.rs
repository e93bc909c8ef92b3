//! A value that stays text until its type is known.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, Visitor};

/// The name by which the deserializer recognises a [`RawJson`]. It comes from the type, never from the input.
pub(super) const NAME: &str = "apimachinery::json::RawJson";

/// The text of one valid value, which only [`from_str_borrowed`](super::from_str_borrowed) can fill.
///
/// serde_json's `RawValue` refuses a value that has serde_json's private key anywhere inside, so one user's object
/// would fail a whole list. It also reads the text twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RawJson<'a>(pub &'a str);

impl<'de: 'a, 'a> Deserialize<'de> for RawJson<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_newtype_struct(NAME, RawJsonVisitor)
    }
}

struct RawJsonVisitor;

impl<'de> Visitor<'de> for RawJsonVisitor {
    type Value = RawJson<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the text of a JSON value")
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(RawJson(text))
    }
}
