//! Admission webhooks over the network. Expected errors were compared with upstream (1.34).

use std::sync::atomic::Ordering;

use api_fixture::hooks::Hooks;
use api_fixture::{Api, MAPS, config_map};
use apimachinery::meta::ObjectExt as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::backends;
use crate::custom::wait_for;

const CONFIGURATIONS: &str = "/apis/admissionregistration.k8s.io/v1";

async fn configure(api: &Api, kind: &str, hooks: Vec<Value>) {
    let object = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": format!("{kind}WebhookConfiguration"),
        "metadata": {"name": "hooks"}, "webhooks": hooks,
    });
    let plural = format!("{}webhookconfigurations", kind.to_lowercase());
    api.post(&format!("{CONFIGURATIONS}/{plural}"), &object).await.expect(201);
}

fn labelled(hook: &str) -> Value {
    let mut map = config_map(&format!("m-{hook}"), "value");
    map["metadata"]["labels"] = json!({"hook": hook});
    map
}

#[tokio::test]
async fn webhooks_change_and_refuse_over_few_connections() {
    let api = Api::start().await;
    for alpn in [&b"h2"[..], b"http/1.1"] {
        let hooks = Hooks::start(&[alpn]).await;
        configure(&api, "Mutating", vec![hooks.hook("patch"), hooks.hook("type"), hooks.hook("kind")]).await;
        configure(&api, "Validating", vec![hooks.hook("patch"), hooks.hook("deny")]).await;
        let changed = api.post(&format!("{MAPS}?dryRun=All"), &labelled("patch")).await;
        // A validating webhook must not patch.
        let why = "validating webhook may not return response.patch";
        assert!(changed.refused(500).ends_with(why));
        api.delete(&format!("{CONFIGURATIONS}/validatingwebhookconfigurations/hooks")).await.expect(200);
        configure(&api, "Validating", vec![hooks.hook("deny")]).await;
        for _ in 0..3 {
            let changed = api.post(&format!("{MAPS}?dryRun=All"), &labelled("patch")).await.expect(201);
            assert_eq!(changed["data"], json!({"key": "value", "x": "y"}));
            assert_eq!(changed.get("nope"), None, "{changed}");
        }
        let denied = api.post(MAPS, &labelled("deny")).await.refused(400);
        assert_eq!(denied, "admission webhook \"deny.hooks.test\" denied the request without explanation");
        let wrong = api.post(MAPS, &labelled("type")).await.refused(500);
        let why = "json: cannot unmarshal string into Go struct field ConfigMap.data of type map[string]string";
        assert_eq!(wrong, format!("Internal error occurred: {why}"));
        let wrong = api.post(MAPS, &labelled("kind")).await.refused(500);
        let why = "no kind \"Foo\" is registered for version \"v1\" in scheme \"pkg/api/legacyscheme/scheme.go:30\"";
        assert_eq!(wrong, format!("Internal error occurred: {why}"));
        assert_eq!(hooks.state.connections.load(Ordering::Relaxed), 1, "connections are reused");
        for kind in ["mutating", "validating"] {
            api.delete(&format!("{CONFIGURATIONS}/{kind}webhookconfigurations/hooks")).await.expect(200);
        }
    }
}

