//! Group versions of another API server. Expected results were compared with upstream (1.34).

use std::convert::Infallible;
use std::sync::Arc;

use api_fixture::{Api, Events, PATIENCE};
use apimachinery::meta::ObjectExt as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::StreamExt as _;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use pki::{CertificateAuthority, Sans};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::network::connect;
use crate::{backends, custom};

const APIS: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const FOOS: &str = "/apis/ext.test/v1/namespaces/default/foos";
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Starts an API server for `ext.test/v1`; returns its port and CA.
async fn extension(api: &Api) -> (u16, String) {
    let authority = CertificateAuthority::generate("ext").unwrap();
    let sans = Sans { hostnames: vec!["ext.default.svc".to_owned()], ips: Vec::new() };
    let identity = pki::TlsIdentity::new(&authority.issue_server("ext", &[], &sans).unwrap()).unwrap();
    let callers = pki::tls::roots([api.pki.authority(pki::CaRole::RequestHeader).cert()]).unwrap();
    let tls = TlsAcceptor::from(Arc::new(pki::tls::server_config(&identity, callers).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let tls = tls.clone();
            tokio::spawn(async move {
                let stream = tls.accept(stream).await.unwrap();
                assert!(stream.get_ref().1.peer_certificates().is_some(), "the server sends its client certificate");
                let service = hyper::service::service_fn(answer);
                let http = auto::Builder::new(TokioExecutor::new());
                let _ = http.serve_connection_with_upgrades(TokioIo::new(stream), service).await;
            });
        }
    });
    (port, STANDARD.encode(authority.cert_pem()))
}

async fn answer(mut request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    if request.headers().contains_key("upgrade") {
        let user = request.headers()["x-remote-user"].clone();
        let upgrade = hyper::upgrade::on(&mut request);
        tokio::spawn(async move {
            let mut stream = TokioIo::new(upgrade.await.unwrap());
            stream.write_all(user.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        });
        let answer = Response::builder().status(101).header("connection", "Upgrade").header("upgrade", "SPDY/3.1");
        return Ok(answer.body(Body::default()).unwrap());
    }
    let headers = request.headers().iter().filter(|(name, _)| name.as_str() != "x-forwarded-uri");
    let headers: Vec<String> = headers.map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
    let path = request.uri().path_and_query().unwrap().to_string();
    let mut answer = Response::builder().header("content-type", "application/json").header("x-ext", "1");
    let body = match path.as_str() {
        "/apis/ext.test/v1" => json!({
            "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "ext.test/v1",
            "resources": [{"name": "foos", "singularName": "foo", "namespaced": true, "kind": "Foo", "verbs": ["get", "list"]}],
        }),
        "/openapi/v3" => {
            json!({"paths": {"apis/ext.test/v1": {"serverRelativeURL": "/openapi/v3/apis/ext.test/v1?hash=A"}}})
        }
        "/openapi/v2" if request.headers().get("if-none-match").is_some_and(|tag| tag == "A") => {
            answer = answer.status(304);
            Value::Null
        }
        "/openapi/v2" => {
            answer = answer.header("etag", "A");
            described()
        }
        _ if path.ends_with("/away") => {
            answer = answer.status(302).header("location", "/elsewhere");
            Value::Null
        }
        _ if path.ends_with("?watch=1") => {
            let event =
                Frame::data(Bytes::from_static(b"{\"type\":\"ADDED\",\"object\":{\"metadata\":{\"name\":\"a\"}}}\n"));
            let never_ending = futures::stream::iter([Ok(event)]).chain(futures::stream::pending());
            return Ok(answer.body(StreamBody::new(never_ending).boxed_unsync()).unwrap());
        }
        _ => json!({"method": request.method().as_str(), "path": path, "headers": headers}),
    };
    let body = Full::new(Bytes::from(body.to_string()));
    Ok(answer.body(body.boxed_unsync()).unwrap())
}

/// The server's OpenAPI v2 document. Its metadata differs from ours.
fn described() -> Value {
    let to = |name: &str| json!({"$ref": format!("#/definitions/{name}")});
    let meta = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
    let answer = json!({"responses": {"200": {"description": "OK", "schema": to("test.ext.v1.Foo")}}});
    json!({
        "swagger": "2.0", "info": {"title": "ext", "version": "v1"},
        "paths": {"/apis/ext.test/v1/namespaces/{namespace}/foos/{name}": {"get": answer}, "/version": {"get": answer}},
        "definitions": {
            "test.ext.v1.Foo": {
                "type": "object", "description": "Foo is of another server.", "properties": {"metadata": to(meta)},
                "x-kubernetes-group-version-kind": [{"group": "ext.test", "version": "v1", "kind": "Foo"}],
            },
            meta: {"type": "object", "properties": {"name": {"type": "string"}}},
        },
    })
}

fn registration(bundle: &str) -> Value {
    json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.ext.test"},
        "spec": {
            "group": "ext.test", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 15, "caBundle": bundle,
            "service": {"name": "ext", "namespace": "default"},
        },
    })
}

