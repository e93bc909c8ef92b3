//! Several servers act as one: a write through one of them counts for the next request, even on a server that is behind.

use std::sync::Arc;

use api_fixture::{Answer, Api, MAPS, config_map, until};
use apimachinery::meta::ObjectExt as _;
use http_body_util::Full;
use serde_json::{Value, json};

use crate::servers::{Servers, held_up};

const ADMIN: &str = "admin-token";
const NAMESPACES: &str = "/api/v1/namespaces";
const DEFAULT: &str = "/api/v1/namespaces/default";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const THINGS: &str = "/apis/example.com/v1/things";

/// API servers on the leader and on a follower.
struct Two {
    stores: Servers,
    ahead: Api,
    behind: Api,
}

impl Two {
    async fn start() -> Self {
        let stores = Servers::three().await;
        let (follower, _, leader) = stores.behind();
        // They share their keys.
        let dir = Arc::new(tempfile::tempdir().unwrap());
        let [ahead, behind] = [leader, follower].map(|store| Api::on(store.clone(), dir.clone(), &[]));
        ahead.server.start().await.unwrap();
        follower.read_barrier().await.unwrap();
        behind.server.start().await.unwrap();
        ahead.post(&format!("{DEFAULT}/serviceaccounts"), &named("v1", "ServiceAccount", "default")).await.expect(201);
        Self { stores, ahead, behind }
    }

    /// Keeps all later writes from the follower, and returns the server for them.
    async fn lag(&self) -> &Api {
        let (follower, door, _) = self.stores.behind();
        follower.read_barrier().await.unwrap();
        door.open.send_replace(false);
        &self.ahead
    }

    /// Sends a client's request to the follower, which gets the writes only after that.
    async fn then(&self, token: &str, method: &str, path: &str, body: &Value) -> Answer {
        let request = http::Request::builder().method(method).uri(path).header("content-type", "application/json");
        let request = request.header("authorization", format!("Bearer {token}"));
        let body = if body.is_null() { Full::default() } else { Full::from(body.to_string()) };
        held_up(self.stores.behind().1, self.behind.ask(request.body(body).unwrap())).await
    }

    async fn then_get(&self, token: &str, path: &str) -> Answer {
        self.then(token, "GET", path, &Value::Null).await
    }

    async fn then_post(&self, path: &str, body: &Value) -> Answer {
        self.then(ADMIN, "POST", path, body).await
    }

    async fn stop(self) {
        self.ahead.shutdown.trigger();
        self.behind.shutdown.trigger();
        self.stores.stop().await;
    }
}

fn named(api_version: &str, kind: &str, name: &str) -> Value {
    json!({ "apiVersion": api_version, "kind": kind, "metadata": { "name": name } })
}

fn with(mut object: Value, field: &str, value: Value) -> Value {
    object[field] = value;
    object
}

fn pod(name: &str) -> Value {
    with(named("v1", "Pod", name), "spec", json!({ "containers": [{ "name": "main", "image": "x" }] }))
}

fn binding_of_bob() -> Value {
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": { "name": "bob" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin" },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "bob" }],
    })
}

/// Creates the definition, and waits until it is established.
async fn define_things(api: &Api) {
    let schema = json!({ "openAPIV3Schema": { "type": "object" } });
    let spec = json!({
        "group": "example.com", "scope": "Cluster", "names": { "plural": "things", "kind": "Thing" },
        "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
    });
    let definition =
        with(named("apiextensions.k8s.io/v1", "CustomResourceDefinition", "things.example.com"), "spec", spec);
    api.post(DEFINITIONS, &definition).await.expect(201);
    let mut events = api.watch(&format!("{DEFINITIONS}?watch=1")).await;
    while !apiextensions::is_true(&events.next().await.unwrap()["object"], "Established") {}
}

