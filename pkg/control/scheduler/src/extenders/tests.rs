//! Extenders on loopback: their configuration and answers, and the outcome.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use client::{Client, Informers};
use component_base::Shutdown;
use kube::client::Body;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::*;
use crate::configuration::Configuration;

/// An extender that gives the same answer to every question, and passes questions on with their paths.
struct Server {
    port: u16,
    questions: Receiver<(String, Value)>,
}

impl Server {
    fn start(answer: impl Into<String>, tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let answer = answer.into();
        let port = listener.local_addr().expect("an address").port();
        let (sender, questions) = channel();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let asked = match &tls {
                    None => exchange(stream, &answer),
                    Some(tls) => {
                        let session = ServerConnection::new(tls.clone()).expect("a session");
                        exchange(StreamOwned::new(session, stream), &answer)
                    }
                };
                // A client that does not trust the certificate disconnects.
                let Ok(asked) = asked else { continue };
                if sender.send(asked).is_err() {
                    return;
                }
            }
        });
        Self { port, questions }
    }
}

/// Reads a request, and answers it. An answer that starts with a status line is sent as it is.
fn exchange(stream: impl std::io::Read + std::io::Write, answer: &str) -> std::io::Result<(String, Value)> {
    let mut stream = BufReader::new(stream);
    let mut path = String::new();
    let mut length = 0;
    loop {
        let mut line = String::new();
        stream.read_line(&mut line)?;
        if path.is_empty() {
            path = line.split(' ').nth(1).unwrap_or_default().to_owned();
        }
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap_or(0);
        }
        if line.trim().is_empty() {
            break;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body)?;
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", answer.len());
    let whole = if answer.starts_with("HTTP/1.1") { answer.to_owned() } else { head + answer };
    stream.get_mut().write_all(whole.as_bytes())?;
    stream.get_mut().flush()?;
    Ok((path, serde_json::from_slice(&body).unwrap_or_default()))
}

/// An API server with the nodes a, b and c, on which every pod exists.
fn api() -> Client {
    let service = tower::service_fn(|request: ::http::Request<Body>| async move {
        if request.uri().query().is_some_and(|query| query.contains("watch=true")) {
            std::future::pending::<()>().await;
        }
        let named = |name: &str| json!({ "metadata": { "name": name, "annotations": { "full": "yes" } } });
        let answer = match request.uri().path().rsplit_once("/pods/") {
            Some((_, name)) => named(name),
            None => json!({ "metadata": { "resourceVersion": "5" }, "items": [named("a"), named("b"), named("c")] }),
        };
        let body = http_body_util::Full::new(bytes::Bytes::from(answer.to_string()));
        Ok::<_, std::io::Error>(::http::Response::new(body))
    });
    client::in_process(service, "default")
}

async fn extenders(settings: &[String]) -> Extenders {
    let text = format!(
        "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nextenders: [{}]",
        settings.iter().map(|one| format!("{{ {one} }}")).collect::<Vec<_>>().join(", ")
    );
    let configuration = Configuration::read(text.as_bytes()).expect("a good file");
    let informers = Informers::new(api(), Shutdown::new());
    let objects = ExtenderObjects::new(api(), &informers, &configuration.extenders).await;
    Extenders::new(&configuration.extenders, objects)
}

fn pod(name: &str, gpus: u8) -> Arc<Pod> {
    let mut requests = json!({ "cpu": "1" });
    if gpus > 0 {
        requests["example.com/gpu"] = gpus.to_string().into();
    }
    let metadata = json!({ "name": name, "namespace": "default", "uid": format!("{name}-uid") });
    let spec = json!({ "containers": [{ "resources": { "requests": requests } }] });
    Arc::new(serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).expect("a pod"))
}

/// Nodes a, b and c; a has the pod `old`.
fn cluster() -> ClusterState {
    let mut cluster = ClusterState::default();
    for name in ["a", "b", "c"] {
        let node = json!({ "metadata": { "name": name } });
        cluster.set_node(Arc::new(serde_json::from_value(node).expect("a node")));
    }
    cluster.place(pod("old", 0), "a");
    cluster
}

/// The names of the nodes that fit, and of those that do not with the reasons.
async fn filter(settings: &[String], pod: &Pod) -> Result<(String, String), String> {
    let cluster = cluster();
    let found = extenders(settings).await.filter(pod, &[0, 1, 2], &cluster).await.map_err(|error| error.to_string())?;
    let feasible: Vec<&str> = found.feasible.iter().map(|index| name_of(&cluster, *index)).collect();
    let refused = found
        .refused
        .iter()
        .map(|(index, reason)| format!("{} {} {}", name_of(&cluster, *index), reason.text, reason.preemption_helps));
    Ok((feasible.join(" "), refused.collect::<Vec<_>>().join(", ")))
}