/// Waits until the APIService has this reason for its availability; returns the message.
async fn until(events: &mut Events, reason: &str) -> String {
    loop {
        let event = events.next().await.expect("an event");
        let condition = event["object"].array_at("status/conditions").first().cloned().unwrap_or_default();
        if condition.str_at("reason") == reason {
            assert_eq!(condition.str_at("status") == "True", reason == "Passed");
            return condition.str_at("message").to_owned();
        }
    }
}

#[tokio::test]
async fn another_server_serves_a_group_version() {
    let api = Api::start().await;
    let (port, bundle) = extension(&api).await;
    let mut events = api.watch(&format!("{APIS}?watch=1&fieldSelector=metadata.name%3Dv1.ext.test")).await;
    api.post(APIS, &registration(&bundle)).await.expect(201);
    assert_eq!(until(&mut events, "ServiceNotFound").await, "service/ext in \"default\" is not present");
    let refused = api.get(FOOS).await;
    assert_eq!((refused.code, &refused.bytes[..]), (503, &b"service unavailable\n"[..]));
    backends::put(&api, "ext", 443, port).await;
    assert_eq!(until(&mut events, "Passed").await, "all checks passed");

    let request = api.request("POST", &format!("{FOOS}?x=a%20b")).header("x-remote-user", "evil");
    let request = request.header("authorization", "Bearer secret").header("impersonate-user", "jane");
    let request =
        request.header("impersonate-group", "system:masters").header("connection", "x-hop").header("x-hop", "1");
    let answer = api.ask(request.body(Full::from("{}")).unwrap()).await;
    assert_eq!(answer.headers["x-ext"], "1");
    let seen = answer.expect(200);
    assert_eq!((seen.str_at("method"), seen.str_at("path")), ("POST", &*format!("{FOOS}?x=a%20b")));
    let headers: Vec<&str> = seen.array_at("headers").iter().filter_map(Value::as_str).collect();
    assert_eq!(
        headers
            .iter()
            .filter(|header| !header.starts_with("x-forwarded") && !header.starts_with("content"))
            .collect::<Vec<_>>(),
        [&"x-remote-user: jane", &"x-remote-group: system:masters", &"x-remote-group: system:authenticated"],
    );
    let away = api.get("/apis/ext.test/v1/away").await;
    let why = "the backend attempted to redirect this request, which is not permitted\n";
    assert_eq!((away.code, &away.bytes[..]), (502, why.as_bytes()));
    let mut foos = api.watch(&format!("{FOOS}?watch=1")).await;
    assert_eq!(foos.brief().await, "ADDED a");
    let nobody = api.as_user(apimachinery::UserInfo::new("bob", []));
    nobody.get(FOOS).await.refused(403);

    api.delete("/api/v1/namespaces/default/services/ext").await.expect(200);
    until(&mut events, "ServiceNotFound").await;
    api.delete(&format!("{APIS}/v1.ext.test")).await.expect(200);
    while events.brief().await != "DELETED v1.ext.test" {}
}

/// Passes connections on to the local `port`.
async fn relay(listener: &TcpListener, port: u16) -> Infallible {
    loop {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
    }
}

#[tokio::test]
async fn a_changed_api_service_stays_available_during_its_check() {
    let api = Api::start().await;
    let (port, bundle) = extension(&api).await;
    let front = TcpListener::bind("127.0.0.1:0").await.unwrap();
    backends::put(&api, "ext", 443, front.local_addr().unwrap().port()).await;
    let mut events = api.watch(&format!("{APIS}?watch=1&fieldSelector=metadata.name%3Dv1.ext.test")).await;
    api.post(APIS, &registration(&bundle)).await.expect(201);
    tokio::select! {
        _ = until(&mut events, "Passed") => {}
        never = relay(&front, port) => match never {},
    }

    // Other trust needs a new connection, on which the check gets no answer.
    let change = json!({"spec": {"caBundle": null, "insecureSkipTLSVerify": true}});
    api.merge(&format!("{APIS}/v1.ext.test"), &change).await.expect(200);
    let _check = tokio::time::timeout(PATIENCE, front.accept()).await.unwrap().unwrap();

    let groups = api.get_as("/apis", AGGREGATED).await.expect(200);
    let group = groups.array_at("items").iter().find(|group| group.name() == "ext.test").unwrap();
    assert_eq!(group["versions"][0]["freshness"], "Current");
    assert!(api.get("/openapi/v3").await.expect(200)["paths"]["apis/ext.test/v1"].is_object());
}

