//! A Service whose pod is a server of the test, behind a fake node.

use std::convert::Infallible;
use std::sync::Arc;

use api_fixture::Api;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use pki::Sans;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

const POD: &str = "10.42.0.5:8443";

/// A kubelet that forwards connections to the pod to the local `port`.
async fn kubelet(api: &Api, port: u16) -> u16 {
    let sans = Sans { hostnames: Vec::new(), ips: vec!["127.0.0.1".parse().unwrap()] };
    let leaf = api.pki.server_ca().issue_server("system:node:n1", &["system:nodes"], &sans).unwrap();
    let roots = pki::tls::roots([api.pki.client_ca().cert()]).unwrap();
    let identity = pki::TlsIdentity::new(&leaf).unwrap();
    let tls = TlsAcceptor::from(Arc::new(pki::tls::server_config(&identity, roots).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let stream = tls.accept(stream).await.unwrap();
            let service = hyper::service::service_fn(move |mut request: Request<Incoming>| async move {
                assert_eq!(request.uri().to_string(), POD);
                let upgrade = hyper::upgrade::on(&mut request);
                tokio::spawn(async move {
                    let mut pod = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                    let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(upgrade.await.unwrap()), &mut pod).await;
                });
                Ok::<_, Infallible>(Response::new(Full::<Bytes>::default()))
            });
            let serving = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
            tokio::spawn(serving.with_upgrades());
        }
    });
    own
}

/// Creates the Service `name`; its `service_port` leads to the server on the local `port`.
pub async fn put(api: &Api, name: &str, service_port: u16, port: u16) {
    let kubelet = kubelet(api, port).await;
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
    api.post("/api/v1/nodes", &node).await.expect(201);
    let status = json!({"status": {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": kubelet}},
    }});
    api.merge("/api/v1/nodes/n1/status", &status).await.expect(200);
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"ports": [{"name": "https", "port": service_port, "targetPort": 8443}]},
    });
    api.post("/api/v1/namespaces/default/services", &service).await.expect(201);
    let endpoint =
        |address: &str, ready: bool| json!({"addresses": [address], "conditions": {"ready": ready}, "nodeName": "n1"});
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": format!("{name}-1"), "labels": {"kubernetes.io/service-name": name}},
        "ports": [{"name": "https", "port": 8443}],
        "endpoints": [endpoint("10.42.0.5", true), endpoint("10.42.0.6", false)],
    });
    api.post("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", &slice).await.expect(201);
}
