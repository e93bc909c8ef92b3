//! The cost of hot paths in allocations, which does not depend on the machine. The limits of single requests are a fifth
//! above today's counts.

use std::pin::pin;

use api_fixture::{Api, MAPS, config_map};
use futures::future::join_all;
use http_body_util::{BodyExt as _, Full};
use pki::{SecretKey, SecretKeys};
use serde_json::json;
use tokio::runtime::{Builder, Runtime};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const OBJECTS: u64 = 200;

/// It runs all tasks on the test's thread, where the allocations are counted.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn allocations(runtime: &Runtime, work: impl Future) -> u64 {
    let work = pin!(work);
    allocation_counter::measure(|| drop(runtime.block_on(work))).count_total
}

async fn create(api: &Api, number: u64) {
    assert_eq!(api.post(MAPS, &config_map(&format!("m{number}"), "1")).await.code, 201);
}

#[test]
fn requests_allocate_little() {
    let runtime = runtime();
    let api = runtime.block_on(Api::without_tasks());
    let creates = allocations(&runtime, join_all((0..OBJECTS).map(|number| create(&api, number)))) / OBJECTS;
    let read = |path: &str| allocations(&runtime, async { assert_eq!(api.get(path).await.code, 200) });
    let one = format!("{MAPS}/m1");
    // The first requests also register their metrics.
    read(&one);
    read(MAPS);
    let counts = [("create", creates, 133), ("get", read(&one), 24), ("list", read(MAPS), 67)];
    assert!(counts.iter().all(|(_, count, limit)| count <= limit), "{counts:?}");
}

#[test]
fn the_deletion_of_a_node_parses_only_its_own_volumes() {
    let runtime = runtime();
    let api = runtime.block_on(Api::without_tasks());
    for number in 0..OBJECTS {
        let annotations = json!({"local.path.provisioner/selected-node": format!("n{number}")});
        let spec =
            json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/v"}});
        let volume = json!({"metadata": {"name": format!("v{number}"), "annotations": annotations}, "spec": spec});
        runtime.block_on(api.post("/api/v1/persistentvolumes", &volume)).expect(201);
    }
    runtime.block_on(api.post("/api/v1/nodes", &json!({"metadata": {"name": "n1"}}))).expect(201);
    let count = allocations(&runtime, async {
        let deleted = api.delete("/api/v1/nodes/n1").await;
        let warning = deleted.headers["warning"].to_str().unwrap();
        assert!(warning.contains("the local volumes of v1;"), "{warning}");
    });
    assert!(count < 5 * OBJECTS, "{count}");
}

#[test]
fn only_the_first_watcher_decrypts_or_converts_an_object() {
    let runtime = runtime();
    let keys = SecretKeys::default();
    keys.set(Some(SecretKey::generate().unwrap()), Vec::new());
    let encryption = storage::Encryption { prefix: registry::SECRET_KEYS, keys };
    let api = runtime.block_on(Api::start_with(|store| store.encryption = encryption));
    let from = runtime.block_on(api.get(SECRETS)).expect(200)["metadata"]["resourceVersion"].clone();
    let path = format!("{SECRETS}?watch=1&resourceVersion={}", from.as_str().unwrap());
    for name in (1..OBJECTS).map(|number| format!("s{number}")).chain(["the-last".to_owned()]) {
        let secret = json!({"metadata": {"name": name}, "data": {"key": "eA=="}});
        runtime.block_on(api.post(SECRETS, &secret)).expect(201);
    }
    let watch = async |accept: &str| {
        let request = api.request("GET", &path).header("accept", accept).body(Full::default()).unwrap();
        let mut body = api.send(request).await.into_body();
        loop {
            let events = body.frame().await.unwrap().unwrap().into_data().unwrap();
            if events.windows(8).any(|text| text == b"the-last") {
                return;
            }
        }
    };
    for accept in ["application/json", "application/vnd.kubernetes.protobuf"] {
        let first = allocations(&runtime, watch(accept));
        let second = allocations(&runtime, watch(accept));
        assert!(first > second + OBJECTS && second < 2 * OBJECTS, "{accept}: {first}, then {second}");
    }
}
