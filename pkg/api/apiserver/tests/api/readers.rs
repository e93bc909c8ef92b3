//! Readers of much data: what they get, and how much memory they hold while they do not read.

use std::sync::atomic::{AtomicUsize, Ordering};

use api_fixture::{Api, MAPS};
use apimachinery::GroupVersionKind;
use apiserver::ConnectionLimits;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use pki::{SecretKey, SecretKeys};
use serde_json::{Value, json};

use crate::custom;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const PODS: &str = "/api/v1/namespaces/default/pods";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
const OLD_WIDGETS: &str = "/apis/example.com/v1beta1/namespaces/default/widgets";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

const JSON: &str = "application/json";
const PRETTY: &str = "application/json;pretty=1";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const VIEWS: [&str; 3] = ["", ";as=Table;v=v1;g=meta.k8s.io", ";as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"];

/// Each collection has 4 MB in every view, because the bytes are in the metadata.
const OBJECTS: usize = 80;
const OBJECT_BYTES: usize = 50_000;
const READERS: usize = 50;
/// A megabyte of items, a chunk, and room for the shared caches that fill meanwhile. A copy of the collection has 4 MB.
const READER_BYTES: usize = 1_700_000;

async fn api_with(collections: &[&str]) -> Api {
    let keys = SecretKeys::default();
    keys.set(Some(SecretKey::generate().unwrap()), Vec::new());
    let encryption = storage::Encryption { prefix: registry::SECRET_KEYS, keys };
    let api = Api::start_with(|store| store.encryption = encryption).await;
    api.post(DEFINITIONS, &custom::definition()).await.expect(201);
    custom::wait_for(&api, "widgets.example.com", "Established").await;

    for path in collections {
        for number in 0..OBJECTS {
            let mut object = match *path {
                PODS => json!({"spec": {"containers": [{"name": "a", "image": "a"}]}}),
                WIDGETS => json!({"apiVersion": "example.com/v1", "kind": "Widget"}),
                _ => json!({"data": {"key": "eA=="}}),
            };
            let annotations = json!({"lines": "a: b\n\n  - c\n", "large": "x".repeat(OBJECT_BYTES)});
            object["metadata"] = json!({"name": format!("o{number:02}"), "annotations": annotations});
            assert_eq!(api.post(path, &object).await.code, 201);
        }
    }
    api
}

/// The bytes that the median of 50 readers holds after its first chunk. All tasks run on this thread, where they are counted.
fn held_by_a_reader(runtime: &tokio::runtime::Runtime, api: &Api, path: &str, accept: &str) -> Option<usize> {
    static READERS_SO_FAR: AtomicUsize = AtomicUsize::new(0);
    let stall = || {
        runtime.block_on(async {
            // After a slow request, the next ones of that user would run on other threads.
            let user = format!("reader-{}", READERS_SO_FAR.fetch_add(1, Ordering::Relaxed));
            let request = api.request("GET", path).header("accept", accept).header("impersonate-user", user);
            let request = request.header("impersonate-group", "system:masters").body(Full::default()).unwrap();
            let mut response = Some(api.send(request).await).filter(|response| response.status() != 406)?;
            assert_eq!(response.status(), 200);
            response.body_mut().frame().await.unwrap().unwrap();
            Some(response)
        })
    };
    // The first reader fills the caches that all share.
    let mut readers = vec![stall()?];
    // Each further reader holds the same, and costs CPU time in a build without optimisation.
    let count = if accept == JSON || accept == PROTOBUF { READERS } else { 3 };
    let mut held =
        Vec::from_iter((0..count).map(|_| allocation_counter::measure(|| readers.extend(stall())).bytes_current));
    println!("{path} as {accept}: {held:?}");

    // The server's own loops run on this thread too, at times that depend on the machine.
    held.sort_unstable();
    Some(usize::try_from(held[count / 2]).unwrap_or(0))
}