#[tokio::test]
async fn nodes_are_filtered() {
    let cached = "filterVerb: filter, nodeCacheCapable: true";
    let good = r#"{ "NodeNames": ["a", "c"] }"#;
    let long = format!("\"{}\"", "x".repeat(2 << 20));
    let lower =
        r#"{ "nodenames": ["b"], "failedNodes": { "a": "full" }, "failedAndUnresolvableNodes": { "c": "old" } }"#;
    let cases = [
        (good, cached, Ok(("a c", ""))),
        (lower, cached, Ok(("b", "c old false, a full true"))),
        (r#"{ "Nodes": { "items": [{ "metadata": { "name": "b" } }] } }"#, "filterVerb: filter", Ok(("b", ""))),
        ("{}", cached, Ok(("", ""))),
        (r#"{ "Error": "no idea" }"#, cached, Err("no idea")),
        (r#"{ "NodeNames": ["d"] }"#, cached, Err("returned the node \"d\", which was not in the question")),
        ("HTTP/1.1 500 Oops\r\nContent-Length: 0\r\n\r\n", cached, Err("code 500")),
        ("HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n", cached, Err("code 302")),
        (&long, cached, Err("length limit exceeded")),
        ("[", cached, Err("answer: expected a value before the end")),
        (r#"{ "Error": "no idea" }"#, "filterVerb: filter, ignorable: true", Ok(("a b c", ""))),
        (good, "filterVerb: filter, managedResources: [{ name: example.com/gpu }]", Ok(("a b c", ""))),
        (good, "prioritizeVerb: filter, weight: 1", Ok(("a b c", ""))),
    ];
    for (answer, settings, expected) in cases {
        let server = Server::start(answer, None);
        let settings = format!("urlPrefix: 'http://127.0.0.1:{}/api/', {settings}", server.port);
        let outcome = filter(std::slice::from_ref(&settings), &pod("new", 0)).await;
        match (&outcome, expected) {
            (Ok((feasible, refused)), Ok(expected)) => {
                assert_eq!((feasible.as_str(), refused.as_str()), expected, "{settings}")
            }
            (Err(error), Err(expected)) => assert!(error.contains(expected), "{error}"),
            _ => panic!("{settings}: {outcome:?}"),
        }
    }
}

#[tokio::test]
async fn a_silent_extender_holds_decisions_up_no_longer_than_allowed() {
    // Connections are established, but nobody reads from them.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    let settings = format!("urlPrefix: 'http://127.0.0.1:{port}', filterVerb: filter, httpTimeout: 50ms");
    let error = filter(&[settings], &pod("new", 0)).await.expect_err("no answer");
    assert!(error.ends_with("no answer within 50ms"), "{error}");
}

#[tokio::test]
async fn questions_have_names_or_complete_objects() {
    for (cached, expected) in [(true, json!(["a", "b", "c"])), (false, Value::Null)] {
        let server = Server::start("{}", None);
        let url = format!("urlPrefix: 'http://127.0.0.1:{}/api'", server.port);
        let settings = format!("{url}, filterVerb: filter, nodeCacheCapable: {cached}");
        filter(&[settings], &pod("new", 0)).await.expect("an answer");
        let (path, question) = server.questions.recv_timeout(Duration::from_secs(9)).expect("a question");
        assert_eq!((path.as_str(), &question["NodeNames"]), ("/api/filter", &expected));
        assert_eq!(question["Pod"]["metadata"]["annotations"]["full"], "yes");
        let nodes = question["Nodes"]["items"].as_array().map(|nodes| nodes[2]["metadata"].clone());
        assert_eq!(nodes.is_none(), cached);
        assert!(nodes.is_none_or(|node| node["name"] == "c" && node["annotations"]["full"] == "yes"));
    }
}

#[tokio::test]
async fn scores_are_weighted_and_added() {
    let first = Server::start(r#"[{ "Host": "a", "Score": 10 }, { "host": "b", "score": 1 }]"#, None);
    let second = Server::start(r#"[{ "Host": "b", "Score": 4 }, { "Host": "z", "Score": 9 }]"#, None);
    let broken = Server::start("no JSON", None);
    let settings = [(&first, 1), (&second, 3), (&broken, 5)].map(|(server, weight)| {
        format!("urlPrefix: 'http://127.0.0.1:{}', prioritizeVerb: score, weight: {weight}", server.port)
    });
    let totals = extenders(&settings).await.prioritize(&pod("new", 0), &[0, 1, 2], &cluster()).await;
    assert_eq!(totals, [100, 10 + 120, 0]);
}

#[tokio::test]
async fn victims_are_accepted_or_replaced() {
    let cases = [
        (r#"{ "NodeNameToMetaVictims": { "a": { "Pods": [{ "UID": "old-uid" }], "NumPDBViolations": 2 } } }"#, Ok(1)),
        ("{}", Ok(0)),
        (
            r#"{ "NodeNameToMetaVictims": { "a": { "Pods": [] } } }"#,
            Err("expected at least one victim pod on node \"a\""),
        ),
        (
            r#"{ "NodeNameToMetaVictims": { "b": { "Pods": [{ "UID": "old-uid" }] } } }"#,
            Err("the pod with UID \"old-uid\" is not on node \"b\""),
        ),
    ];
    for (answer, expected) in cases {
        for cached in [true, false] {
            let server = Server::start(answer, None);
            let url = format!("urlPrefix: 'http://127.0.0.1:{}'", server.port);
            let extenders = extenders(&[format!("{url}, preemptVerb: preempt, nodeCacheCapable: {cached}")]).await;
            let candidates = vec![PreemptionCandidate::new(0, vec![pod("old", 0)], 0)];
            let outcome =
                extenders.preempt(&pod("new", 0), candidates, &cluster()).await.map_err(|error| error.to_string());
            assert_eq!(outcome.map(|accepted| accepted.len()), expected.map_err(str::to_owned), "{answer}");
            let (_, question) = server.questions.recv_timeout(Duration::from_secs(9)).expect("a question");
            let victim = match cached {
                true => &question["NodeNameToMetaVictims"]["a"]["Pods"][0]["UID"],
                false => &question["NodeNameToVictims"]["a"]["Pods"][0]["metadata"]["name"],
            };
            assert_eq!(victim, if cached { "old-uid" } else { "old" });
        }
    }
}

#[tokio::test]
async fn an_extender_binds_its_pods() {
    for (answer, gpus, ignorable, expected) in [
        ("{}", 1, false, Some(Ok(()))),
        ("{}", 0, false, None),
        (r#"{ "Error": "full" }"#, 1, false, Some(Err("full".to_owned()))),
        (r#"{ "Error": "full" }"#, 1, true, None),
    ] {
        let server = Server::start(answer, None);
        let url = format!("urlPrefix: 'http://127.0.0.1:{}', ignorable: {ignorable}", server.port);
        let settings = format!("{url}, bindVerb: bind, managedResources: [{{ name: example.com/gpu }}]");
        let bound = extenders(&[settings]).await.bind(&pod("new", gpus), "b").await;
        assert_eq!(bound.map(|bound| bound.map_err(|error| error.to_string())), expected, "{answer} {gpus}");
        if gpus > 0 {
            let (_, question) = server.questions.recv_timeout(Duration::from_secs(9)).expect("a question");
            let expected = json!({ "PodName": "new", "PodNamespace": "default", "PodUID": "new-uid", "Node": "b" });
            assert_eq!(question, expected);
        }
    }
}

#[tokio::test]
async fn certificates_are_checked() {
    let authority = pki::CertificateAuthority::generate("extenders").expect("a CA");
    let sans = pki::Sans { hostnames: vec!["scheduler.test".to_owned()], ips: Vec::new() };
    let identity = pki::TlsIdentity::new(&authority.issue_server("extender", &[], &sans).expect("a certificate"));
    let roots = pki::tls::roots([authority.cert()]).expect("roots");
    let mut tls = pki::tls::server_config(&identity.expect("an identity"), roots).expect("a configuration");
    // The server above speaks only HTTP/1.1.
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("ca.pem");
    std::fs::write(&file, authority.cert_pem()).expect("written");
    let ca = format!("caFile: '{}'", file.display());
    for (settings, works) in [
        (format!("{ca}, serverName: scheduler.test"), true),
        (ca, false),
        ("serverName: scheduler.test".to_owned(), false),
        ("insecure: true".to_owned(), true),
    ] {
        let server = Server::start(r#"{ "NodeNames": ["a"] }"#, Some(Arc::new(tls.clone())));
        let url = format!("urlPrefix: 'https://127.0.0.1:{}', enableHTTPS: true", server.port);
        let extender = format!("{url}, filterVerb: filter, nodeCacheCapable: true, tlsConfig: {{ {settings} }}");
        let outcome = filter(&[extender], &pod("new", 0)).await;
        assert_eq!(outcome.is_ok(), works, "{settings}: {outcome:?}");
    }
}
