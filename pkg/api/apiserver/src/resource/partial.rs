//! PartialObjectMetadata: an object's metadata alone, as a response or in a row of a table.

use apimachinery::ApiError;
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use crate::http::negotiate::MetaVersion;

/// The object's metadata without its content.
pub fn partial(tree: &Value, version: MetaVersion) -> Value {
    json!({
        "apiVersion": version.api_version(), "kind": "PartialObjectMetadata",
        "metadata": tree.at("metadata").cloned().unwrap_or_else(|| json!({})),
    })
}

/// Appends a PartialObjectMetadata with this JSON as its metadata.
pub fn put_partial(metadata: &[u8], version: MetaVersion, out: &mut Vec<u8>) {
    for piece in [r#"{"apiVersion":""#, version.api_version(), r#"","kind":"PartialObjectMetadata","metadata":"#] {
        out.extend_from_slice(piece.as_bytes());
    }
    out.extend_from_slice(metadata);
    out.push(b'}');
}

/// The error for stored bytes that are not compact JSON.
pub fn malformed() -> ApiError {
    ApiError::internal("a stored object is not JSON")
}