/// Names of the groups in a list.
fn names(groups: &[Value], at: &str) -> Vec<String> {
    groups.iter().map(|group| group.str_at(at).to_owned()).collect()
}

#[tokio::test]
async fn documents_of_other_servers_are_merged_and_survive_outages() {
    let api = Api::start().await;
    let own = api.get("/apis").await.expect(200).array_at("groups").len();
    let (port, bundle) = extension(&api).await;
    let mut events = api.watch(&format!("{APIS}?watch=1&fieldSelector=metadata.name%3Dv1.ext.test")).await;
    api.post(APIS, &registration(&bundle)).await.expect(201);
    until(&mut events, "ServiceNotFound").await;
    let version = async || {
        let items = api.get_as("/apis", AGGREGATED).await.expect(200)["items"].take();
        let items = items.as_array().unwrap().clone();
        assert_eq!(items.len(), own + 1);
        items.iter().find(|group| group["metadata"]["name"] == "ext.test").unwrap()["versions"][0].clone()
    };
    assert_eq!(version().await, json!({"version": "v1", "freshness": "Stale"}));
    backends::put(&api, "ext", 443, port).await;
    until(&mut events, "Passed").await;
    let resource = json!({
        "resource": "foos", "responseKind": {"group": "ext.test", "version": "v1", "kind": "Foo"}, "scope": "Namespaced",
        "singularResource": "foo", "verbs": ["get", "list"],
    });
    assert_eq!(version().await, json!({"version": "v1", "freshness": "Current", "resources": [resource]}));
    let groups = api.get("/apis").await.expect(200);
    assert!(names(groups.array_at("groups"), "name").iter().any(|name| name == "ext.test"));
    let group = api.get("/apis/ext.test").await.expect(200);
    assert_eq!(group["preferredVersion"]["groupVersion"], "ext.test/v1");
    assert_eq!(api.get("/apis/ext.test/v1").await.expect(200)["resources"][0]["name"], "foos");
    let index = api.get("/openapi/v3").await.expect(200);
    let url = index["paths"]["apis/ext.test/v1"]["serverRelativeURL"].as_str().unwrap().to_owned();
    assert_eq!(api.get(&url).await.expect(200)["path"], url);
    assert!(index["paths"]["apis/apps/v1"].is_object());
    let all = api.get("/openapi/v2").await.expect(200);
    let definitions = &all["definitions"];
    let meta = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
    assert_eq!(definitions["test.ext.v1.Foo"]["properties"]["metadata"]["$ref"], format!("#/definitions/{meta}_v2"));
    assert!(definitions[meta]["properties"]["labels"].is_object());
    assert!(all["paths"]["/apis/ext.test/v1/namespaces/{namespace}/foos/{name}"].is_object());
    assert_ne!(all["paths"]["/version/"]["get"], described()["paths"]["/version"]["get"]);
    api.delete(&format!("{APIS}/v1.ext.test")).await.expect(200);
    while events.brief().await != "DELETED v1.ext.test" {}
    let lacks_it = |all: &Value| all["definitions"]["test.ext.v1.Foo"].is_null();
    api_fixture::until(&api, "/openapi/v2", |code, all| (code == 200 && lacks_it(all)).then_some(())).await;
}

/// Waits for an event such as `DELETED v1.x`.
async fn until_event(events: &mut Events, wanted: &str) -> Value {
    loop {
        let event = events.next().await.expect("an event");
        if format!("{} {}", event.str_at("type"), event["object"].name()) == wanted {
            return event["object"].clone();
        }
    }
}

