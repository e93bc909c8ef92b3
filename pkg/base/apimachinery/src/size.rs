//! The memory that an object takes as a tree, and the limits on it.
//!
//! A limit on bytes is not enough: `{},` has three, and becomes a container with defaults. The weight of a tree is an
//! estimate of its memory, in which every map counts as one full node of a B-tree.

use serde_json::Value;

use crate::status::{ApiError, ApiResult};

/// Deeper bodies are refused. Upstream's limit for JSON is far above what any kind needs.
pub const DEPTH_MAX: usize = 120;
/// The limit for the weight of one object: about 70,000 maps, or a million numbers.
pub const WEIGHT_MAX: usize = 48 << 20;

/// The weight of every value, besides its text.
pub const VALUE: usize = 32;
/// The weight of a map. An empty one counts only in a list, where it gets defaults and errors.
pub const MAP: usize = 640;
/// The weight of a key, besides its text.
pub const KEY: usize = 48;

/// A tree exceeds a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooLarge {
    #[error("exceeded max depth")]
    Depth,
    #[error("the object has too many parts: it would take more than {} MiB of memory", WEIGHT_MAX >> 20)]
    Weight,
}

impl From<TooLarge> for ApiError {
    fn from(limit: TooLarge) -> Self {
        match limit {
            TooLarge::Depth => Self::bad_request(format!("{limit}: objects may have {DEPTH_MAX} levels")),
            TooLarge::Weight => Self::request_too_large(format!("Request entity too large: {limit}")),
        }
    }
}

/// The weight that a tree may still gain.
#[derive(Clone, Copy, Debug)]
pub struct SizeBudget(Option<usize>);

impl Default for SizeBudget {
    fn default() -> Self {
        Self(Some(WEIGHT_MAX))
    }
}

impl SizeBudget {
    pub fn spend(&mut self, weight: usize) -> Result<(), TooLarge> {
        self.0 = self.0.and_then(|left| left.checked_sub(weight));
        self.0.map(drop).ok_or(TooLarge::Weight)
    }

    pub fn is_exceeded(self) -> bool {
        self.0.is_none()
    }
}

/// The weight of a tree.
pub fn weight(value: &Value) -> usize {
    measure(value).0
}

/// The weight of a tree, and the number of levels below its root.
fn measure(value: &Value) -> (usize, usize) {
    let add = |(weight, depth): (usize, usize), own: usize, part: &Value| {
        let (more, below) = measure(part);
        (weight + own + more, depth.max(below + 1))
    };
    match value {
        Value::String(text) => (VALUE + text.len(), 0),
        Value::Array(items) => items.iter().fold((VALUE, 0), |sum, item| add(sum, of_item(item), item)),
        Value::Object(map) if !map.is_empty() => {
            map.iter().fold((VALUE + MAP, 0), |sum, (key, value)| add(sum, KEY + key.len(), value))
        }
        _ => (VALUE, 0),
    }
}

/// The additional weight of a value in a list.
pub fn of_item(item: &Value) -> usize {
    if item.as_object().is_some_and(serde_json::Map::is_empty) { MAP } else { 0 }
}

/// An upper estimate for the weight of JSON, without parsing it.
pub fn weight_of_json(text: &[u8]) -> usize {
    let count = |byte| memchr::memchr_iter(byte, text).count();
    text.len() + count(b'{') * (MAP + KEY + VALUE) + count(b',') * (KEY + VALUE)
}

/// Checks an object that patches, defaults or webhooks may have grown. `old` is the stored one: if an earlier version let
/// that exceed a limit, it may still be changed, for example to remove its finalizers.
pub fn check(object: &Value, old: Option<&Value>) -> ApiResult<()> {
    let (weight, depth) = measure_without_owners(object);
    if weight <= WEIGHT_MAX && depth <= DEPTH_MAX {
        return Ok(());
    }
    let (old_weight, old_depth) = old.map(measure_without_owners).unwrap_or_default();
    match () {
        () if depth > DEPTH_MAX.max(old_depth) => Err(TooLarge::Depth.into()),
        () if weight > WEIGHT_MAX.max(old_weight) => Err(TooLarge::Weight.into()),
        () => Ok(()),
    }
}

/// Whether an object is sure to stay within the limits if this JSON becomes a field of its `metadata`.
pub fn has_room_for(object: &Value, name: &str, json: &str) -> bool {
    let (weight, depth) = measure_without_owners(object);
    let field = MAP + KEY + name.len() + VALUE + weight_of_json(json.as_bytes());
    weight + field <= WEIGHT_MAX && depth <= DEPTH_MAX
}

/// `managedFields` mirror the object a few levels deeper, so `metadata` does not count for the depth.
fn measure_without_owners(object: &Value) -> (usize, usize) {
    object.as_object().into_iter().flatten().fold((0, 0), |(weight, depth), (name, value)| {
        let (more, below) = measure(value);
        (weight + more, if name == "metadata" { depth } else { depth.max(below + 1) })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nested(levels: usize) -> Value {
        (0..levels).fold(json!(1), |inner, _| json!({ "a": inner }))
    }

    #[test]
    fn an_object_over_a_limit_may_only_shrink() {
        assert_eq!(check(&nested(DEPTH_MAX), None), Ok(()));
        assert_eq!(check(&nested(DEPTH_MAX + 1), None).unwrap_err().code(), 400);
        assert_eq!(check(&nested(140), Some(&nested(140))), Ok(()));
        assert!(check(&nested(141), Some(&nested(140))).is_err());
        let wide = |count| json!({ "spec": vec![json!({}); count] });
        assert_eq!(check(&wide(70_000), None), Ok(()));
        assert_eq!(check(&wide(80_000), None).unwrap_err().code(), 413);
        assert_eq!(check(&wide(80_000), Some(&wide(80_001))), Ok(()));
    }

    #[test]
    fn text_beside_an_object_counts_for_its_weight() {
        let list = |count| json!(vec![json!({}); count]);
        let object = json!({ "spec": list(70_000) });
        assert!(has_room_for(&object, "a", &list(10).to_string()));
        assert!(!has_room_for(&object, "a", &list(10_000).to_string()));
        assert!(!has_room_for(&nested(DEPTH_MAX + 1), "a", "[]"));
    }

    #[test]
    fn the_estimate_for_text_is_not_too_low() {
        for tree in [json!({"a": [{}, {"b": "c"}, 1, 2], "d": {"e": null}}), json!({"a": vec![json!({}); 99]})] {
            assert!(weight_of_json(tree.to_string().as_bytes()) >= weight(&tree), "{tree}");
        }
    }
}
