//! From objects in the API to served requests.

use std::net::SocketAddr;

use client::Informers;
use component_base::Shutdown;
use gateway_proxy::backend::BackendProtocol;
use http::StatusCode;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::api::Api;
use super::closed_port;
use super::servers::{Wire, fetch, get, serve_echo};
use crate::sync::IngressPorts;

const INGRESSES: &str = "/apis/networking.k8s.io/v1/ingresses";
const CLASSES: &str = "/apis/networking.k8s.io/v1/ingressclasses";
const SLICES: &str = "/apis/discovery.k8s.io/v1/endpointslices";

fn slice(address: SocketAddr) -> Value {
    json!({
        "metadata": { "labels": { "kubernetes.io/service-name": "web" } },
        "endpoints": [{ "addresses": [address.ip()], "conditions": { "ready": true } }],
        "ports": [{ "name": "http", "port": address.port() }],
    })
}

/// Waits until a condition of the gateway is true: objects take a moment to arrive.
async fn wait_until(mut is_true: impl AsyncFnMut() -> bool) {
    let check = async || {
        testkit::ensure!(is_true().await, "the condition does not hold");
        Ok(())
    };
    testkit::Wait::polling().until(check).await.unwrap();
}

/// Waits until the response is as expected.
async fn wait_for(gateway: SocketAddr, status: StatusCode, server: &str) {
    wait_until(async || {
        let is_open = TcpStream::connect(gateway).await.is_ok();
        is_open && {
            let response = fetch(gateway, Wire::Http1, None, get("/")).await;
            let served_by = response.headers().get("served-by").and_then(|name| name.to_str().ok());
            (response.status(), served_by.unwrap_or_default()) == (status, server)
        }
    })
    .await;
}

#[tokio::test]
async fn an_ingress_leads_to_the_endpoints_of_its_service() {
    let api = Api::new();
    let shutdown = Shutdown::new();
    let (_http, http) = closed_port();
    let (_https, https) = closed_port();
    let informers = Informers::new(api.client(), shutdown.clone());
    let ports = IngressPorts { http: http.port(), https: https.port() };
    let running = tokio::spawn(crate::serve(super::config(informers, false), ports, shutdown.clone()));
    let class = api.written(&format!("POST {CLASSES}")).await;
    assert_eq!(class["spec"]["controller"], "coracle.dev/ingress");
    assert_eq!(class["metadata"]["annotations"]["ingressclass.kubernetes.io/is-default-class"], "true");

    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    api.put(INGRESSES, "web", json!({ "spec": { "ingressClassName": "coracle", "defaultBackend": backend } }));
    wait_for(http, StatusCode::SERVICE_UNAVAILABLE, "").await;
    api.put("/api/v1/services", "web", json!({ "spec": { "ports": [{ "name": "http", "port": 80 }] } }));
    for name in ["first", "second"] {
        api.put(SLICES, "web-1", slice(serve_echo(name, BackendProtocol::Http1).await));
        wait_for(http, StatusCode::OK, name).await;
    }

    let addresses = json!([{ "type": "InternalIP", "address": "192.0.2.1" }]);
    api.put("/api/v1/nodes", "server", json!({ "status": { "addresses": addresses } }));
    let written = api.written("PATCH /apis/networking.k8s.io/v1/namespaces/default/ingresses/web/status").await;
    assert_eq!(written["status"], json!({ "loadBalancer": { "ingress": [{ "ip": "192.0.2.1" }] } }));

    // Without an Ingress to serve, other programs may use the port.
    api.put(INGRESSES, "web", json!({ "spec": { "ingressClassName": "another", "defaultBackend": backend } }));
    wait_until(async || TcpStream::connect(http).await.is_err()).await;
    shutdown.trigger();
    running.await.unwrap().unwrap();
}