#[tokio::test]
async fn custom_groups_have_api_services() {
    let api = Api::start().await;
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let mut events = api.watch(&format!("{APIS}?watch=1")).await;
    api.post(definitions, &custom::definition()).await.expect(201);
    let own = until_event(&mut events, "ADDED v1.example.com").await;
    assert_eq!(own["metadata"]["labels"], json!({"kube-aggregator.kubernetes.io/automanaged": "true"}));
    let spec = json!({"group": "example.com", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 100});
    assert_eq!((&own["spec"], own["status"]["conditions"][0].str_at("reason")), (&spec, "Local"));
    // Changes and deletions by users are reverted.
    let path = format!("{APIS}/v1.example.com");
    api.merge(&path, &json!({"spec": {"versionPriority": 7}})).await.expect(200);
    while until_event(&mut events, "MODIFIED v1.example.com").await["spec"] != spec {}
    api.delete(&path).await.expect(200);
    until_event(&mut events, "ADDED v1.example.com").await;

    let served = async |beta: bool| {
        let path = format!("{definitions}/widgets.example.com");
        let mut definition = api.get(&path).await.expect(200);
        definition["spec"]["versions"][1]["served"] = beta.into();
        api.put(&path, &definition).await.expect(200);
    };
    served(false).await;
    until_event(&mut events, "DELETED v1beta1.example.com").await;
    // An APIService for a Service belongs to its user and precedes the definition.
    let mut foreign = registration("");
    foreign["metadata"]["name"] = "v1beta1.example.com".into();
    foreign["spec"]["group"] = "example.com".into();
    foreign["spec"]["version"] = "v1beta1".into();
    api.post(APIS, &foreign).await.expect(201);
    until(&mut events, "ServiceNotFound").await;
    served(true).await;
    let widgets = "/apis/example.com/v1beta1/namespaces/default/widgets";
    assert_eq!((api.get(widgets).await.code, api.get(&widgets.replace("beta1", "")).await.code), (503, 200));
    let items = api.get_as("/apis", AGGREGATED).await.expect(200)["items"].take();
    let group = items.as_array().unwrap().iter().find(|group| group.str_at("metadata/name") == "example.com");
    let versions = group.unwrap().array_at("versions").iter();
    let versions: Vec<_> = versions.map(|one| (one.str_at("version"), one.str_at("freshness"))).collect();
    assert_eq!(versions, [("v1", "Current"), ("v1beta1", "Stale")]);

    api.delete(&format!("{definitions}/widgets.example.com")).await.expect(200);
    until_event(&mut events, "DELETED v1.example.com").await;
    assert!(api.get(&format!("{APIS}/v1beta1.example.com")).await.expect(200)["spec"]["service"].is_object());
}

#[tokio::test]
async fn upgraded_connections_reach_aggregated_servers() {
    let api = Api::start().await;
    let (port, bundle) = extension(&api).await;
    backends::put(&api, "ext", 443, port).await;
    let mut events = api.watch(&format!("{APIS}?watch=1&fieldSelector=metadata.name%3Dv1.ext.test")).await;
    api.post(APIS, &registration(&bundle)).await.expect(201);
    until(&mut events, "Passed").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = api.server.clone();
    tokio::spawn(async move { server.serve(listener).await });
    let stream = connect(&api, port, b"http/1.1", true).await;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection.with_upgrades());
    let request = Request::get(format!("{FOOS}/a/exec")).header("host", "localhost").header("connection", "Upgrade");
    let request = request.header("upgrade", "SPDY/3.1").body(Empty::<Bytes>::new()).unwrap();
    let mut answer = sender.send_request(request).await.unwrap();
    assert_eq!(answer.status(), 101, "{:?}", answer.body_mut().collect().await);
    let mut stream = TokioIo::new(hyper::upgrade::on(answer).await.unwrap());
    let mut said = String::new();
    tokio::time::timeout(PATIENCE, stream.read_to_string(&mut said))
        .await
        .expect("the end before the timeout")
        .unwrap();
    assert_eq!(said, "carol");
}

#[tokio::test]
async fn built_in_groups_have_api_services() {
    let api = Api::start().await;
    let mut events = api.watch(&format!("{APIS}?watch=1&fieldSelector=metadata.name%3Dv1.apps")).await;
    let apps = events.next().await.unwrap()["object"].take();
    assert_eq!(apps["metadata"]["labels"], json!({"kube-aggregator.kubernetes.io/automanaged": "onstart"}));
    assert_eq!(
        apps["spec"],
        json!({"group": "apps", "version": "v1", "groupPriorityMinimum": 17800, "versionPriority": 15})
    );
    assert_eq!(apps["status"]["conditions"][0]["reason"], "Local");
}
