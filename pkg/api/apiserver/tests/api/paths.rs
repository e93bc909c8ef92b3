//! Fixed routes, unsupported methods and invalid options.

use api_fixture::{Api, MAPS, config_map};
use apimachinery::UserInfo;
use serde_json::json;

#[tokio::test]
async fn unsupported_methods_are_refused() {
    let api = Api::start().await;
    api.post(MAPS, &config_map("a", "1")).await.expect(201);
    let one = format!("{MAPS}/a");
    for (method, path, code) in [
        ("POST", one.clone(), 405),
        ("PUT", MAPS.to_owned(), 405),
        ("PATCH", MAPS.to_owned(), 405),
        ("POST", format!("{MAPS}?dryRun=Some"), 422),
        ("POST", format!("{one}?dryRun=Some"), 405),
        ("DELETE", "/api/v1/componentstatuses/etcd-0".to_owned(), 405),
        ("GET", "/apis/authorization.k8s.io/v1/subjectaccessreviews".to_owned(), 405),
        ("GET", "/api/v1/namespaces/default/pods/a/eviction".to_owned(), 405),
        ("GET", "/api/v1/namespaces/default/pods/a/status/more".to_owned(), 404),
        ("PUT", "/api/v1/namespaces/default/pods/a/nonsense".to_owned(), 404),
        ("POST", "/api/v1/namespaces/default".to_owned(), 405),
    ] {
        let answer = api.send_json(method, &path, &config_map("a", "1")).await;
        assert_eq!(answer.code, code, "{method} {path}: {answer:?}");
        assert_eq!(answer.json()["kind"], "Status", "{method} {path}");
    }
}

#[tokio::test]
async fn invalid_deletion_options_keep_the_object() {
    let api = Api::start().await;
    api.post(MAPS, &config_map("a", "1")).await.expect(201);
    let number = "json: cannot unmarshal string into Go struct field DeleteOptions.gracePeriodSeconds of type int64";
    let truth = "json: cannot unmarshal string into Go struct field DeleteOptions.orphanDependents of type bool";
    for path in [format!("{MAPS}/a"), MAPS.to_owned()] {
        for (body, want) in [
            ("{", "couldn't get version/kind; json parse error: EOF while parsing an object at line 1 column 1"),
            (r#"{"gracePeriodSeconds":"5"}"#, number),
            (r#"{"orphanDependents":"true"}"#, truth),
        ] {
            let text = api.send_bytes("DELETE", &path, "application/json", body).await.refused(400);
            assert_eq!(text, want, "{path} {body}");
        }
        let text = api.send_bytes("DELETE", &path, "text/plain", "{}").await.refused(415);
        assert!(text.starts_with("the body of the request was in an unknown format"), "{text}");
    }
    assert_eq!(api.get(&format!("{MAPS}/a")).await.code, 200);
    let longer = json!({ "gracePeriodSeconds": -1, "unknown": 1 });
    assert_eq!(api.send_json("DELETE", &format!("{MAPS}/a"), &longer).await.code, 200);
}

#[tokio::test]
async fn fixed_routes_are_read_only_and_accept_trailing_slashes() {
    let api = Api::start().await;
    let health = ["/healthz/ping", "/livez", "/livez/ping", "/readyz/ping"];
    let others = ["/version", "/metrics", "/metrics/slis", "/.well-known/openid-configuration", "/openid/v1/jwks"];
    for route in health.into_iter().chain(others) {
        for (method, end, code) in [("GET", "", 200), ("HEAD", "/", 200), ("GET", "//?a=b", 200), ("POST", "", 405)] {
            let response = api.send_bytes(method, &format!("{route}{end}"), "text/plain", "").await;
            assert_eq!(response.code, code, "{method} {route}{end}");
            assert!(!response.headers.contains_key("content-length"), "compression would make it wrong");
        }
    }
    assert_eq!(api.get("/livez/?verbose&exclude=log").await.bytes, "[+]ping ok\nlivez check passed\n");
    assert_eq!(api.get("/livez/nothing").await.expect(404)["kind"], "Status");
    for path in ["/nothing", "/version/more", "/openapi", "//"] {
        assert_eq!(api.get(path).await.bytes, "404 page not found\n", "{path}");
    }
}

#[tokio::test]
async fn router_and_authorizer_read_a_path_alike() {
    const RBAC: &str = "rbac.authorization.k8s.io";
    let api = Api::start().await;
    let role = json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRole", "metadata": { "name": "probe" },
        "rules": [{ "nonResourceURLs": ["/livez/*", "/metrics/slis"], "verbs": ["get"] }],
    });
    let binding = json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRoleBinding", "metadata": { "name": "probe" },
        "roleRef": { "apiGroup": RBAC, "kind": "ClusterRole", "name": "probe" },
        "subjects": [{ "apiGroup": RBAC, "kind": "User", "name": "probe" }],
    });
    api.post(&format!("/apis/{RBAC}/v1/clusterroles"), &role).await.expect(201);
    api.post(&format!("/apis/{RBAC}/v1/clusterrolebindings"), &binding).await.expect(201);
    let probe = api.as_user(UserInfo::new("probe", []));
    // The codes for an administrator, and for the user with this role.
    for (path, codes) in [
        ("/livez/ping", [200, 200]),
        ("/metrics/slis", [200, 200]),
        ("/metrics", [200, 403]),
        ("/metrics/", [200, 403]),
        ("/metrics?/slis", [200, 403]),
        ("/openid/v1/jwks", [200, 403]),
        ("/livez/../metrics", [404, 404]),
        ("/livez/%2e%2e%2fmetrics", [404, 404]),
        ("/livez/%70ing", [404, 404]),
        ("/livez/%ff", [404, 404]),
        ("/livez//ping", [404, 404]),
        ("/metrics/slis/..", [404, 403]),
        ("/metrics%2fslis", [404, 403]),
        ("//metrics/slis", [404, 403]),
        ("/Metrics/slis", [404, 403]),
    ] {
        assert_eq!([api.get(path).await.code, probe.get(path).await.code], codes, "{path}");
    }
}
