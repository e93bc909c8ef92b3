//! Logs and upgraded connections, from the client through the server to a kubelet.

use std::convert::Infallible;
use std::sync::Arc;

use api_fixture::{Api, PATIENCE};
use bytes::Bytes;
use futures::StreamExt as _;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Empty, Full};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use crate::network::connect;

/// A kubelet that responds with the requested path, and echoes data on upgraded connections.
async fn kubelet(api: &Api) -> u16 {
    let sans = pki::Sans { hostnames: Vec::new(), ips: vec!["127.0.0.1".parse().unwrap()] };
    let leaf = api.pki.server_ca().issue_server("system:node:n1", &["system:nodes"], &sans).unwrap();
    let identity = pki::TlsIdentity::new(&leaf).unwrap();
    let roots = pki::tls::roots([api.pki.client_ca().cert()]).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(pki::tls::server_config(&identity, roots).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let stream = acceptor.accept(stream).await.unwrap();
            assert!(stream.get_ref().1.peer_certificates().is_some(), "the server sends its client certificate");
            let acceptor = acceptor.clone();
            let service = hyper::service::service_fn(move |request| answer(request, acceptor.clone()));
            let serving = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
            tokio::spawn(serving.with_upgrades());
        }
    });
    port
}

async fn answer(mut request: Request<Incoming>, tls: TlsAcceptor) -> Result<Response<Full<Bytes>>, Infallible> {
    assert!(request.headers().get("authorization").is_none(), "credentials are not forwarded");
    if request.method() == Method::CONNECT {
        let secure = request.uri().port_u16() == Some(443);
        tokio::spawn(target(hyper::upgrade::on(&mut request), tls, secure));
        return Ok(Response::default());
    }
    let path = request.uri().to_string();
    if path.contains("/waiting") {
        return Ok(Response::builder().status(400).body(Full::from(WAITING)).unwrap());
    }
    if !request.headers().contains_key("upgrade") {
        return Ok(Response::new(Full::from(path)));
    }
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        let mut stream = TokioIo::new(upgrade.await.unwrap());
        stream.write_all(path.as_bytes()).await.unwrap();
        let mut all = Vec::new();
        // Reads until the client closes its half, and can still respond.
        stream.read_to_end(&mut all).await.unwrap();
        stream.write_all(&all).await.unwrap();
        stream.shutdown().await.unwrap();
    });
    let response = Response::builder().status(101).header("connection", "Upgrade").header("upgrade", "SPDY/3.1");
    Ok(response.body(Full::default()).unwrap())
}

const WAITING: &str = "container \"waiting\" in pod \"p\" is waiting to start: ContainerCreating\n";

/// An application in a pod, behind its kubelet: redirects from `/go`, and otherwise returns a page with the requested
/// path.
async fn target(tunnel: OnUpgrade, tls: TlsAcceptor, secure: bool) {
    let tunnel = TokioIo::new(tunnel.await.unwrap());
    let service = hyper::service::service_fn(async |request: Request<Incoming>| {
        let answer = match request.uri().path() {
            "/go" => Response::builder().status(302).header("location", "/login").body(Full::default()),
            path => {
                let page =
                    format!("<base href='/'>{path} <a href=/x>{}</a>", request.headers()["host"].to_str().unwrap());
                Response::builder().header("content-type", "text/html; charset=utf-8").body(Full::<Bytes>::from(page))
            }
        };
        Ok::<_, Infallible>(answer.unwrap())
    });
    let http = hyper::server::conn::http1::Builder::new();
    if secure {
        let _ = http.serve_connection(TokioIo::new(tls.accept(tunnel).await.unwrap()), service).await;
    } else {
        let _ = http.serve_connection(TokioIo::new(tunnel), service).await;
    }
}

async fn prepared() -> (Api, u16) {
    let api = Api::start().await;
    let kubelet = kubelet(&api).await;
    let node = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n1" },
    });
    api.post("/api/v1/nodes", &node).await.expect(201);
    let status = json!({ "status": {
        "addresses": [{ "type": "InternalIP", "address": "127.0.0.1" }],
        "daemonEndpoints": { "kubeletEndpoint": { "Port": kubelet } },
    } });
    api.merge("/api/v1/nodes/n1/status", &status).await.expect(200);
    let pods = "/api/v1/namespaces/default/pods";
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "p" },
        "spec": { "nodeName": "n1", "containers": [
            { "name": "c", "image": "x" }, { "name": "d", "image": "x" }, { "name": "waiting", "image": "x" },
        ] },
    });
    api.post(pods, &pod).await.expect(201);
    let status = json!({ "status": { "podIP": "10.42.0.5", "podIPs": [{ "ip": "10.42.0.5" }] } });
    api.merge(&format!("{pods}/p/status"), &status).await.expect(200);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = api.server.clone();
    tokio::spawn(async move { server.serve(listener).await });
    (api, port)
}

#[tokio::test]
async fn logs_come_from_the_kubelet() {
    let (api, _) = prepared().await;
    let log = "/api/v1/namespaces/default/pods/p/log";
    let text = "a container name must be specified for pod p, choose one of: [c d waiting]";
    assert_eq!(api.get(log).await.refused(400), text);
    assert_eq!(api.get(&format!("{log}?container=x")).await.refused(400), "container x is not valid for pod p");
    let answer = api.get(&format!("{log}?container=c&tailLines=5&follow=true")).await;
    assert_eq!(&answer.bytes[..], b"/containerLogs/default/p/c?follow=true&tailLines=5");
    assert_eq!(api.get(&format!("{log}?container=c&tailLines=-1")).await.code, 422);
    let proxied = api.get("/api/v1/nodes/n1/proxy/stats/summary?x=1").await;
    assert_eq!(&proxied.bytes[..], b"/stats/summary?x=1");
    let bare = api.get("/api/v1/nodes/n1/proxy").await;
    assert_eq!((bare.code, &bare.headers["location"]), (301, &"/api/v1/nodes/n1/proxy/".parse().unwrap()));
    let exec = api.post("/api/v1/namespaces/default/pods/p/exec?container=c&command=ls", &json!({})).await;
    assert_eq!(exec.refused(400), "Upgrade request required");
}

