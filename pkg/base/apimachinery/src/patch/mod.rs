//! Patches of trees: JSON patch (RFC 6902), merge patch (RFC 7386) and strategic merge patch.
//! Follows `k8s.io/apimachinery/pkg/util/strategicpatch`.
//!
//! All are pure functions, so that a patch can be applied again if an object changed meanwhile.

pub mod schema;
pub mod strategic;
mod strategic_order;
#[cfg(test)]
mod strategic_tests;

use json_patch::PatchOperation;
pub use json_patch::jsonptr::{Pointer, Token};
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::decode::{ContentType, decode};
use crate::size::{DEPTH_MAX, SizeBudget, weight};
use crate::status::{ApiError, ApiResult, StatusDetails};

pub use schema::{
    ElementType, ListType, MapType, MergeField, MergeSchema, MergeStrategy, ScalarKind, TypeId, UnsetFieldForm,
    ValueType,
};

/// A JSON patch with more operations is refused.
pub const JSON_PATCH_OPERATIONS_MAX: usize = 10_000;
/// Size limit for everything that a patch copies, in bytes. As upstream, it equals the limit for bodies.
const JSON_PATCH_COPIED_MAX: usize = 3 * 1024 * 1024;
/// Limit for the list items that a patch's insertions and removals move aside. Without it, the cost is quadratic.
const JSON_PATCH_SHIFTED_MAX: usize = 20_000_000;

/// The four formats of patches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchType {
    Json,
    Merge,
    Strategic,
    Apply,
}

impl PatchType {
    /// The format for a media type without parameters.
    pub fn from_content_type(content_type: &str) -> Option<Self> {
        match content_type.split(';').next().unwrap_or_default().trim() {
            "application/json-patch+json" => Some(Self::Json),
            "application/merge-patch+json" => Some(Self::Merge),
            "application/strategic-merge-patch+json" => Some(Self::Strategic),
            "application/apply-patch+yaml" => Some(Self::Apply),
            _ => None,
        }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json-patch+json",
            Self::Merge => "application/merge-patch+json",
            Self::Strategic => "application/strategic-merge-patch+json",
            Self::Apply => "application/apply-patch+yaml",
        }
    }
}

/// A JSON patch, parsed once and applied as often as needed.
#[derive(Clone, Debug)]
pub struct JsonPatch(json_patch::Patch);

impl JsonPatch {
    pub fn parse(patch: &[u8]) -> ApiResult<Self> {
        let refused = |e: serde_json::Error| ApiError::bad_request(format!("error decoding patch: {e}"));
        // Parsed through a tree, so that the last of several equal members counts, as it does upstream.
        let tree =
            decode(patch, ContentType::Json).map_err(|error| match serde_json::from_slice::<IgnoredAny>(patch) {
                Ok(_) => error,
                Err(syntax) => refused(syntax),
            });
        let tree = tree?.object;
        let patch: json_patch::Patch = serde_json::from_value(tree).map_err(refused)?;
        if patch.len() > JSON_PATCH_OPERATIONS_MAX {
            let given = patch.len();
            let max = JSON_PATCH_OPERATIONS_MAX;
            return Err(ApiError::request_too_large(format!(
                "Request entity too large: The allowed maximum operations in a JSON patch is {max}, got {given}"
            )));
        }
        Ok(Self(patch))
    }

    /// Applies all operations or none: after an error `object` is unchanged. Size and depth of copies within the object
    /// are limited, because a patch can repeat them.
    pub fn apply(&self, object: &mut Value) -> ApiResult<()> {
        let mut patched = object.clone();
        let mut growth = PatchGrowth::default();
        for operation in &self.0.0 {
            growth.note(operation, &patched)?;
            if is_missing(operation, &patched) {
                continue;
            }
            make_replaceable(operation, &mut patched);
            // One operation at a time, on our own copy of the tree: the library panics when it cannot undo an
            // operation.
            json_patch::patch_unsafe(&mut patched, std::slice::from_ref(operation)).map_err(|_| unprocessable())?;
        }
        *object = patched;
        Ok(())
    }
}

