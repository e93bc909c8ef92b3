//! The reader of API objects, with serde_json as its judge.
#![no_main]

use serde_json::Value;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    assert_eq!(apimachinery::json::from_slice::<Value>(bytes).ok(), serde_json::from_slice::<Value>(bytes).ok());
});
