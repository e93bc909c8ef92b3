//! Which webhooks are called, in which order and version.

use std::borrow::Cow;

use apimachinery::{GroupVersionKind, GroupVersionResource, UserInfo};

use super::*;
use crate::{ServedEndpoint, VersionConverter};

#[tokio::test]
async fn a_review_has_all_fields_of_upstreams() {
    let server =
        Server::new(|_, review| Ok(answered(review, json!({"uid": "any", "allowed": true})).to_string().into_bytes()));
    let old = hook("a.b.c", &json!({"admissionReviewVersions": ["v1beta1", "v1"]}));
    let webhooks = webhooks(&server, [configuration("Validating", "c", &[old])]);
    let mut user = UserInfo::new("bob", ["team"]);
    user.extra.insert("k".to_owned(), vec!["v".to_owned()]);
    let ask = ask(Operation::Update, "apps", "deployments").of("status").named("d").by(user);
    let options = || json!({"kind": "UpdateOptions", "apiVersion": "meta.k8s.io/v1", "dryRun": ["All"]});
    let a = Attributes { dry_run: true, options: &options, ..ask.attributes() };
    webhooks.validate(&a, Some(&json!({"new": 1})), Some(&json!({"old": 1}))).await.unwrap();
    let mut review = server.asked.lock()[0].1.clone();
    let uid = review["request"]["uid"].take();
    assert_eq!(uid.as_str().unwrap().len(), 36);
    let kind = json!({"group": "apps", "version": "v1", "kind": ""});
    let resource = json!({"group": "apps", "version": "v1", "resource": "deployments"});
    let want = json!({
        "apiVersion": "admission.k8s.io/v1beta1", "kind": "AdmissionReview",
        "request": {
            "uid": null, "kind": kind, "resource": resource, "subResource": "status", "requestKind": kind,
            "requestResource": resource, "requestSubResource": "status", "name": "d", "namespace": "ns",
            "operation": "UPDATE",
            "userInfo": {"username": "bob", "groups": ["team", "system:authenticated"], "extra": {"k": ["v"]}},
            "object": {"new": 1}, "oldObject": {"old": 1}, "dryRun": true, "options": options(),
        },
    });
    assert_eq!(review, want);
}

/// Appends its name to `data.a` at every call.
fn appending() -> Arc<Server> {
    Server::new(|name, review| {
        let value = format!("{}{name}", review["request"]["object"]["data"]["a"].as_str().unwrap());
        let patch = encoded(&json!([{"op": "replace", "path": "/data/a", "value": value}]));
        let mut response = json!({"uid": review["request"]["uid"], "allowed": true, "warnings": [name]});
        if !name.starts_with("idle") {
            response["patch"] = patch;
            response["patchType"] = "JSONPatch".into();
        }
        Ok(answered(review, response).to_string().into_bytes())
    })
}

#[tokio::test]
async fn webhooks_are_called_in_order_and_reinvoked_on_request() {
    let server = appending();
    let again = json!({"reinvocationPolicy": "IfNeeded"});
    let configurations = [
        configuration("Mutating", "b", &[hook("3", &again), hook("idle", &again)]),
        configuration("Mutating", "a", &[hook("1", &again), hook("2", &json!({}))]),
    ];
    let chain = crate::Chain::new(crate::ChainConfig {
        reader: World::new([json!({"kind": "Namespace", "metadata": {"name": "ns"}})]),
        authorizer: Arc::new(Allow(&[])),
        settings: Default::default(),
    });
    let chain = chain.with_extension(Arc::new(webhooks(&server, configurations)));
    let ask = create();
    let mut object = map();
    let warnings = Mutex::new(Vec::new());
    let warn = |text| warnings.lock().push(text);
    chain.mutate(&Attributes { warn: &warn, ..ask.attributes() }, Some(&mut object), None).await.unwrap();
    // 1 has not seen the changes of 2 and 3. It changes the object again, which 3 and idle have not seen then.
    assert_eq!(server.calls(), "1 2 3 idle 1 3 idle");
    assert_eq!(object["data"]["a"], "b12313");
    assert_eq!(warnings.into_inner(), ["1", "2", "3", "idle", "1", "3", "idle"]);
}