/// What the operations of a patch have added so far.
#[derive(Default)]
struct PatchGrowth {
    copied: usize,
    shifted: usize,
    /// The weight of copies, and of values that moved to a deeper place: both have to be walked.
    allowance: SizeBudget,
}

impl PatchGrowth {
    /// Refuses an operation that makes `object` too large or too deep, or the patch too slow.
    fn note(&mut self, operation: &PatchOperation, object: &Value) -> ApiResult<()> {
        self.shifted += shifted(operation, object);
        if self.shifted > JSON_PATCH_SHIFTED_MAX {
            return Err(ApiError::request_too_large(format!(
                "Request entity too large: the JSON patch shifts more than {JSON_PATCH_SHIFTED_MAX} list items; replace the whole list instead"
            )));
        }
        let levels = operation.path().count();
        let added = match operation {
            PatchOperation::Add(add) => Some(&add.value),
            PatchOperation::Replace(replace) => Some(&replace.value),
            PatchOperation::Copy(copy) => object.pointer(copy.from.as_str()),
            PatchOperation::Move(moved) if levels > moved.from.count() => object.pointer(moved.from.as_str()),
            _ => None,
        };
        let Some(added) = added else { return Ok(()) };
        if matches!(operation, PatchOperation::Copy(_)) {
            self.copied += size(added);
        }
        let is_heavy = self.allowance.spend(weight(added)).is_err() || self.copied > JSON_PATCH_COPIED_MAX;
        if is_heavy || levels + depth(added, DEPTH_MAX) > DEPTH_MAX { Err(unprocessable()) } else { Ok(()) }
    }
}

/// The number of list items that follow the places where the operation inserts or removes one.
fn shifted(operation: &PatchOperation, object: &Value) -> usize {
    let following = |path: &Pointer| {
        let (parent, index) = path.split_back()?;
        object.pointer(parent.as_str())?.as_array()?.len().checked_sub(index.encoded().parse().ok()?)
    };
    match operation {
        PatchOperation::Replace(_) | PatchOperation::Test(_) => 0,
        PatchOperation::Move(moved) => following(&moved.from).unwrap_or(0) + following(&moved.path).unwrap_or(0),
        _ => following(operation.path()).unwrap_or(0),
    }
}

/// Whether the operation tests a missing member for null. Go's library accepts that, and clients use it to test for
/// absence.
fn is_missing(operation: &PatchOperation, object: &Value) -> bool {
    let PatchOperation::Test(test) = operation else { return false };
    let Some((parent, _)) = test.path.split_back() else { return false };
    let parent = object.pointer(parent.as_str());
    test.value.is_null() && parent.is_some_and(Value::is_object) && object.pointer(test.path.as_str()).is_none()
}

/// Go's library lets `replace` set a member that the object lacks, and clients rely on that.
fn make_replaceable(operation: &PatchOperation, object: &mut Value) {
    if let PatchOperation::Replace(replace) = operation
        && let Some((parent, member)) = replace.path.split_back()
        && let Some(Value::Object(parent)) = object.pointer_mut(parent.as_str())
    {
        parent.entry(member.decoded()).or_insert(Value::Null);
    }
}

/// Approximate size of a value in JSON.
fn size(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len() + 2,
        Value::Array(items) => 2 + items.iter().map(|item| 1 + size(item)).sum::<usize>(),
        Value::Object(map) => 2 + map.iter().map(|(key, value)| key.len() + 4 + size(value)).sum::<usize>(),
        _ => 5,
    }
}

/// Nesting depth of lists and objects, counted up to `max`.
pub fn depth(value: &Value, max: usize) -> usize {
    if max == 0 {
        return 0;
    }
    match value {
        Value::Array(items) => 1 + items.iter().map(|item| depth(item, max - 1)).max().unwrap_or(0),
        Value::Object(map) => 1 + map.values().map(|value| depth(value, max - 1)).max().unwrap_or(0),
        _ => 0,
    }
}

