//! Removes `apiVersion` and `kind` from the items of built-in lists, as upstream does. Typed clients compare such items
//! with objects that have neither.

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
    while let Some(length) = field_length(rest) {
        let (field, after) = rest.split_at(length);
        let is_kind = field.starts_with(b"\"kind\":");
        if !is_kind && !field.starts_with(b"\"apiVersion\":") {
            out.extend_from_slice(field);
        }
        rest = after;
        if is_kind {
            break;
        }
    }
    out.extend_from_slice(rest);
}

/// The length of the first field with the comma after it; `None` for the last one, which is never one of the two.
fn field_length(fields: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (0, 0_u32);
    loop {
        match *fields.get(at)? {
            b'"' => loop {
                at += 1 + memchr::memchr2(b'"', b'\\', fields.get(at + 1..)?)?;
                if fields[at] == b'"' {
                    break;
                }
                at += 1;
            },
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.checked_sub(1)?,
            b',' if depth == 0 => return Some(at + 1),
            _ => {}
        }
        at += 1;
    }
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
