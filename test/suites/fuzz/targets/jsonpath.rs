//! Paths of printer columns: parsed and followed.
#![no_main]

use apimachinery::jsonpath::JsonPath;
use serde_json::json;

libfuzzer_sys::fuzz_target!(|text: &str| {
    if let Ok(path) = JsonPath::parse(text) {
        let object = json!({ "a": [{ "a": 1, "b": "x", "c": [1.5, null, true] }, { "a": { "a": [[2]] } }], "b": {} });
        assert_eq!(path.find(&object), path.find_all(&object).first().copied());
    }
});
