//! A webhook server for admission and conversion.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use pki::{CertificateAuthority, Leaf, Sans};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// A webhook server. The path selects its behaviour.
pub struct Hooks {
    pub port: u16,
    pub authority: CertificateAuthority,
    pub leaf: Leaf,
    pub state: Arc<State>,
}

#[derive(Default)]
pub struct State {
    pub connections: AtomicUsize,
    pub asked: Mutex<Vec<Value>>,
}

fn identity(leaf: &Leaf) -> pki::TlsIdentity {
    pki::TlsIdentity::new(leaf).unwrap()
}

async fn accept(listener: TcpListener, tls: TlsAcceptor, state: Arc<State>) {
    while let Ok((stream, _)) = listener.accept().await {
        let tls = tls.clone();
        let state = state.clone();
        tokio::spawn(async move {
            // Clients that do not trust the certificate disconnect.
            let Ok(stream) = tls.accept(stream).await else { return };
            state.connections.fetch_add(1, Ordering::Relaxed);
            let service = hyper::service::service_fn(move |request| answer(request, state.clone()));
            let http = auto::Builder::new(TokioExecutor::new());
            let _ = http.serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

/// Version and schema of a definition; each converts to a different text.
pub fn version(name: &str, storage: bool) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({"name": name, "served": true, "storage": storage, "schema": schema})
}

impl Hooks {
    /// The definition of a kind with two versions, which this server converts.
    pub fn gadgets(&self) -> Value {
        let url = format!("https://localhost:{}/convert", self.port);
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "gadgets.hooks.test"},
            "spec": {
                "group": "hooks.test", "scope": "Namespaced",
                "names": {"plural": "gadgets", "singular": "gadget", "kind": "Gadget"},
                "versions": [version("v1", true), version("v2", false)],
                "conversion": {"strategy": "Webhook", "webhook": {
                    "conversionReviewVersions": ["v1"], "clientConfig": {"url": url, "caBundle": self.bundle()},
                }},
            },
        })
    }

    pub async fn start(alpn: &[&[u8]]) -> Self {
        let authority = CertificateAuthority::generate("hooks").unwrap();
        let sans = Sans {
            hostnames: vec!["localhost".to_owned(), "hook.default.svc".to_owned()],
            ips: vec!["127.0.0.1".parse().unwrap()],
        };
        let leaf = authority.issue_server("hook", &[], &sans).unwrap();
        let mut tls = pki::tls::server_config(&identity(&leaf), pki::tls::roots([authority.cert()]).unwrap()).unwrap();
        tls.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let state = Arc::<State>::default();
        tokio::spawn(accept(listener, TlsAcceptor::from(Arc::new(tls)), state.clone()));
        Self { port, authority, leaf, state }
    }

    pub fn bundle(&self) -> String {
        STANDARD.encode(self.authority.cert_pem())
    }

    /// A webhook for all writes of objects with the label `hook: NAME`; it is called at `/NAME`.
    pub fn hook(&self, name: &str) -> Value {
        json!({
            "name": format!("{name}.hooks.test"), "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": format!("https://localhost:{}/{name}", self.port), "caBundle": self.bundle()},
            "rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}],
            "objectSelector": {"matchLabels": {"hook": name}}, "timeoutSeconds": 1,
        })
    }
}

async fn answer(request: Request<Incoming>, state: Arc<State>) -> Result<Response<Full<Bytes>>, Infallible> {
    let path = request.uri().path().trim_start_matches('/').to_owned();
    let review: Value = serde_json::from_slice(&request.into_body().collect().await.unwrap().to_bytes()).unwrap();
    if path == "convert" {
        return Ok(Response::new(Full::from(converted(&review).to_string())));
    }
    let mut response = json!({"uid": review["request"]["uid"], "allowed": path != "deny"});
    let patch = match &*path {
        "patch" => json!([{"op": "add", "path": "/data/x", "value": "y"}, {"op": "add", "path": "/nope", "value": 1}]),
        "type" => json!([{"op": "replace", "path": "/data", "value": "y"}]),
        "kind" => json!([{"op": "replace", "path": "/kind", "value": "Foo"}]),
        "move" => json!([{"op": "replace", "path": "/metadata/namespace", "value": "kube-system"}]),
        "max" => json!([{"op": "replace", "path": "/spec/maxReplicas", "value": 7}]),
        _ => Value::Null,
    };
    if !patch.is_null() {
        response["patch"] = STANDARD.encode(patch.to_string()).into();
        response["patchType"] = "JSONPatch".into();
    }
    let body =
        json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}).to_string();
    state.asked.lock().push(review);
    let (code, body) = match &*path {
        "hang" => std::future::pending().await,
        "500" => (StatusCode::INTERNAL_SERVER_ERROR, "oh no".to_owned()),
        "404" => (StatusCode::NOT_FOUND, String::new()),
        "empty" => (StatusCode::OK, String::new()),
        "away" => (StatusCode::TEMPORARY_REDIRECT, body),
        _ => (StatusCode::OK, body),
    };
    let answer =
        Response::builder().status(code).header("content-type", "application/json").header("location", "/allow");
    Ok(answer.body(Full::from(body)).unwrap())
}

/// The response to a ConversionReview: objects record the requested version.
fn converted(review: &Value) -> Value {
    let request = &review["request"];
    let mut objects = request["objects"].clone();
    for object in objects.as_array_mut().unwrap() {
        object["apiVersion"] = request["desiredAPIVersion"].clone();
        object["spec"]["wanted"] = request["desiredAPIVersion"].clone();
        // An object can ask for a wrong answer.
        let fault = object["spec"]["fault"].clone();
        if let Some(place) = fault["at"].as_str().and_then(|pointer| object.pointer_mut(pointer)) {
            *place = fault["value"].clone();
        }
    }
    json!({
        "apiVersion": review["apiVersion"], "kind": review["kind"],
        "response": {"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": objects},
    })
}
