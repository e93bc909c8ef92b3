//! The types of the built-in kinds. One static table, generated from `api/schema/types.tsv`, drives strict decoding,
//! canonical forms, strategic merge, declared defaults, server-side apply and protobuf.
//!
//! The crate knows nothing of strategies, storage or HTTP. Start reading at `table` for the data and at `conform` for
//! decoding. Lookups are binary searches in static slices; nothing is built at run time.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod conform;
mod decode;
pub mod fill;
mod merge;
mod present;
pub mod protobuf;
pub mod stored;
mod table;
mod walk;

#[cfg(test)]
mod round_trips;
#[cfg(test)]
mod tests;

use apimachinery::GroupVersionKind;
use apimachinery::patch::TypeId;
use serde_json::Value;

pub use apimachinery::decode::go_kind;
pub use conform::{conform, conform_to};
pub use decode::{decode, decode_error, strict_error, strict_messages};
pub use merge::BuiltinSchema;
pub use present::{complete, complete_converted, zero_struct};
pub use table::{BaseType, Field, Type, TypeContainer, roots};

/// The type of a kind's root object, for merges.
pub fn type_of(gvk: &GroupVersionKind) -> Option<TypeId> {
    Type::of(gvk).map(Type::id)
}

/// Paths of fields that the kind does not have, such as `spec.foo`.
pub fn unknown_fields(gvk: &GroupVersionKind, object: &Value) -> Vec<String> {
    conform(gvk, &mut object.clone()).unwrap_or_default()
}

/// The first value of a wrong type, as an error of Go's decoder.
pub fn type_errors(gvk: &GroupVersionKind, object: &Value) -> Option<String> {
    conform(gvk, &mut object.clone()).err().map(|error| error.0)
}

/// Converts a well-typed object to canonical form; unknown fields are dropped.
pub fn canonicalise(gvk: &GroupVersionKind, object: &mut Value) {
    // An object of a wrong type is converted partly. Decoding refuses those, not this function.
    let _ = conform(gvk, object);
}
