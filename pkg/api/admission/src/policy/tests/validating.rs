use serde_json::json;

use super::{TwoKinds, allow, config_map, requested, told, world};
use crate::DynamicPlugin as _;
use crate::policy::ValidatingPolicies;

/// Validates a ConfigMap; returns the error and the warnings.
fn judge(policy: serde_json::Value, binding: serde_json::Value) -> (Result<(), String>, Vec<String>) {
    let world = world("ValidatingAdmissionPolicy", &policy, &binding);
    let policies = ValidatingPolicies::new(world, allow(), std::sync::Arc::new(TwoKinds));
    let object = config_map();
    let (result, warnings) = requested(|a| futures::executor::block_on(policies.validate(a, Some(&object), None)));
    (told(result), warnings)
}

const DENIED: &str = "configmaps \"a\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'p' denied request: ";

#[test]
fn refusals_have_upstreams_texts() {
    let params = json!({ "apiVersion": "v1", "kind": "ConfigMap" });
    for (policy, binding, want) in [
        (json!({ "validations": [{ "expression": "object.data.x == '1'" }] }), json!({}), Ok(())),
        (
            json!({ "validations": [{ "expression": "true" }, { "expression": " object.data.x == '2' " }] }),
            json!({}),
            Err(format!("422 Invalid: {DENIED}failed expression: object.data.x == '2'")),
        ),
        (
            json!({ "validations": [{ "expression": "false", "reason": "Forbidden", "message": "no way" }] }),
            json!({}),
            Err(format!("403 Forbidden: {DENIED}no way")),
        ),
        (
            json!({ "validations": [
                { "expression": "false", "message": "no", "messageExpression": "'x is ' + object.data.x", "reason": "RequestEntityTooLarge" }
            ] }),
            json!({}),
            Err(format!("413 RequestEntityTooLarge: {DENIED}x is 1")),
        ),
        (
            json!({ "validations": [{ "expression": "false", "message": "no", "messageExpression": "string(object.data.q)" }] }),
            json!({}),
            Err(format!("422 Invalid: {DENIED}no")),
        ),
        (
            json!({ "validations": [{ "expression": "object.data.q == '2'" }] }),
            json!({}),
            Err(format!("422 Invalid: {DENIED}expression 'object.data.q == '2'' resulted in error: no such key: q")),
        ),
        (
            json!({ "failurePolicy": "Ignore", "validations": [{ "expression": "object.data.q == '2'" }] }),
            json!({}),
            Ok(()),
        ),
        (
            json!({ "matchConditions": [{ "name": "c", "expression": "object.data.q == 'x'" }], "validations": [{ "expression": "true" }] }),
            json!({}),
            Err(format!("422 Invalid: {DENIED}expression 'object.data.q == 'x'' resulted in error: no such key: q")),
        ),
        (
            json!({ "matchConditions": [{ "name": "c", "expression": "false" }], "validations": [{ "expression": "false" }] }),
            json!({}),
            Ok(()),
        ),
        (
            json!({ "variables": [{ "name": "a", "expression": "1 / 0" }], "validations": [{ "expression": "variables.a == 1" }] }),
            json!({}),
            Err(format!(
                "422 Invalid: {DENIED}expression 'variables.a == 1' resulted in error: composited variable \"a\" fails to \
                 evaluate: division by zero"
            )),
        ),
        (
            json!({ "paramKind": params, "validations": [{ "expression": "object.data.x == params.data.x" }] }),
            json!({ "paramRef": { "name": "one", "parameterNotFoundAction": "Deny" } }),
            Ok(()),
        ),
        (
            json!({ "paramKind": params, "validations": [{ "expression": "object.data.x == params.data.x" }] }),
            json!({ "paramRef": { "selector": { "matchLabels": { "is": "param" } }, "parameterNotFoundAction": "Deny" } }),
            Err(format!("422 Invalid: {DENIED}failed expression: object.data.x == params.data.x")),
        ),
        (
            json!({ "paramKind": params, "validations": [{ "expression": "false" }] }),
            json!({ "paramRef": { "name": "nope", "parameterNotFoundAction": "Allow" } }),
            Ok(()),
        ),
        (
            json!({ "paramKind": params, "validations": [{ "expression": "true" }] }),
            json!({ "paramRef": { "name": "nope", "parameterNotFoundAction": "Deny" } }),
            Err(format!(
                "422 Invalid: {DENIED}failed to configure binding: no params found for policy binding with `Deny` \
                 parameterNotFoundAction"
            )),
        ),
        (
            json!({ "paramKind": params, "validations": [{ "expression": "object.data.x == params.data.x" }] }),
            json!({}),
            Err(format!(
                "422 Invalid: {DENIED}expression 'object.data.x == params.data.x' resulted in error: no such key: data"
            )),
        ),
        (
            json!({ "paramKind": { "apiVersion": "v1", "kind": "Namespace" }, "validations": [{ "expression": "true" }] }),
            json!({ "paramRef": { "name": "ns", "namespace": "ns" } }),
            Err(format!(
                "422 Invalid: {DENIED}failed to configure binding: paramRef.namespace must not be provided for a \
                 cluster-scoped `paramKind`"
            )),
        ),
        (
            json!({ "paramKind": { "apiVersion": "v1", "kind": "Nope" }, "validations": [{ "expression": "true" }] }),
            json!({ "paramRef": { "name": "ns" } }),
            Err("422 Invalid: configmaps \"a\" is forbidden: ValidatingAdmissionPolicy 'p' denied request: failed to \
                 configure policy: failed to find resource referenced by paramKind: '/v1, Kind=Nope'"
                .to_owned()),
        ),
    ] {
        assert_eq!(judge(policy.clone(), binding), (want, Vec::new()), "{policy}");
    }
}

#[test]
fn expressions_see_the_whole_request() {
    for expression in [
        "oldObject == null && request.name == 'a' && request.operation == 'CREATE'",
        "namespaceObject.metadata.labels.env == 'test' && namespaceObject.metadata.name == request.namespace",
        "authorizer.requestResource.check('create').allowed() && !authorizer.requestResource.check('get').allowed()",
        "variables.both == ['1', 'x'] && variables.first == 1",
    ] {
        let variables = json!([
            { "name": "first", "expression": "int(object.data.x)" },
            { "name": "both", "expression": "[string(variables.first), object.metadata.labels.app]" }
        ]);
        let policy = json!({ "variables": variables, "validations": [{ "expression": expression }] });
        assert_eq!(judge(policy, json!({})), (Ok(()), Vec::new()), "{expression}");
    }
}

#[test]
fn bindings_select_the_actions_of_failures() {
    let policy = json!({ "validations": [{ "expression": "object.data.x == '2'" }, { "expression": "false" }] });
    let warning = |why: &str| format!("Validation failed for ValidatingAdmissionPolicy 'p' with binding 'p': {why}");
    let warnings = vec![warning("failed expression: object.data.x == '2'"), warning("failed expression: false")];
    for (binding, want) in [
        (json!({ "validationActions": ["Warn", "Audit"] }), (Ok(()), warnings)),
        (json!({ "validationActions": ["Audit"] }), (Ok(()), Vec::new())),
        (
            json!({ "matchResources": { "namespaceSelector": { "matchLabels": { "env": "other" } } } }),
            (Ok(()), Vec::new()),
        ),
        (json!({ "policyName": "other" }), (Ok(()), Vec::new())),
    ] {
        assert_eq!(judge(policy.clone(), binding.clone()), want, "{binding}");
    }
}