#[tokio::test]
async fn a_role_counts_when_its_write_is_acknowledged() {
    let api = Api::start().await;
    let bob = api.as_user(apimachinery::UserInfo::new("bob", []));
    for _ in 0..20 {
        api.post(&format!("{RBAC}/clusterrolebindings"), &binding_of_bob()).await.expect(201);
        bob.get(MAPS).await.expect(200);
        api.delete(&format!("{RBAC}/clusterrolebindings/bob")).await.expect(200);
        bob.get(MAPS).await.expect(403);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permissions_and_tokens_begin_and_end_on_all_servers() {
    let two = Two::start().await;
    two.lag().await.post(&format!("{RBAC}/clusterrolebindings"), &binding_of_bob()).await.expect(201);
    two.then_get("bob-token", MAPS).await.expect(200);
    two.lag().await.delete(&format!("{RBAC}/clusterrolebindings/bob")).await.expect(200);
    two.then("bob-token", "POST", MAPS, &config_map("a", "b")).await.expect(403);

    let robot = format!("{DEFAULT}/serviceaccounts/robot");
    let account = named("v1", "ServiceAccount", "robot");
    two.lag().await.post(&format!("{DEFAULT}/serviceaccounts"), &account).await.expect(201);
    let request = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {} });
    let issued = two.then_post(&format!("{robot}/token"), &request).await.expect(201);
    let token = issued.str_at("status/token");
    two.lag().await.post(MAPS, &config_map("any", "x")).await.expect(201);
    two.then_get(token, MAPS).await.expect(403);
    two.lag().await.delete(&robot).await.expect(200);
    two.then_get(token, MAPS).await.expect(401);

    let mut user = pod("user");
    user["spec"]["nodeName"] = "n".into();
    user["spec"]["volumes"] = json!([{ "name": "v", "configMap": { "name": "mounted" } }]);
    two.lag().await.post(MAPS, &config_map("mounted", "x")).await.expect(201);
    two.ahead.post(&format!("{DEFAULT}/pods"), &user).await.expect(201);
    two.then_get("node-token", &format!("{MAPS}/mounted")).await.expect(200);
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admission_applies_the_newest_rules_on_all_servers() {
    let two = Two::start().await;
    let limits = json!({ "limits": [{ "type": "Container", "default": { "cpu": "1" } }] });
    let range = with(named("v1", "LimitRange", "range"), "spec", limits);
    two.lag().await.post(&format!("{DEFAULT}/limitranges"), &range).await.expect(201);
    let class = with(named("scheduling.k8s.io/v1", "PriorityClass", "usual"), "value", json!(7));
    let class = with(class, "globalDefault", json!(true));
    two.ahead.post("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await.expect(201);
    let made = two.then_post(&format!("{DEFAULT}/pods"), &pod("a")).await.expect(201);
    assert_eq!(made["spec"]["containers"][0]["resources"]["limits"]["cpu"], "1");
    assert_eq!(made["spec"]["priority"], 7);

    let quota = with(named("v1", "ResourceQuota", "quota"), "spec", json!({ "hard": { "pods": "1" } }));
    two.lag().await.post(&format!("{DEFAULT}/resourcequotas"), &quota).await.expect(201);
    assert!(two.then_post(&format!("{DEFAULT}/pods"), &pod("b")).await.refused(403).contains("exceeded quota"));

    two.ahead.post(NAMESPACES, &named("v1", "Namespace", "brief")).await.expect(201);
    two.lag().await.delete(&format!("{NAMESPACES}/brief")).await.expect(200);
    let late = two.then_post(&format!("{NAMESPACES}/brief/configmaps"), &config_map("late", "x")).await;
    assert!(late.refused(403).contains("being terminated"));
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_kind_is_discovered_on_all_servers() {
    let two = Two::start().await;
    define_things(two.lag().await).await;
    let discovered = two.then_get(ADMIN, "/apis/example.com/v1").await.expect(200);
    assert_eq!(discovered["resources"][0]["name"], "things");
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_server_leaves_the_objects_of_a_recreated_definition_alone() {
    let two = Two::start().await;
    let definition = format!("{DEFINITIONS}/things.example.com");
    define_things(&two.ahead).await;
    let held = json!({ "name": "old", "finalizers": ["example.com/hold"] });
    two.ahead.post(THINGS, &with(named("example.com/v1", "Thing", ""), "metadata", held)).await.expect(201);
    two.ahead.delete(&definition).await.expect(200);
    until(&two.ahead, &format!("{THINGS}/old"), |_, thing| thing.is_deleting().then_some(())).await;

    // Both servers wait for the finalizer, and only one sees it go.
    let mut definitions = two.lag().await.watch(&format!("{DEFINITIONS}?watch=1")).await;
    two.ahead.merge(&format!("{THINGS}/old"), &json!({ "metadata": { "finalizers": null } })).await.expect(200);
    while !definitions.brief().await.starts_with("DELETED") {}
    define_things(&two.ahead).await;
    two.ahead.post(THINGS, &named("example.com/v1", "Thing", "new")).await.expect(201);
    two.then_get(ADMIN, &format!("{THINGS}/new")).await.expect(200);
    // A deletion by the follower would be in the log before these writes.
    for name in ["a", "b", "c"] {
        two.behind.post(MAPS, &config_map(name, "x")).await.expect(201);
    }
    two.ahead.get(&format!("{THINGS}/new")).await.expect(200);
    two.stop().await;
}
