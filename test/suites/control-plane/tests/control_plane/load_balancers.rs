//! Load balancers with a real API server: addresses of nodes come and go, those of other controllers stay, and Gateways
//! share a pool with Services.

use api_fixture::until;
use apimachinery::meta::ObjectExt as _;
use controller::LoadBalancerSettings;
use serde_json::{Value, json};

use crate::running::{Options, start_with};

const NODES: &str = "/api/v1/nodes";
const SERVICES: &str = "/api/v1/namespaces/default/services";

fn node(name: &str, address: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Node", "metadata": { "name": name },
        "status": {
            "addresses": [{ "type": "InternalIP", "address": address }],
            "conditions": [{ "type": "Ready", "status": "True" }],
        },
    })
}

fn service(name: &str, port: u16) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": name },
        "spec": { "type": "LoadBalancer", "selector": { "app": name }, "ports": [{ "port": port }] },
    })
}

fn addresses(service: &Value) -> Vec<&str> {
    service.array_at("status/loadBalancer/ingress").iter().map(|ingress| ingress.str_at("ip")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn services_have_the_addresses_of_the_nodes() {
    let (api, shutdown) = start_with(Options {
        load_balancer: Some(LoadBalancerSettings::default()),
        before: vec![(NODES, node("a", "10.0.0.1"))],
        ..Options::default()
    })
    .await;
    api.post(SERVICES, &service("web", 80)).await.expect(201);
    let web = format!("{SERVICES}/web");
    let other = format!("{SERVICES}/other");
    until(&api, &web, |_, service| (addresses(service) == ["10.0.0.1"]).then_some(())).await;
    api.post(NODES, &node("b", "10.0.0.2")).await.expect(201);
    until(&api, &web, |_, service| (addresses(service) == ["10.0.0.1", "10.0.0.2"]).then_some(())).await;

    // The port is taken until the older Service has another type.
    api.post(SERVICES, &service("other", 80)).await.expect(201);
    let events = "/api/v1/namespaces/default/events?fieldSelector=involvedObject.name=other";
    let text = until(&api, events, |_, events| {
        events.array_at("items").first().map(|event| event.str_at("message").to_owned())
    })
    .await;
    assert!(text.contains("port 80/TCP") && text.contains("default/web"), "{text}");
    assert!(addresses(&api.get(&other).await.expect(200)).is_empty());
    let mut plain = api.get(&web).await.expect(200);
    plain["spec"]["type"] = "ClusterIP".into();
    api.put(&web, &plain).await.expect(200);
    until(&api, &web, |code, service| (code == 200 && addresses(service).is_empty()).then_some(())).await;
    until(&api, &other, |_, service| (addresses(service).len() == 2).then_some(())).await;

    // Another controller takes over.
    let mut taken = api.get(&other).await.expect(200);
    taken["status"]["loadBalancer"]["ingress"] = json!([{ "ip": "192.0.2.80", "ipMode": "VIP" }]);
    api.put(&format!("{other}/status"), &taken).await.expect(200);
    api.post(SERVICES, &service("last", 80)).await.expect(201);
    until(&api, &format!("{SERVICES}/last"), |_, service| (addresses(service).len() == 2).then_some(())).await;
    assert_eq!(addresses(&api.get(&other).await.expect(200)), ["192.0.2.80"]);
    shutdown.trigger();
}

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const GATEWAY_API: &str = "/apis/gateway.networking.k8s.io/v1";

fn definition(plural: &str, kind: &str, scope: &str) -> Value {
    let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let annotation = json!({ "api-approved.kubernetes.io": "https://github.com/kubernetes-sigs/gateway-api" });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{plural}.gateway.networking.k8s.io"), "annotations": annotation },
        "spec": {
            "group": "gateway.networking.k8s.io",
            "names": { "plural": plural, "kind": kind },
            "scope": scope,
            "versions": [{
                "name": "v1", "served": true, "storage": true, "schema": schema, "subresources": { "status": {} },
            }],
        },
    })
}

fn gateway(name: &str, class: &str) -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": { "name": name },
        "spec": { "gatewayClassName": class, "listeners": [{ "name": "http", "port": 80, "protocol": "HTTP" }] },
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn gateways_get_addresses_of_the_pool() {
    let pool = vec!["192.0.2.100".parse().unwrap()..="192.0.2.102".parse().unwrap()];
    let settings = LoadBalancerSettings { pool, ingress_class: Some("coracle"), ..LoadBalancerSettings::default() };
    let before = vec![(NODES, node("a", "192.0.2.1"))];
    let (api, shutdown) = start_with(Options { load_balancer: Some(settings), before, ..Options::default() }).await;
    api.post(SERVICES, &service("web", 80)).await.expect(201);
    until(&api, &format!("{SERVICES}/web"), |_, web| (addresses(web) == ["192.0.2.100"]).then_some(())).await;

    // The definitions come later than the controllers.
    let gateways = format!("{GATEWAY_API}/namespaces/default/gateways");
    api.post(DEFINITIONS, &definition("gateways", "Gateway", "Namespaced")).await.expect(201);
    api.post(DEFINITIONS, &definition("gatewayclasses", "GatewayClass", "Cluster")).await.expect(201);
    let classes = format!("{GATEWAY_API}/gatewayclasses");
    until(&api, &classes, |code, _| (code == 200).then_some(())).await;
    until(&api, &gateways, |code, _| (code == 200).then_some(())).await;
    for (name, controller) in [("coracle", "coracle.dev/gateway-controller"), ("other", "example.com/other")] {
        let class = json!({
            "apiVersion": "gateway.networking.k8s.io/v1", "kind": "GatewayClass", "metadata": { "name": name },
            "spec": { "controllerName": controller },
        });
        api.post(&classes, &class).await.expect(201);
    }
    for (name, class) in [("foreign", "other"), ("first", "coracle"), ("second", "coracle")] {
        api.post(&gateways, &gateway(name, class)).await.expect(201);
    }
    let address = |gateway: &Value| gateway["status"]["addresses"][0]["value"].as_str().map(str::to_owned);
    let mut given = Vec::new();
    for name in ["first", "second"] {
        given.push(until(&api, &format!("{gateways}/{name}"), |_, gateway| address(gateway)).await);
    }
    given.sort_unstable();
    assert_eq!(given, ["192.0.2.101", "192.0.2.102"]);
    assert_eq!(address(&api.get(&format!("{gateways}/foreign")).await.expect(200)), None);

    // A Service waits until a Gateway leaves its address.
    api.post(SERVICES, &service("late", 80)).await.expect(201);
    let events = "/api/v1/namespaces/default/events?fieldSelector=involvedObject.name=late";
    until(&api, events, |_, events| (!events.array_at("items").is_empty()).then_some(())).await;
    api.delete(&format!("{gateways}/second")).await.expect(200);
    until(&api, &format!("{SERVICES}/late"), |_, late| (addresses(late).len() == 1).then_some(())).await;
    shutdown.trigger();
}
