//! Removes `apiVersion` and `kind` from the items of built-in lists, as upstream does. Typed clients compare such items
//! with objects that have neither.

use apimachinery::compact::JsonCursor;
use serde_json::Value;

pub fn tree(mut item: Value) -> Value {
    if let Some(fields) = item.as_object_mut() {
        fields.remove("apiVersion");
        fields.remove("kind");
    }
    item
}

/// Appends a stored object without the two fields. Its JSON is compact and sorted by key, so the search ends at `kind`,
/// before the metadata and the spec.
pub fn put(stored: &[u8], out: &mut Vec<u8>) {
    out.push(b'{');
    let mut rest = stored.get(1..).unwrap_or_default();
    loop {
        let mut cursor = JsonCursor::new(rest);
        // The last field, which has no comma, is never one of the two.
        let Some(name) = cursor.name().filter(|_| cursor.skip().is_some() && cursor.take(b',')) else { break };
        if name != b"kind" && name != b"apiVersion" {
            out.extend_from_slice(&rest[..rest.len() - cursor.rest().len()]);
        }
        rest = cursor.rest();
        if name == b"kind" {
            break;
        }
    }
    out.extend_from_slice(rest);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_two_fields_of_the_item_itself_go() {
        for item in [
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {}, "spec": {"kind": "x"}}),
            json!({"action": "a,\"kind\":", "apiVersion": "v1", "data": {"kind": "\\", "l": [1, "]}"]}, "kind": "E", "metadata": {}}),
            json!({"metadata": {"name": "a"}}),
        ] {
            let mut out = Vec::new();
            put(item.to_string().as_bytes(), &mut out);
            assert_eq!(String::from_utf8_lossy(&out), tree(item).to_string());
        }
    }
}