#[tokio::test]
async fn webhooks_skip_their_own_configuration_and_unsafe_dry_runs() {
    let server = appending();
    let effects = hook("idle", &json!({"sideEffects": "Some", "failurePolicy": "Ignore"}));
    let webhooks = webhooks(&server, [configuration("Mutating", "a", &[effects])]);
    let ask = create();
    let a = ask.attributes();
    let error = mutate(&webhooks, &Attributes { dry_run: true, ..a }, &mut map()).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (400, "admission webhook \"idle\" does not support dry run"));
    let group = "admissionregistration.k8s.io";
    let resource = "validatingadmissionpolicies";
    assert_eq!(mutate(&webhooks, &Attributes { group, resource, ..a }, &mut map()).await, Ok(false));
    assert_eq!(server.calls(), "");
    assert_eq!(mutate(&webhooks, &a, &mut map()).await, Ok(false));
    assert_eq!(server.calls(), "idle");
}

/// A kind that is stored as `v1` and served as `v2`, where `data` is called `info`.
struct TwoVersions;

fn renamed(object: &Value, from: &str, to: &str, version: &str) -> Value {
    let mut object = object.clone();
    let map = object.as_object_mut().unwrap();
    let data = map.remove(from).unwrap();
    map.insert(to.to_owned(), data);
    map.insert("apiVersion".to_owned(), version.into());
    object
}

#[async_trait]
impl VersionConverter for TwoVersions {
    fn served(&self) -> Vec<ServedEndpoint> {
        let one = |version: &str| ServedEndpoint {
            resource: GroupVersionResource::new("", version, "configmaps"),
            kind: GroupVersionKind::new("", version, "ConfigMap"),
        };
        vec![one("v1"), one("v2")]
    }

    async fn show<'o>(&self, object: &'o Value, kind: &GroupVersionKind) -> ApiResult<Cow<'o, Value>> {
        Ok(if kind.version == "v2" { Cow::Owned(renamed(object, "data", "info", "v2")) } else { Cow::Borrowed(object) })
    }

    async fn accept(&self, object: Value, kind: &GroupVersionKind) -> ApiResult<Value> {
        Ok(if kind.version == "v2" { renamed(&object, "info", "data", "v1") } else { object })
    }
}

#[tokio::test]
async fn a_webhook_gets_the_version_in_its_rules() {
    let patch = encoded(&json!([{"op": "add", "path": "/info/x", "value": "y"}]));
    let server = Server::new(move |_, review| {
        let response =
            json!({"uid": review["request"]["uid"], "allowed": true, "patchType": "JSONPatch", "patch": patch});
        Ok(answered(review, response).to_string().into_bytes())
    });
    let rules =
        json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v2"], "resources": ["configmaps"]}]);
    for (policy, want) in [("Exact", json!({"a": "b"})), ("Equivalent", json!({"a": "b", "x": "y"}))] {
        let hook = hook("a.b.c", &json!({"rules": rules, "matchPolicy": policy}));
        let webhooks = webhooks(&server, [configuration("Mutating", "c", &[hook])]);
        let ask = create();
        let mut object = map();
        let a = Attributes { versions: &TwoVersions, ..ask.attributes() };
        mutate(&webhooks, &a, &mut object).await.unwrap();
        assert_eq!((&object["data"], &object["apiVersion"]), (&want, &json!("v1")), "{policy}");
    }
    let asked = server.asked.lock();
    let request = &asked[0].1["request"];
    assert_eq!((&request["kind"]["version"], &request["requestKind"]["version"]), (&json!("v2"), &json!("v1")));
    assert_eq!(request["object"]["info"], json!({"a": "b"}));
}