#[tokio::test]
async fn upgraded_connections_support_half_close() {
    let (api, port) = prepared().await;
    let stream = connect(&api, port, b"http/1.1", true).await;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection.with_upgrades());
    let request =
        Request::post("/api/v1/namespaces/default/pods/p/exec?container=d&command=echo&command=a%20b&stdin=true")
            .header("host", "localhost")
            .header("connection", "Upgrade")
            .header("upgrade", "SPDY/3.1")
            .header("authorization", "Bearer admin-token");
    let mut response = sender.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await.unwrap();
    assert_eq!(response.status(), 101, "{:?}", response.body_mut().collect().await);
    assert_eq!(response.headers()["upgrade"], "SPDY/3.1");
    let mut stream = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
    let talk = async {
        stream.write_all(b"ping").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut all = String::new();
        stream.read_to_string(&mut all).await.unwrap();
        all
    };
    let all = tokio::time::timeout(PATIENCE, talk).await.expect("both halves end before the timeout");
    assert_eq!(all, "/exec/default/p/d?input=1&command=echo&command=a+bping");
}

#[tokio::test]
async fn errors_of_kubelets_become_statuses() {
    let (api, port) = prepared().await;
    let pod = "/api/v1/namespaces/default/pods/p";
    let refusal = api.get(&format!("{pod}/log?container=waiting")).await;
    assert_eq!(refusal.json()["reason"], "BadRequest");
    assert_eq!(refusal.refused(400), WAITING.trim_end());
    let stream = connect(&api, port, b"http/1.1", true).await;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection.with_upgrades());
    let exec = Request::post(format!("{pod}/exec?container=waiting&command=ls")).header("host", "localhost");
    let exec = exec.header("connection", "Upgrade").header("upgrade", "SPDY/3.1").body(Empty::<Bytes>::new()).unwrap();
    let refusal = sender.send_request(exec).await.unwrap().into_body().collect().await.unwrap().to_bytes();
    let status: serde_json::Value = serde_json::from_slice(&refusal).unwrap();
    assert_eq!(status["message"], format!("unable to upgrade connection: {}", WAITING.trim_end()));
}

/// All messages of a WebSocket.
async fn messages(api: &Api, port: u16, path: &str, protocol: &str) -> Vec<Message> {
    let mut request = format!("wss://localhost{path}").into_client_request().unwrap();
    if !protocol.is_empty() {
        request.headers_mut().insert("sec-websocket-protocol", protocol.parse().unwrap());
    }
    let stream = connect(api, port, b"http/1.1", true).await;
    let (socket, answer) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    let chosen = answer.headers().get("sec-websocket-protocol").map(|name| name.to_str().unwrap());
    assert_eq!(chosen.unwrap_or(""), protocol);
    let all = socket.map(Result::unwrap).collect::<Vec<_>>();
    let mut all = tokio::time::timeout(PATIENCE, all).await.expect("the end before the timeout");
    assert!(matches!(all.pop(), Some(Message::Close(_))));
    all
}

#[tokio::test]
async fn logs_and_watches_work_over_websockets() {
    let (api, port) = prepared().await;
    let log = "/api/v1/namespaces/default/pods/p/log?container=c";
    let path = "/containerLogs/default/p/c";
    for protocol in ["", "binary.k8s.io"] {
        let want = ["", path].map(|text| Message::binary(text.as_bytes().to_vec()));
        assert_eq!(messages(&api, port, log, protocol).await, want);
    }
    let in_text = messages(&api, port, log, "base64.binary.k8s.io").await;
    assert_eq!(in_text[1], Message::text("L2NvbnRhaW5lckxvZ3MvZGVmYXVsdC9wL2M="));
    let watch = "/api/v1/nodes?watch=true&timeoutSeconds=1";
    let events = messages(&api, port, watch, "").await;
    let event: serde_json::Value = serde_json::from_str(events[0].to_text().unwrap()).unwrap();
    assert_eq!((&event["type"], &event["object"]["metadata"]["name"]), (&json!("ADDED"), &json!("n1")));
}

#[tokio::test]
async fn pages_and_redirects_are_rewritten_for_the_proxy() {
    let (api, _) = prepared().await;
    for target in ["p:80", "http:p:80", "https:p:443"] {
        let own = format!("/api/v1/namespaces/default/pods/{target}/proxy");
        let request = api.request("GET", &format!("{own}/a/b?c=d")).header("host", "localhost:8001");
        let page = api.ask(request.body(Full::default()).unwrap()).await;
        let want = format!("<base href='{own}/'>/a/b <a href={own}/x>localhost:8001</a>");
        assert_eq!(String::from_utf8_lossy(&page.bytes), want);
        let moved = api.get(&format!("{own}/go")).await;
        assert_eq!((moved.code, moved.headers["location"].to_str().unwrap()), (302, &*format!("{own}/login")));
    }
    let wrong = api.get("/api/v1/namespaces/default/pods/ftp:p:80/proxy/").await.refused(400);
    assert_eq!(wrong, r#"invalid pod request "ftp:p:80""#);
    // Another port of a node does not belong to the kubelet, and must have an address that is reachable from outside.
    let other = api.get("/api/v1/nodes/http:n1:1/proxy/x").await.refused(400);
    assert_eq!(other, "address not allowed: 127.0.0.1");
}