#[tokio::test]
async fn the_failure_policy_decides_without_a_response() {
    let api = Api::start().await;
    let hooks = Hooks::start(&[b"h2"]).await;
    let open = Hooks::start(&[b"h2"]).await;
    let stranger = Hooks::start(&[b"h2"]).await;
    let host = format!("https://localhost:{}", hooks.port);
    // A port that this test opened and closed.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gone = listener.local_addr().unwrap();
    drop(listener);
    let service = |name: &str| json!({"service": {"name": name, "namespace": "default", "path": "/x"}});
    let mut all: Vec<(Value, String)> = Vec::new();
    for (name, why) in [
        ("hang", format!("Post \"{host}/hang?timeout=1s\": context deadline exceeded")),
        ("500", "an error on the server (\"oh no\") has prevented the request from succeeding".to_owned()),
        ("404", "the server could not find the requested resource".to_owned()),
        ("empty", "0-length response with status code: 200 and content type: application/json".to_owned()),
        ("away", "the server responded with the status code 307 but did not return more information".to_owned()),
    ] {
        all.push((hooks.hook(name), why));
    }
    for (name, config, why) in [
        (
            "gone",
            json!({"url": format!("https://{gone}/x")}),
            format!("Post \"https://{gone}/x?timeout=1s\": dial tcp {gone}: connect: connection refused"),
        ),
        (
            "stranger",
            json!({"url": format!("{host}/x"), "caBundle": stranger.bundle()}),
            format!(
                "Post \"{host}/x?timeout=1s\": tls: failed to verify certificate: x509: certificate signed by unknown authority"
            ),
        ),
        (
            "other-name",
            json!({"url": format!("https://[::ffff:127.0.0.1]:{}/x", hooks.port), "caBundle": hooks.bundle()}),
            "not ::ffff:127.0.0.1".to_owned(),
        ),
        (
            "no-service",
            service("nope"),
            "Post \"https://nope.default.svc:443/x?timeout=1s\": service \"nope\" not found".to_owned(),
        ),
        (
            "no-port",
            service("web"),
            "Post \"https://web.default.svc:443/x?timeout=1s\": no service port 443 found for service \"web\""
                .to_owned(),
        ),
        (
            "no-pod",
            service("hook"),
            "Post \"https://hook.default.svc:443/x?timeout=1s\": no endpoints available for service \"hook\""
                .to_owned(),
        ),
        (
            "outside",
            service("outside"),
            "Post \"https://outside.default.svc:443/x?timeout=1s\": unsupported service type \"ExternalName\""
                .to_owned(),
        ),
    ] {
        let mut hook = hooks.hook(name);
        hook["clientConfig"] = config;
        all.push((hook, why));
    }
    let services = "/api/v1/namespaces/default/services";
    for (name, spec) in [
        ("web", json!({"ports": [{"port": 80}]})),
        ("hook", json!({"ports": [{"port": 443}]})),
        ("outside", json!({"type": "ExternalName", "externalName": "localhost"})),
    ] {
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
        api.post(services, &service).await.expect(201);
    }
    let ignoring = all.iter().map(|(hook, _)| {
        let mut hook = hook.clone();
        let name = format!("open-{}", hook.str_at("objectSelector/matchLabels/hook"));
        hook["name"] = format!("{name}.hooks.test").into();
        hook["objectSelector"]["matchLabels"]["hook"] = name.into();
        hook["failurePolicy"] = "Ignore".into();
        hook
    });
    let hooks = all.iter().map(|(hook, _)| hook.clone()).chain(ignoring).collect();
    configure(&api, "Validating", hooks).await;
    for (hook, why) in &all {
        let label = hook.str_at("objectSelector/matchLabels/hook");
        let object = labelled(label);
        let (refused, other) = tokio::join!(api.post(MAPS, &object), api.get(MAPS));
        other.expect(200);
        let refused = refused.refused(500);
        let start = format!(
            "Internal error occurred: failed calling webhook {:?}: failed to call webhook: ",
            hook.str_at("name")
        );
        assert!(refused.starts_with(&start) && refused.ends_with(why.as_str()), "{refused}\n{why}");
        api.post(MAPS, &labelled(&format!("open-{label}"))).await.expect(201);
    }
    assert!(open.state.asked.lock().is_empty(), "redirects are not followed");
}

#[tokio::test]
async fn self_signed_certificates_in_the_bundle_are_trusted() {
    let api = Api::start().await;
    let hooks = Hooks::start(&[b"h2"]).await;
    let mut hook = hooks.hook("deny");
    hook["clientConfig"]["caBundle"] = STANDARD.encode(hooks.leaf.cert_pem()).into();
    configure(&api, "Validating", vec![hook]).await;
    api.post(MAPS, &labelled("deny")).await.refused(400);
}

#[tokio::test]
async fn a_service_is_reached_through_the_node_of_its_pod() {
    let api = Api::start().await;
    let hooks = Hooks::start(&[b"h2", b"http/1.1"]).await;
    backends::put(&api, "hook", 9443, hooks.port).await;
    let mut hook = hooks.hook("deny");
    hook["clientConfig"] = json!({
        "service": {"name": "hook", "namespace": "default", "port": 9443, "path": "/deny"}, "caBundle": hooks.bundle(),
    });
    configure(&api, "Validating", vec![hook]).await;
    api.post(MAPS, &labelled("deny")).await.refused(400);
}

#[tokio::test]
async fn webhooks_get_objects_in_the_version_of_their_rule() {
    let api = Api::start().await;
    let hooks = Hooks::start(&[b"h2"]).await;
    let mut hook = hooks.hook("max");
    hook["rules"][0]["apiVersions"] = json!(["v1"]);
    configure(&api, "Mutating", vec![hook]).await;
    let scaler = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "s", "labels": {"hook": "max"}},
        "spec": {
            "maxReplicas": 3, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"},
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}],
        },
    });
    let path = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
    let created = api.post(path, &scaler).await.expect(201);
    assert_eq!((&created["spec"]["maxReplicas"], &created["apiVersion"]), (&json!(7), &json!("autoscaling/v2")));
    assert_eq!(created["spec"]["metrics"], scaler["spec"]["metrics"]);
    let request = hooks.state.asked.lock()[0]["request"].clone();
    assert_eq!(request["object"]["spec"]["targetCPUUtilizationPercentage"], 50);
    assert_eq!((request.str_at("kind/version"), request.str_at("requestKind/version")), ("v1", "v2"));
    assert_eq!(request.str_at("resource/version"), "v1");
}

