use std::sync::Arc;

use serde_json::{Value, json};

use super::{TwoKinds, allow, config_map, requested, told, world};
use crate::policy::MutatingPolicies;
use crate::{DynamicPlugin as _, ReinvocationState};

fn apply(expression: &str) -> Value {
    json!({ "patchType": "ApplyConfiguration", "applyConfiguration": { "expression": expression } })
}

fn patch(expression: &str) -> Value {
    json!({ "patchType": "JSONPatch", "jsonPatch": { "expression": expression } })
}

/// Labels and data of a ConfigMap after the policy, or the error.
fn change(policy: &Value) -> Result<Value, String> {
    let world = world("MutatingAdmissionPolicy", policy, &json!({}));
    let policies = MutatingPolicies::new(world, allow(), Arc::new(TwoKinds));
    let mut object = config_map();
    let mut pass = ReinvocationState::default();
    let (result, _) =
        requested(|a| futures::executor::block_on(policies.mutate(a, Some(&mut object), None, &mut pass)));
    told(result).map(|changed| {
        assert_eq!(changed, object != config_map());
        json!([object["metadata"]["labels"], object["data"]])
    })
}

#[test]
fn objects_are_changed_in_order() {
    for (mutations, want) in [
        (
            vec![apply("Object{metadata: Object.metadata{labels: {'a': 'b'}}, data: {'y': object.data.x + '2'}}")],
            json!([{ "app": "x", "a": "b" }, { "x": "1", "y": "12" }]),
        ),
        (
            vec![
                patch("[JSONPatch{op: 'replace', path: '/data/x', value: '7'}]"),
                apply("Object{data: {'z': object.data.x + '2'}}"),
            ],
            json!([{ "app": "x" }, { "x": "7", "z": "72" }]),
        ),
        (
            vec![patch(
                "[JSONPatch{op: 'add', path: '/metadata/labels', value: Object.metadata.labels{a: request.name}}]",
            )],
            json!([{ "a": "a" }, { "x": "1" }]),
        ),
        (
            vec![patch("[JSONPatch{op: 'add', path: '/data/' + jsonpatch.escapeKey('a/b~c'), value: 'v'}]")],
            json!([{ "app": "x" }, { "x": "1", "a/b~c": "v" }]),
        ),
        (
            vec![patch(
                "[JSONPatch{op: 'test', path: '/data/x', value: '5'}, JSONPatch{op: 'remove', path: '/data/x'}]",
            )],
            json!([{ "app": "x" }, { "x": "1" }]),
        ),
        (
            vec![patch("has(object.data.x) ? [] : [JSONPatch{op: 'remove', path: '/a'}]")],
            json!([{ "app": "x" }, { "x": "1" }]),
        ),
    ] {
        assert_eq!(change(&json!({ "mutations": mutations })), Ok(want), "{mutations:?}");
    }
}

#[test]
fn refusals_have_upstreams_texts() {
    for (mutation, want) in [
        (
            apply("Object{data: Object.spec{y: 'x'}}"),
            "type mismatch: unexpected type name \"Object.spec\", expected \"Object.data\", which matches field name path \
             from root Object type",
        ),
        (
            apply("Object{data: {'a': object.data.q}}"),
            "expression 'Object{data: {'a': object.data.q}}' resulted in error: no such key: q",
        ),
        (
            apply("Object{list: [1]}"),
            "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: .list",
        ),
        (
            patch("[JSONPatch{op: 'remove', path: '/data/nope'}]"),
            "JSON Patch: error in remove for path: '/data/nope': Unable to remove nonexistent key: nope: missing value",
        ),
        (patch("[JSONPatch{op: 'bad', path: '/data', value: 'x'}]"), "JSON Patch: Unexpected kind: bad"),
        (
            patch("[JSONPatch{op: 'add', path: '/a', value: Object.metadata.labels{a: Object.x{b: 'y'}}}]"),
            "type mismatch: unexpected type name \"Object.x\", expected \"Object.metadata.labels.a\", which matches field \
             name path from root Object type",
        ),
    ] {
        let want = format!("403 Invalid: policy 'p' with binding 'p' denied request: {want}");
        assert_eq!(change(&json!({ "mutations": [mutation] })), Err(want), "{mutation}");
        let ignored = change(&json!({ "failurePolicy": "Ignore", "mutations": [mutation] }));
        assert_eq!(ignored, Ok(json!([{ "app": "x" }, { "x": "1" }])), "{mutation}");
    }
}

#[test]
fn policies_are_reinvoked_after_later_changes() {
    let count = apply("Object{data: {'count': string(object.data.size())}}");
    for (policy, want) in [("IfNeeded", "3"), ("Never", "1")] {
        let policy = json!({ "mutations": [count], "reinvocationPolicy": policy });
        let world = world("MutatingAdmissionPolicy", &policy, &json!({}));
        let policies = MutatingPolicies::new(world, allow(), Arc::new(TwoKinds));
        let mut object = config_map();
        let mut pass = ReinvocationState::default();
        requested(|a| {
            futures::executor::block_on(async {
                policies.mutate(a, Some(&mut object), None, &mut pass).await.expect("a change");
                pass.end(&object);
                object["data"]["other"] = "x".into();
                pass.begin_again(&object);
                policies.mutate(a, Some(&mut object), None, &mut pass).await.expect("a change");
            });
        });
        assert_eq!(object["data"]["count"], want);
    }
}
