//! Merges configurations into objects without ownership.

use serde_json::json;

use super::schema::{ROOT, Types};
use crate::managed::overlay;

#[test]
fn configurations_merge_and_remove_nothing() {
    let live = json!({
        "metadata": { "labels": { "a": "1" } },
        "spec": { "name": "n", "list": [{ "name": "a", "value": "1", "other": "2" }, { "name": "b" }] }
    });
    let over = |configuration| overlay(&Types, Some(ROOT), &live, &configuration);
    let configuration = json!({
        "metadata": { "labels": { "b": "2" } }, "spec": { "list": [{ "name": "a", "value": "3" }, { "name": "c" }] }
    });
    let want = json!({
        "metadata": { "labels": { "a": "1", "b": "2" } },
        "spec": { "name": "n", "list": [{ "name": "a", "value": "3", "other": "2" }, { "name": "b" }, { "name": "c" }] }
    });
    assert_eq!(over(configuration), Ok(want));
    for (configuration, want) in [
        (json!({ "nope": 1 }), "failed to convert patch object to typed object: .nope: field not declared in schema"),
        (
            json!({ "spec": { "list": [{ "name": "a", "atomicList": ["x"] }], "atomicMap": { "a": "b" } } }),
            "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: .spec.atomicMap, \
             .spec.list[0].atomicList",
        ),
    ] {
        assert_eq!(over(configuration).unwrap_err().to_string(), want);
    }
    let deduced = overlay(&Types, None, &json!({ "a": { "b": 1 } }), &json!({ "a": { "c": 2 } }));
    assert_eq!(deduced, Ok(json!({ "a": { "b": 1, "c": 2 } })));
    assert!(overlay(&Types, None, &live, &json!({ "a": [1] })).is_err());
}