#[tokio::test]
async fn webhooks_get_the_details_of_the_request() {
    let api = Api::start().await;
    let hooks = Hooks::start(&[b"h2"]).await;
    let mut hook = hooks.hook("allow");
    hook["objectSelector"] = json!({});
    hook["namespaceSelector"] = json!({"matchLabels": {"kubernetes.io/metadata.name": "default"}});
    hook["rules"][0]["scope"] = "Namespaced".into();
    configure(&api, "Validating", vec![hook]).await;
    let asked = || hooks.state.asked.lock().drain(..).map(|mut review| review["request"].take()).collect::<Vec<_>>();
    api.post(&format!("{MAPS}?dryRun=All"), &config_map("m", "v")).await.expect(201);
    let [create] = asked().try_into().unwrap();
    assert_eq!((create["dryRun"].as_bool(), create.str_at("options/kind")), (Some(true), "CreateOptions"));
    assert_eq!(create["options"]["dryRun"], json!(["All"]));
    assert_eq!((create.str_at("name"), create.str_at("namespace")), ("m", "default"));

    api.post(MAPS, &config_map("m", "v")).await.expect(201);
    let path = format!("{MAPS}/m");
    let options = json!({"gracePeriodSeconds": 0, "propagationPolicy": "Background"});
    api.send_json("DELETE", &path, &options).await.expect(200);
    let [_, delete] = asked().try_into().unwrap();
    assert_eq!((&delete["object"], delete["oldObject"].name()), (&Value::Null, "m"));
    let want = json!({
        "kind": "DeleteOptions", "apiVersion": "meta.k8s.io/v1", "gracePeriodSeconds": 0, "propagationPolicy": "Background",
    });
    assert_eq!(delete["options"], want);

    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "x"}]}});
    api.post("/api/v1/namespaces/default/pods", &pod).await.expect(201);
    asked();
    let own = "/api/v1/namespaces/default/pods/p";
    for (method, path, want) in [
        (
            "POST",
            "exec?command=ls&command=-l&stdin=1&container=c",
            json!({"kind": "PodExecOptions", "apiVersion": "v1", "stdin": true, "container": "c", "command": ["ls", "-l"]}),
        ),
        ("POST", "portforward?ports=80", json!({"kind": "PodPortForwardOptions", "apiVersion": "v1", "ports": [80]})),
        ("POST", "proxy/a/b?x=1", json!({"kind": "PodProxyOptions", "apiVersion": "v1", "path": "/a/b"})),
    ] {
        // The pod runs nowhere, so the next step fails.
        api.send_json(method, &format!("{own}/{path}"), &Value::Null).await.refused(400);
        let [connect] = asked().try_into().unwrap();
        assert_eq!((&connect["object"], connect.str_at("operation")), (&want, "CONNECT"));
        assert_eq!((&connect["kind"]["kind"], &connect["options"]), (&want["kind"], &Value::Null));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn custom_resources_are_converted() {
    let api = Api::start().await;
    let hooks = Hooks::start(&[b"h2"]).await;
    api.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &hooks.gadgets()).await.expect(201);
    wait_for(&api, "gadgets.hooks.test", "Established").await;
    let gadget = json!({"apiVersion": "hooks.test/v1", "kind": "Gadget", "metadata": {"name": "g"}, "spec": {"a": 1}});
    let made = api.post("/apis/hooks.test/v1/namespaces/default/gadgets", &gadget).await.expect(201);
    assert_eq!(made["spec"], json!({"a": 1}));
    let read = api.get("/apis/hooks.test/v2/namespaces/default/gadgets/g").await.expect(200);
    assert_eq!(
        (&read["apiVersion"], &read["spec"]),
        (&json!("hooks.test/v2"), &json!({"a": 1, "wanted": "hooks.test/v2"}))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_that_change_the_identity_of_an_object_are_not_stored() {
    let api = Api::start().await;
    let hooks = Hooks::start(&[b"h2"]).await;
    api.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &hooks.gadgets()).await.expect(201);
    wait_for(&api, "gadgets.hooks.test", "Established").await;
    for (at, value, why) in [
        ("/apiVersion", json!("hooks.test/v2"), "invalid groupVersion"),
        ("/kind", json!("Other"), "invalid kind"),
        ("/metadata/labels/a", json!(5), "invalid metadata"),
        ("/metadata/namespace", json!("kube-system"), "namespace"),
    ] {
        let metadata = json!({"name": "g", "labels": {"a": "b"}});
        let spec = json!({"fault": {"at": at, "value": value}});
        let gadget = json!({"apiVersion": "hooks.test/v2", "kind": "Gadget", "metadata": metadata, "spec": spec});
        let refusal = api.post("/apis/hooks.test/v2/namespaces/default/gadgets", &gadget).await.refused(500);
        assert!(refusal.contains(why), "{at}: {refusal}");
    }
    configure(&api, "Mutating", vec![hooks.hook("move")]).await;
    api.post(MAPS, &labelled("move")).await.refused(400);
    api.get(&format!("{MAPS}/m-move")).await.refused(404);
}