/// Parses and applies a JSON patch.
pub fn json_patch(object: &mut Value, patch: &[u8]) -> ApiResult<()> {
    JsonPatch::parse(patch)?.apply(object)
}

/// Applies a merge patch: null deletes, objects merge, everything else replaces.
pub fn merge_patch(object: &mut Value, patch: &Value) -> ApiResult<()> {
    if !patch.is_object() {
        return Err(ApiError::bad_request("Invalid JSON Patch"));
    }
    json_patch::merge(object, patch);
    Ok(())
}

/// Upstream's error for any patch that does not fit the object.
pub(crate) fn unprocessable() -> ApiError {
    ApiError::new(422, "Invalid", "the server rejected our request due to an error in our request")
        .with_details(StatusDetails::default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn json_patches() {
        let cases = [
            (json!({"a": 1}), json!([{"op": "add", "path": "/b", "value": 2}]), Some(json!({"a": 1, "b": 2}))),
            (json!({"a": 1}), json!([{"op": "remove", "path": "/a"}]), Some(json!({}))),
            (json!({"a": 1}), json!([{"op": "remove", "path": "/b"}]), None),
            (json!({"a": 1}), json!([{"op": "replace", "path": "/a", "value": null}]), Some(json!({"a": null}))),
            (json!({"a": 1}), json!([{"op": "replace", "path": "/b", "value": 1}]), Some(json!({"a": 1, "b": 1}))),
            (json!({"a": 1}), json!([{"op": "replace", "path": "/b/c", "value": 1}]), None),
            (json!({"a": []}), json!([{"op": "replace", "path": "/a/0", "value": 1}]), None),
            (json!({"a": [1]}), json!([{"op": "add", "path": "/a/-", "value": 2}]), Some(json!({"a": [1, 2]}))),
            (json!({"a": [1]}), json!([{"op": "add", "path": "/a/0", "value": 0}]), Some(json!({"a": [0, 1]}))),
            (json!({"a": [1]}), json!([{"op": "add", "path": "/a/7", "value": 0}]), None),
            (json!({"a": 1}), json!([{"op": "test", "path": "/a", "value": 1}]), Some(json!({"a": 1}))),
            (json!({"a": 1}), json!([{"op": "test", "path": "/a", "value": 2}]), None),
            (json!({"a": 1}), json!([{"op": "test", "path": "/b", "value": null}]), Some(json!({"a": 1}))),
            (json!({"a": 1}), json!([{"op": "test", "path": "/b", "value": []}]), None),
            (json!({"a": 1}), json!([{"op": "test", "path": "/b/c", "value": null}]), None),
            (json!({"a": 1}), json!([{"op": "move", "from": "/a", "path": "/b"}]), Some(json!({"b": 1}))),
            (json!({"a": 1}), json!([{"op": "copy", "from": "/a", "path": "/b"}]), Some(json!({"a": 1, "b": 1}))),
            (
                json!({"x/y": 1, "~": 2}),
                json!([{"op": "remove", "path": "/x~1y"}, {"op": "remove", "path": "/~0"}]),
                Some(json!({})),
            ),
            (json!({"a": 1}), json!([{"op": "remove", "path": "/a"}, {"op": "remove", "path": "/a"}]), None),
            (json!({"a": 1}), json!([{"op": "remove", "path": "/a", "huh": 1}]), Some(json!({}))),
        ];
        for (object, patch, expected) in cases {
            let mut patched = object.clone();
            let outcome = json_patch(&mut patched, patch.to_string().as_bytes());
            match expected {
                Some(expected) => assert_eq!((outcome, patched), (Ok(()), expected), "{patch}"),
                None => {
                    assert_eq!(outcome.unwrap_err().code(), 422, "{patch}");
                    assert_eq!(patched, object, "nothing half-done: {patch}");
                }
            }
        }
        assert_eq!(json_patch(&mut json!({}), b"{}").unwrap_err().code(), 400);
        assert_eq!(json_patch(&mut json!({}), b"[{\"op\":\"huh\",\"path\":\"/\"}]").unwrap_err().code(), 400);
        let many = serde_json::to_vec(&vec![json!({"op": "test", "path": "", "value": 1}); 10_001]).unwrap();
        assert_eq!(json_patch(&mut json!({}), &many).unwrap_err().code(), 413);
    }

    #[test]
    fn what_json_patches_copy_and_nest_is_bounded() {
        let doubled: Vec<Value> =
            (0..100).map(|i| json!({"op": "copy", "from": "", "path": format!("/c{i}")})).collect();
        let nested: Vec<Value> = (0..3000)
            .flat_map(|_| {
                [
                    json!({"op": "move", "from": "/a", "path": "/b"}),
                    json!({"op": "add", "path": "/a", "value": {}}),
                    json!({"op": "move", "from": "/b", "path": "/a/a"}),
                ]
            })
            .collect();
        // The library cannot undo a move to the root, and such a patch must not count as successful.
        let to_root = vec![json!({"op": "move", "from": "/a", "path": ""}), json!({"op": "remove", "path": "/none"})];
        for patch in [Value::from(doubled), Value::from(nested), Value::from(to_root)] {
            let before = json!({"a": {"text": "0123456789"}});
            let text = patch.to_string();
            let mut object = before.clone();
            assert_eq!(json_patch(&mut object, text.as_bytes()).unwrap_err().code(), 422);
            assert_eq!(object, before);
        }
    }

    #[test]
    fn merge_patches() {
        for (object, patch, expected) in [
            (
                json!({"a": 1, "b": {"c": 1, "d": 2}}),
                json!({"b": {"c": null, "e": 3}}),
                json!({"a": 1, "b": {"d": 2, "e": 3}}),
            ),
            (json!({"a": [1, 2]}), json!({"a": [3]}), json!({"a": [3]})),
            (json!({"a": 1}), json!({"a": {"b": null, "c": 1}}), json!({"a": {"c": 1}})),
            (json!({"a": {"b": 1}}), json!({"a": 1}), json!({"a": 1})),
            (json!({"a": 1}), json!({"z": null}), json!({"a": 1})),
            (json!({"a": 1}), json!({"z": {"y": null}}), json!({"a": 1, "z": {}})),
        ] {
            let mut patched = object;
            merge_patch(&mut patched, &patch).unwrap();
            assert_eq!(patched, expected, "{patch}");
        }
        assert_eq!(merge_patch(&mut json!({}), &json!([])).unwrap_err().code(), 400);
    }

    #[test]
    fn a_deep_value_at_a_deep_path_is_refused() {
        let tree = (0..70).fold(json!(1), |inner, _| json!({ "a": inner }));
        for op in ["add", "replace"] {
            let patch = json!([{ "op": op, "path": "/a".repeat(70), "value": tree }]).to_string();
            assert_eq!(json_patch(&mut tree.clone(), patch.as_bytes()).unwrap_err().code(), 422);
        }
    }

    #[test]
    fn a_patch_cannot_shift_a_long_list_again_and_again() {
        let outcome = |operation: Value, count: usize| {
            let patch = Value::from(vec![operation; count]).to_string();
            json_patch(&mut json!({"a": vec![0; 100_000]}), patch.as_bytes()).map_err(|error| error.code())
        };
        for operation in [
            json!({"op": "add", "path": "/a/0", "value": 1}),
            json!({"op": "remove", "path": "/a/0"}),
            json!({"op": "copy", "from": "/a/9", "path": "/a/0"}),
            json!({"op": "move", "from": "/a/0", "path": "/a/-"}),
        ] {
            assert_eq!((outcome(operation.clone(), 100), outcome(operation, 1000)), (Ok(()), Err(413)));
        }
        assert_eq!(outcome(json!({"op": "add", "path": "/a/-", "value": 1}), 10_000), Ok(()));
    }
}
