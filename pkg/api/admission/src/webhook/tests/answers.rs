//! Errors for clients after a webhook's response, and the effect of patches.

use apimachinery::ApiError;

use super::*;

/// The result for the client after this response; `Ok` if the request continues.
async fn told(kind: &str, body: &str, fails_open: bool) -> Result<Value, ApiError> {
    let text = body.to_owned();
    let server =
        Server::new(move |_, review| Ok(text.replace("UID", review["request"]["uid"].as_str().unwrap()).into_bytes()));
    let policy = if fails_open { "Ignore" } else { "Fail" };
    let hooks = [hook("a.b.c", &json!({"failurePolicy": policy}))];
    let webhooks = webhooks(&server, [configuration(kind, "c", &hooks)]);
    let ask = create();
    let mut object = map();
    let a = ask.attributes();
    match kind {
        "Mutating" => mutate(&webhooks, &a, &mut object).await.map(|_| object),
        _ => webhooks.validate(&a, Some(&object), None).await.map(|()| object),
    }
}

#[tokio::test]
async fn invalid_responses_have_upstreams_errors() {
    let type_ = "json: cannot unmarshal";
    let field = "into Go struct field";
    let go_struct = "into Go value of type struct { APIVersion string \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \
                     \"json:\\\"kind,omitempty\\\"\" }";
    let both = ["Mutating", "Validating"];
    let mutating = &both[..1];
    let validating = &both[1..];
    let patch = encoded(&json!([{"op": "add", "path": "/data/x", "value": "y"}]));
    let ok = || allowed(&json!({}));
    for (kinds, answer, want) in [
        (&both[..], json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview"}), "received invalid webhook response: webhook response was absent".to_owned()),
        (&both, Value::Null, "received invalid webhook response: webhook response was absent".to_owned()),
        (&both, json!([1]), format!("failed to call webhook: couldn't get version/kind; json parse error: {type_} array {go_struct}")),
        (&both, json!("hello"), format!("failed to call webhook: couldn't get version/kind; json parse error: {type_} string {go_struct}")),
        (&both, with(ok(), "kind", 1), format!("failed to call webhook: couldn't get version/kind; json parse error: {type_} number {field} .kind of type string")),
        (&both, with(ok(), "kind", "ConfigMap"), "failed to call webhook: no kind \"ConfigMap\" is registered for version \"admission.k8s.io/v1\" in scheme \"pkg/util/webhook/client.go:71\"".to_owned()),
        (&both, with(ok(), "apiVersion", "admission.k8s.io/v3"), "failed to call webhook: no kind \"AdmissionReview\" is registered for version \"admission.k8s.io/v3\" in scheme \"pkg/util/webhook/client.go:71\"".to_owned()),
        (&both, with(ok(), "apiVersion", "admission.k8s.io/v1beta1"), "failed to call webhook: converting (v1beta1.AdmissionReview) to (v1.AdmissionReview): unknown conversion".to_owned()),
        (&both, json!({"apiVersion": "v1", "kind": "Status"}), "failed to call webhook: converting (v1.Status) to (v1.AdmissionReview): unknown conversion".to_owned()),
        (&both, json!({"response": {"uid": "UID", "allowed": true}}), "received invalid webhook response: expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got /, Kind=".to_owned()),
        (&both, with(ok(), "kind", ""), "received invalid webhook response: expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got admission.k8s.io/v1, Kind=".to_owned()),
        (&both, with(ok(), "response", "x"), format!("failed to call webhook: {type_} string {field} AdmissionReview.response of type v1.AdmissionResponse")),
        (&both, allowed(&json!({"uid": 1})), format!("failed to call webhook: {type_} number {field} AdmissionResponse.response.uid of type types.UID")),
        (&both, allowed(&json!({"allowed": "yes"})), format!("failed to call webhook: {type_} string {field} AdmissionResponse.response.allowed of type bool")),
        (&both, allowed(&json!({"status": "x"})), format!("failed to call webhook: {type_} string {field} AdmissionResponse.response.status of type v1.Status")),
        (&both, allowed(&json!({"status": {"code": "x"}})), format!("failed to call webhook: {type_} string {field} Status.response.status.code of type int32")),
        (&both, allowed(&json!({"status": {"code": 1.5}})), format!("failed to call webhook: {type_} number 1.5 {field} Status.response.status.code of type int32")),
        (&both, allowed(&json!({"status": {"details": []}})), format!("failed to call webhook: {type_} array {field} Status.response.status.details of type v1.StatusDetails")),
        (&both, allowed(&json!({"warnings": "x"})), format!("failed to call webhook: {type_} string {field} AdmissionResponse.response.warnings of type []string")),
        (&both, allowed(&json!({"warnings": [1]})), format!("failed to call webhook: {type_} number {field} AdmissionResponse.response.warnings of type string")),
        (&both, allowed(&json!({"auditAnnotations": [1]})), format!("failed to call webhook: {type_} array {field} AdmissionResponse.response.auditAnnotations of type map[string]string")),
        (&both, allowed(&json!({"auditAnnotations": {"a": 1}})), format!("failed to call webhook: {type_} number {field} AdmissionResponse.response.auditAnnotations of type string")),
        (&both, allowed(&json!({"patch": 1})), format!("failed to call webhook: {type_} number {field} AdmissionResponse.response.patch of type []uint8")),
        (&both, allowed(&json!({"patchType": 1})), format!("failed to call webhook: {type_} number {field} AdmissionResponse.response.patchType of type v1.PatchType")),
        (validating, allowed(&json!({"patch": patch, "patchType": "JSONPatch"})), "received invalid webhook response: validating webhook may not return response.patch".to_owned()),
        (validating, allowed(&json!({"patchType": "JSONPatch"})), "received invalid webhook response: validating webhook may not return response.patchType".to_owned()),
        (mutating, allowed(&json!({"patch": patch})), "received invalid webhook response: webhook returned response.patch but not response.patchType".to_owned()),
        (mutating, allowed(&json!({"patchType": "JSONPatch"})), "received invalid webhook response: webhook returned response.patchType but not response.patch".to_owned()),
        (mutating, allowed(&json!({"patch": patch, "patchType": ""})), "received invalid webhook response: webhook returned invalid response.patchType of \"\"".to_owned()),
        (mutating, allowed(&json!({"patch": patch, "patchType": "Merge"})), "unsupported patch type \"Merge\"".to_owned()),
        (mutating, allowed(&json!({"patch": "***", "patchType": "JSONPatch"})), "failed to call webhook: illegal base64 data at input byte 0".to_owned()),
        (mutating, allowed(&json!({"patch": encoded(&json!({"a": 1})), "patchType": "JSONPatch"})), format!("received undecodable patch in webhook response: {type_} object into Go value of type jsonpatch.Patch")),
        (mutating, allowed(&json!({"patch": encoded(&json!(["x"])), "patchType": "JSONPatch"})), format!("received undecodable patch in webhook response: {type_} string into Go value of type jsonpatch.Operation")),
    ] {
        for kind in kinds {
            let error = told(kind, &answer.to_string(), false).await.unwrap_err();
            let want = format!("Internal error occurred: failed calling webhook \"a.b.c\": {want}");
            assert_eq!((error.code(), error.message()), (500, &*want), "{kind} {answer}");
            assert_eq!(told(kind, &answer.to_string(), true).await, Ok(map()), "{kind} {answer}");
        }
    }
    // Text that is not JSON is parsed as YAML, and a missing kind is accepted.
    let error = told("Validating", "hello", false).await.unwrap_err();
    assert!(error.message().ends_with(go_struct), "{error}");
    let error = told("Validating", "a: b", false).await.unwrap_err();
    assert!(error.message().ends_with("webhook response was absent"), "{error}");
}

#[tokio::test]
async fn refusals_do_not_depend_on_the_failure_policy() {
    let details = json!({"name": "n", "kind": "k", "causes": [{"field": "f", "message": "cm", "reason": "cr"}], "retryAfterSeconds": 3});
    for (status, code, reason, want) in [
        (Value::Null, 400, "", " without explanation"),
        (json!({"message": "because", "reason": "MyReason", "code": 418}), 418, "MyReason", ": because"),
        (json!({"reason": "MyReason", "code": 200, "status": "Success"}), 400, "MyReason", ": MyReason"),
        (json!({"message": "m", "reason": "Invalid", "code": 422, "details": details}), 422, "Invalid", ": m"),
    ] {
        let answer = allowed(&json!({"allowed": false, "status": status})).to_string();
        for (kind, fails_open) in [("Mutating", true), ("Mutating", false), ("Validating", true), ("Validating", false)]
        {
            let error = told(kind, &answer, fails_open).await.unwrap_err();
            assert_eq!(error.message(), format!("admission webhook \"a.b.c\" denied the request{want}"));
            assert_eq!((error.code(), error.reason()), (code, reason));
            let given = status.get("details").cloned().unwrap_or_default();
            assert_eq!(error.to_status().get("details").cloned().unwrap_or_default(), given);
        }
    }
}

#[tokio::test]
async fn patches_are_applied_like_upstreams_library() {
    for (operation, want) in [
        (json!({"op": "add", "path": "/data/x", "value": "y"}), Ok(("data/x", json!("y")))),
        (
            json!({"op": "add", "path": "/metadata/finalizers/-", "value": "a"}),
            Ok(("metadata/finalizers", json!(["x.y/z", "a"]))),
        ),
        (
            json!({"op": "add", "path": "/metadata/finalizers/0", "value": "a"}),
            Ok(("metadata/finalizers", json!(["a", "x.y/z"]))),
        ),
        (
            json!({"op": "add", "path": "/metadata/finalizers/-1", "value": "a"}),
            Ok(("metadata/finalizers", json!(["x.y/z", "a"]))),
        ),
        (json!({"op": "replace", "path": "/data/nope", "value": "y"}), Ok(("data/nope", json!("y")))),
        (json!({"op": "add", "path": "data/x", "value": "y"}), Ok(("x", json!("y")))),
        (json!({"op": "add", "path": "/data/a~1b~0c", "value": "y"}), Ok(("data", json!({"a": "b", "a/b~c": "y"})))),
        (json!({"op": "add", "path": "/data/x"}), Ok(("data", json!({"a": "b", "x": null})))),
        (json!({"op": "copy", "from": "/data/nope", "path": "/data/x"}), Ok(("data", json!({"a": "b", "x": null})))),
        (json!({"op": "move", "from": "/data/a", "path": "/data/x"}), Ok(("data", json!({"x": "b"})))),
        (json!({"op": "test", "path": "/data/a", "value": "b"}), Ok(("data/a", json!("b")))),
        (json!({"op": "remove", "path": "/metadata/finalizers/0"}), Ok(("metadata/finalizers", json!([])))),
        (
            json!({"op": "add", "path": "/spec/x/y", "value": "y"}),
            Err("add operation does not apply: doc is missing path: \"/spec/x/y\": missing value"),
        ),
        (
            json!({"op": "add", "path": "/metadata/finalizers/5", "value": "y"}),
            Err(
                "error in add for path: '/metadata/finalizers/5': Unable to access invalid index: 5: invalid index referenced",
            ),
        ),
        (
            json!({"op": "add", "path": "/metadata/finalizers/x", "value": "y"}),
            Err(
                "error in add for path: '/metadata/finalizers/x': value was not a proper array index: 'x': strconv.Atoi: parsing \"x\": invalid syntax",
            ),
        ),
        (
            json!({"op": "remove", "path": "/spec/x/y"}),
            Err("remove operation does not apply: doc is missing path: \"/spec/x/y\": missing value"),
        ),
        (
            json!({"op": "remove", "path": "/data/nope"}),
            Err("error in remove for path: '/data/nope': Unable to remove nonexistent key: nope: missing value"),
        ),
        (
            json!({"op": "remove", "path": "/metadata/finalizers/5"}),
            Err(
                "error in remove for path: '/metadata/finalizers/5': Unable to access invalid index: 5: invalid index referenced",
            ),
        ),
        (
            json!({"op": "replace", "path": "/spec/x/y", "value": "y"}),
            Err("replace operation does not apply: doc is missing path: /spec/x/y: missing value"),
        ),
        (
            json!({"op": "replace", "path": "/metadata/finalizers/5", "value": 1}),
            Err("replace operation does not apply: doc is missing key: /metadata/finalizers/5: missing value"),
        ),
        (
            json!({"op": "move", "from": "/spec/x", "path": "/data/x"}),
            Err("move operation does not apply: doc is missing from path: /spec/x: missing value"),
        ),
        (
            json!({"op": "move", "from": "/data/nope", "path": "/data/x"}),
            Err("error in move for path: 'nope': Unable to remove nonexistent key: nope: missing value"),
        ),
        (
            json!({"op": "copy", "from": "/spec/x", "path": "/data/x"}),
            Err("copy operation does not apply: doc is missing from path: /spec/x: missing value"),
        ),
        (
            json!({"op": "test", "path": "/spec/x", "value": "y"}),
            Err("test operation does not apply: is missing path: /spec/x: missing value"),
        ),
        (json!({"op": "test", "path": "/data/a", "value": "zz"}), Err("testing value /data/a failed: test failed")),
        (
            json!({"op": "test", "path": "/data/nope", "value": "y"}),
            Err("testing value /data/nope failed: test failed"),
        ),
        (json!({"op": "test", "path": "", "value": map()}), Ok(("data/a", json!("b")))),
        (json!({"op": "test", "path": "", "value": {"a": 1}}), Err("testing value  failed: test failed")),
        (
            json!({"op": "copy", "from": "/data/a", "path": "/metadata/finalizers/7"}),
            Err("error while adding value during copy: Unable to access invalid index: 7: invalid index referenced"),
        ),
        (
            json!({"op": "move", "from": "/data/a", "path": "/metadata/finalizers/7"}),
            Err(
                "error in move for path: '/metadata/finalizers/7': Unable to access invalid index: 7: invalid index referenced",
            ),
        ),
        (
            json!({"op": "replace", "value": 1}),
            Err("replace operation failed to decode path: operation missing path field: missing value"),
        ),
        (
            json!({"op": "replace", "path": 1, "value": 1}),
            Err("replace operation failed to decode path: json: cannot unmarshal number into Go value of type string"),
        ),
        (
            json!({"op": "move", "path": "/data/x"}),
            Err("move operation failed to decode from: operation, missing from field: missing value"),
        ),
        (
            json!({"op": "move", "from": "/data/a"}),
            Err("move operation failed to decode path: operation missing path field: missing value"),
        ),
        (json!({"op": "copy", "from": "/data/a"}), Err("copy operation failed to decode path: missing value")),
        (json!({"op": 1}), Err("Unexpected kind: unknown")),
        (json!({"op": ""}), Err("Unexpected kind: ")),
        (json!({"op": "foo", "path": "/data/x"}), Err("Unexpected kind: foo")),
        (json!({"path": "/data/x"}), Err("Unexpected kind: unknown")),
        (json!({"op": "add", "value": "y"}), Err("add operation failed to decode path: missing value")),
    ] {
        let patch = encoded(&json!([operation]));
        let answer = allowed(&json!({"patch": patch, "patchType": "JSONPatch"})).to_string();
        // The failure policy does not apply, because the webhook responded.
        match (told("Mutating", &answer, true).await, want) {
            (Ok(object), Ok((path, value))) => {
                assert_eq!(object.pointer(&format!("/{path}")), Some(&value), "{operation}")
            }
            (Err(error), Err(why)) => assert_eq!(error.message(), format!("Internal error occurred: {why}")),
            (got, want) => panic!("{operation}: {got:?} instead of {want:?}"),
        }
    }
}

#[tokio::test]
async fn patches_are_limited() {
    let deep = (0..119).fold(json!(1), |tree, _| json!([tree]));
    let twice = |n| json!({"op": "copy", "from": "/data", "path": format!("/data/{n}")});
    for (patch, why) in [
        (json!([{"op": "add", "path": "/data/x", "value": deep}]), "too deep"),
        ((0..30).map(twice).collect(), "exceeding the limit 3145728"),
    ] {
        let answer = allowed(&json!({"patch": encoded(&patch), "patchType": "JSONPatch"})).to_string();
        let error = told("Mutating", &answer, false).await.unwrap_err();
        assert!(error.message().contains(why), "{error}");
    }
}

#[tokio::test]
async fn a_deletion_cannot_be_changed() {
    let patch = encoded(&json!([{"op": "add", "path": "/data/x", "value": "y"}]));
    let server = Server::new(move |_, review| {
        let response =
            json!({"uid": review["request"]["uid"], "allowed": true, "patchType": "JSONPatch", "patch": patch});
        Ok(answered(review, response).to_string().into_bytes())
    });
    let webhooks = webhooks(&server, [configuration("Mutating", "c", &[hook("a.b.c", &json!({}))])]);
    let delete = ask(Operation::Delete, "", "configmaps").named("m");
    let error = webhooks.mutate(&delete.attributes(), None, Some(&map()), &mut ReinvocationState::default()).await;
    let why = "Internal error occurred: admission webhook \"a.b.c\" attempted to modify the object, which is not supported \
               for this operation";
    assert_eq!(error.unwrap_err().message(), why);
    let sent = &server.asked.lock()[0].1["request"];
    assert_eq!((&sent["object"], &sent["oldObject"]), (&Value::Null, &map()));
}