#[tokio::test]
async fn validating_webhooks_are_called_concurrently() {
    // Each waits for the other.
    struct Both(tokio::sync::Barrier);
    #[async_trait]
    impl WebhookCaller for Both {
        async fn post(&self, _: &Value, body: Vec<u8>, _: u64) -> Result<Vec<u8>, crate::webhook::CallError> {
            self.0.wait().await;
            let review: Value = serde_json::from_slice(&body).unwrap();
            Ok(answered(&review, json!({"uid": review["request"]["uid"], "allowed": true})).to_string().into_bytes())
        }
    }
    let hooks = [hook("a.b.c", &json!({})), hook("b.b.c", &json!({}))];
    let world = World::new([configuration("Validating", "c", &hooks)]);
    let webhooks = WebhookDispatcher::new(world, Arc::new(Allow(&[])), Arc::new(Both(tokio::sync::Barrier::new(2))));
    webhooks.validate(&create().attributes(), Some(&map()), None).await.unwrap();
}

#[tokio::test]
async fn match_conditions_select_requests_and_can_fail() {
    let server = appending();
    for (expression, policy, want) in [
        ("object.data.a == 'b'", "Fail", Ok("idle")),
        ("object.data.a == 'c'", "Fail", Ok("")),
        ("object.data.x == 'c'", "Ignore", Ok("")),
        ("object.data.x == 'c'", "Fail", Err("expression 'object.data.x == 'c'' resulted in error: no such key: x")),
    ] {
        let conditions = json!([{"name": "c", "expression": expression}]);
        let hook = hook("idle", &json!({"matchConditions": conditions, "failurePolicy": policy}));
        let webhooks = webhooks(&server, [configuration("Mutating", "a", &[hook])]);
        let asked = mutate(&webhooks, &create().attributes(), &mut map()).await.map(|_| server.calls());
        let want = want.map(str::to_owned).map_err(|why| format!("configmaps \"m\" is forbidden: {why}"));
        assert_eq!(asked.map_err(|error| error.message().to_owned()), want, "{expression}");
    }
}

#[tokio::test]
async fn warnings_are_limited() {
    for (count, length, told, cut) in
        [(20, 2, 20, 2), (4, 1024, 4, 1024), (5, 1000, 5, 256), (40, 300, 16, 256), (100, 100, 41, 100)]
    {
        let text = "\u{e4}".repeat(length);
        let server = Server::new(move |_, review| {
            let response =
                json!({"uid": review["request"]["uid"], "allowed": true, "warnings": vec![text.as_str(); count]});
            Ok(answered(review, response).to_string().into_bytes())
        });
        let webhooks = webhooks(&server, [configuration("Validating", "a", &[hook("a.b.c", &json!({}))])]);
        let ask = create();
        let warnings = Mutex::new(Vec::new());
        let warn = |text: String| warnings.lock().push(text.chars().count());
        webhooks.validate(&Attributes { warn: &warn, ..ask.attributes() }, Some(&map()), None).await.unwrap();
        assert_eq!(warnings.into_inner(), vec![cut; told], "{count} of {length}");
    }
}

#[tokio::test]
async fn the_deletion_of_a_collection_has_no_name_except_in_conditions() {
    let server = Server::new(|_, review| {
        Ok(answered(review, json!({"uid": review["request"]["uid"], "allowed": true})).to_string().into_bytes())
    });
    let conditions = json!({"matchConditions": [{"name": "one", "expression": "request.name == 'm'"}]});
    let webhooks = webhooks(&server, [configuration("Validating", "c", &[hook("a.b.c", &conditions)])]);
    let ask = ask(Operation::Delete, "", "configmaps").named("m");
    let a = Attributes { is_of_collection: true, ..ask.attributes() };
    webhooks.validate(&a, None, Some(&map())).await.unwrap();
    assert_eq!(server.asked.lock()[0].1["request"].get("name"), None);
}
