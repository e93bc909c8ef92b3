//! Responses to joining machines, and refusals for everyone else.

use api_fixture::{Answer, Api};
use apimachinery::UserInfo;
use auth::bootstrap::joining::NODE_TOKENS;
use serde_json::{Value, json};
use testkit::ensure;

const SERVERS: &str = "/v1-coracle/servers";

async fn ask(api: &Api, method: &str, path: &str, token: &str, headers: &[(&'static str, &str)]) -> Answer {
    let mut request = api.request(method, path).header("content-type", "application/json");
    if !token.is_empty() {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let body = json!({ "name": "s2" }).to_string();
    api.ask(request.body(http_body_util::Full::new(body.into())).unwrap()).await
}

#[tokio::test]
async fn anonymous_clients_can_only_read_the_authority() {
    let api = Api::start().await;
    let nobody = api.as_user(UserInfo::anonymous());
    let answer = nobody.get("/cacerts").await;
    assert_eq!((answer.code, &answer.bytes[..]), (200, api.pki.server_ca().cert_pem().as_bytes()));
    for path in ["/v1-coracle/config", SERVERS] {
        assert_eq!(nobody.get(path).await.code, 403, "{path}");
    }
    let joiner = api.as_user(UserInfo::new("system:bootstrap:abcdef", ["system:bootstrappers", NODE_TOKENS]));
    assert_eq!(joiner.get("/v1-coracle/config").await.expect(200)["kind"], "config");
    assert_eq!(joiner.get(SERVERS).await.code, 403);
    let other = api.as_user(UserInfo::new("system:bootstrap:abcdeg", ["system:bootstrappers"]));
    assert_eq!(other.get("/v1-coracle/config").await.code, 403, "a token for another purpose");
    assert_eq!(api.get(SERVERS).await.expect(200)["answeredBy"], 7);
    assert_eq!(api.get("/v1-coracle/other").await.code, 404);
    assert_eq!(api.delete("/cacerts").await.code, 405);
}

#[tokio::test]
async fn router_and_authorizer_read_a_path_alike() {
    let api = Api::start().await;
    let paths =
        ["config", "servers", "store", "keys", "snapshots", "snapshots/check"].map(|end| format!("/v1-coracle/{end}"));
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let metadata = json!({ "name": "reader" });
    let role = json!({ "metadata": metadata, "rules": [{ "verbs": ["get"], "nonResourceURLs": paths }] });
    api.post(&format!("{rbac}/clusterroles"), &role).await.expect(201);
    let binding = json!({
        "metadata": metadata, "subjects": [{ "kind": "User", "name": "reader" }],
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "reader" },
    });
    api.post(&format!("{rbac}/clusterrolebindings"), &binding).await.expect(201);
    let reader = api.as_user(UserInfo::new("reader", ["system:authenticated"]));
    for path in paths.iter().map(String::as_str).chain(["/cacerts"]) {
        assert_eq!(reader.get(&format!("{path}?a=/b")).await.code, 200, "{path}");
        // Each is another path to the authorizer, so it must be another one to the router.
        let (parent, last) = path.rsplit_once('/').unwrap();
        let encoded = path.replacen('c', "%63", 1);
        for other in [format!("{path}/"), format!("{parent}//{last}"), format!("{parent}/x/../{last}"), encoded] {
            assert_eq!((reader.get(&other).await.code, api.get(&other).await.code), (403, 404), "{other}");
        }
        assert_eq!(ask(&reader, "HEAD", path, "", &[]).await.code, 403, "{path}");
        assert_eq!(ask(&api, "HEAD", path, "", &[]).await.code, 405, "{path}");
        assert_eq!(ask(&api, "PUT", path, "", &[]).await.expect(405)["reason"], "MethodNotAllowed", "{path}");
    }
    for name in ["%731", "a%2Fb", "check", "checked"] {
        assert_eq!(api.delete(&format!("{SERVERS}/{name}")).await.expect(200)["name"], name);
        assert_eq!(api.delete(&format!("/v1-coracle/snapshots/{name}")).await.expect(200)["deleted"][0], name);
    }
}

#[tokio::test]
async fn bodies_have_the_limit_and_the_errors_of_the_api() {
    let api = Api::start().await;
    let post = async |body: String| api.send_bytes("POST", "/v1-coracle/snapshots", "text/plain", body).await;
    assert!(post("{".to_owned()).await.refused(400).starts_with("not JSON: "));
    assert_eq!(post("{}".to_owned()).await.refused(400), "missing field `name`");
    assert!(post(" ".repeat(4 << 20)).await.refused(413).ends_with("limit is 3145728"));
}

#[tokio::test]
async fn a_server_is_ready_only_when_its_process_has_started() {
    let api = Api::start().await;
    for (has_started, code) in [(false, 500), (true, 200)] {
        api.process_has_started.store(has_started, std::sync::atomic::Ordering::Relaxed);
        assert_eq!(api.get("/readyz").await.code, code);
        assert_eq!(api.get("/healthz").await.code, code);
        assert_eq!(api.get("/livez").await.code, 200);
    }
}

#[tokio::test]
async fn joining_machines_are_told_to_retry_during_startup() {
    let api = Api::unstarted(|_| {}).await;
    let nobody = api.as_user(UserInfo::anonymous());
    let joining =
        [("GET", "/cacerts"), ("GET", "/v1-coracle/config"), ("POST", SERVERS), ("POST", "/v1-coracle/servers/s2")];
    for (method, path) in joining {
        for token in ["server-token", "unknown", ""] {
            let answer = ask(&nobody, method, path, token, &[]).await;
            assert_eq!(answer.headers.get("retry-after").map(|value| value.as_bytes()), Some(&b"1"[..]), "{path}");
            assert_eq!(answer.refused(503), "the server is starting", "{path} {token}");
        }
    }
    assert_eq!(api.get(SERVERS).await.expect(200)["answeredBy"], 7, "administrators see missing servers");
    api.server.start().await.unwrap();
    assert_eq!(ask(&api, "POST", SERVERS, "server-token", &[]).await.code, 200);
}

#[tokio::test]
async fn only_the_server_token_gives_access_to_keys() {
    let api = Api::start().await;
    for path in [SERVERS, "/v1-coracle/servers/s2"] {
        assert_eq!(ask(&api, "POST", path, "server-token", &[]).await.code, 200, "{path}");
        // Refused regardless of other permissions: administrators, other tokens, and users that impersonate the
        // server's user.
        let imposter = [("impersonate-user", "coracle:server")];
        for (token, headers) in [("", &[][..]), ("bob-token", &[]), ("admin-token", &[]), ("admin-token", &imposter)] {
            assert_eq!(ask(&api, "POST", path, token, headers).await.code, 403, "{path} {token}");
        }
        let named = api.as_user(UserInfo::new("coracle:server", []));
        assert_eq!(ask(&named, "POST", path, "", &[]).await.code, 403, "the name does not replace the token");
    }
    let joiner = api.as_user(UserInfo::new("coracle:server", ["system:bootstrappers", NODE_TOKENS]));
    assert_eq!(ask(&joiner, "DELETE", "/v1-coracle/servers/s1", "server-token", &[]).await.code, 403);
    assert_eq!(ask(&api, "DELETE", "/v1-coracle/servers/s1", "", &[]).await.code, 200);
}

#[tokio::test]
async fn endpoints_follow_the_leases_of_servers() {
    let api = Api::start().await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {
            "name": "apiserver-other", "labels": { "apiserver.kubernetes.io/identity": "kube-apiserver" },
            "annotations": { "coracle.io/address": "192.0.2.2" },
        },
        "spec": { "holderIdentity": "other", "leaseDurationSeconds": 15, "renewTime": "2026-01-01T00:00:00.000000Z" },
    });
    assert_eq!(api.get(&format!("{leases}/apiserver-server")).await.code, 404, "a single server writes none");
    api.post(leases, &lease).await.expect(201);
    wait_for(&api, &["192.0.2.1", "192.0.2.2"]).await;
    let own = api.get(&format!("{leases}/apiserver-server")).await.expect(200);
    assert_eq!(own["metadata"]["annotations"]["coracle.io/address"], "192.0.2.1");
    api.delete(&format!("{leases}/apiserver-other")).await.expect(200);
    wait_for(&api, &["192.0.2.1"]).await;
}

/// Waits until the `kubernetes` Service has exactly these addresses, in both kinds of endpoints.
async fn wait_for(api: &Api, addresses: &[&str]) {
    const SLICE: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
    const ENDPOINTS: &str = "/api/v1/namespaces/default/endpoints/kubernetes";
    let check = async || {
        let slice = api.get(SLICE).await.expect(200);
        let endpoints = api.get(ENDPOINTS).await.expect(200);
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let sliced: Vec<Value> = list(&slice["endpoints"]).iter().flat_map(|e| list(&e["addresses"])).collect();
        let plain = list(&endpoints["subsets"][0]["addresses"]);
        let plain: Vec<Value> = plain.iter().map(|address| address["ip"].clone()).collect();
        ensure!(sliced == addresses && plain == addresses, "{sliced:?} and {plain:?} are not {addresses:?}");
        Ok(())
    };
    api.wait_on(&[SLICE, ENDPOINTS]).await.until(check).await.unwrap();
}