fn stalled_readers_hold_little(filled: &str, paths: &[&str]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let api = runtime.block_on(api_with(&[filled]));
    let mut tried = 0;
    for path in paths.iter().flat_map(|path| [(*path).to_owned(), format!("{path}?watch=1")]) {
        for accept in
            [JSON, PRETTY, YAML, PROTOBUF].iter().flat_map(|format| VIEWS.map(|view| [*format, view].concat()))
        {
            let Some(held) = held_by_a_reader(&runtime, &api, &path, &accept) else { continue };
            assert!(held < READER_BYTES, "a reader of {path} as {accept} holds {held} bytes");
            tried += 1;
        }
    }
    assert!(tried >= 17 * paths.len(), "only {tried} forms are served");
}

#[test]
fn stalled_readers_of_secrets_hold_little() {
    stalled_readers_hold_little(SECRETS, &[SECRETS]);
}

#[test]
fn stalled_readers_of_config_maps_hold_little() {
    stalled_readers_hold_little(MAPS, &[MAPS]);
}

#[test]
fn stalled_readers_of_pods_hold_little() {
    stalled_readers_hold_little(PODS, &[PODS]);
}

#[test]
fn stalled_readers_of_a_custom_kind_hold_little() {
    stalled_readers_hold_little(WIDGETS, &[WIDGETS, OLD_WIDGETS]);
}

#[tokio::test]
async fn a_long_list_is_the_same_in_each_encoding() {
    let api = api_with(&[SECRETS, WIDGETS]).await;
    for (path, view) in [(SECRETS, VIEWS[0]), (SECRETS, VIEWS[2]), (OLD_WIDGETS, VIEWS[0]), (OLD_WIDGETS, VIEWS[2])] {
        let read = async |format: &str| api.get_as(path, &[format, view].concat()).await;
        let expected = read(JSON).await.expect(200)["items"].take();
        assert_eq!(expected.as_array().unwrap().len(), OBJECTS);

        assert!(read(PRETTY).await.expect(200)["items"] == expected, "{path}{view}");
        let yaml: Value = serde_saphyr::from_str(std::str::from_utf8(&read(YAML).await.bytes).unwrap()).unwrap();
        assert!(yaml["items"] == expected, "{path}{view}");

        // The second time, the lengths of the items are known.
        for message in [read(PROTOBUF).await, read(PROTOBUF).await].into_iter().filter(|answer| answer.code != 406) {
            let list = schema::protobuf::decode(&message.bytes, &GroupVersionKind::new("", "", "")).unwrap();
            let last = |items: &Value| items[OBJECTS - 1]["metadata"]["annotations"].clone();
            assert!(last(&list["items"]) == last(&expected), "{path}{view}");
        }
    }
}

#[tokio::test]
async fn near_the_limit_of_memory_large_lists_take_turns_and_small_requests_pass() {
    let api = api_with(&[MAPS]).await;
    let port = crate::limits::serve(&api, ConnectionLimits::default()).await;
    let ask = async |path: &str| {
        let stream = TokioIo::new(crate::network::connect(&api, port, b"h2", true).await);
        let mut client = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
        let (mut sender, connection) = client.initial_stream_window_size(65_535).handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let request = http::Request::get(format!("https://localhost{path}")).body(Empty::<Bytes>::new()).unwrap();
        sender.send_request(request).await.unwrap()
    };
    api.memory.is_short.store(true, Ordering::Relaxed);

    let mut stalled = futures::future::join_all([MAPS; 2].map(&ask)).await;
    assert!(stalled.iter().all(|response| response.status() == 200));
    assert!(api.memory.times_given_back.load(Ordering::Relaxed) > 0);
    assert_eq!(ask(&format!("{MAPS}?timeout=2s")).await.status(), 429);
    assert_eq!(ask(&format!("{MAPS}?limit=2")).await.status(), 200);
    let request =
        api.request("GET", MAPS).header("impersonate-user", "other").header("impersonate-group", "system:masters");
    assert_eq!(api.send(request.body(Full::default()).unwrap()).await.status(), 200, "another team has its own turns");

    stalled.pop().unwrap().into_body().collect().await.unwrap();
    assert_eq!(ask(MAPS).await.status(), 200);
}
