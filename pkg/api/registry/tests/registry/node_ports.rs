//! Node ports with several servers on one store, and old Services without claims.

use std::collections::BTreeSet;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _};
use registry::{DeleteOptions, ListQuery, ServiceOptions, WriteCall};
use serde_json::{Value, json};

use crate::services::World;

const PORT: u16 = 30000;
const TAKEN: &str = "provided port is already allocated";

/// Two servers with a range of `size` ports.
async fn servers(size: u16) -> [World; 2] {
    let first = World::with(ServiceOptions { node_port_last: PORT + size - 1, ..ServiceOptions::default() }).await;
    [first.another(), first]
}

/// With port 0, the server chooses one.
fn node_port(name: &str, port: u16) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": name, "namespace": "default" },
        "spec": {
            "type": "NodePort", "ipFamilies": ["IPv4"], "ports": [{ "port": 80, "protocol": "TCP", "nodePort": port }],
        },
    })
}

fn health_port(name: &str, port: u16) -> Value {
    let mut service = node_port(name, 0);
    service["spec"] = json!({
        "type": "LoadBalancer", "externalTrafficPolicy": "Local", "allocateLoadBalancerNodePorts": false,
        "healthCheckNodePort": port, "ipFamilies": ["IPv4"], "ports": [{ "port": 80, "protocol": "TCP" }],
    });
    service
}

fn port_of(service: &Value) -> u16 {
    let port = service["spec"]["healthCheckNodePort"].as_u64().or(service["spec"]["ports"][0]["nodePort"].as_u64());
    port.unwrap().try_into().unwrap()
}

fn is_refused<T>(outcome: &ApiResult<T>, why: &str) -> bool {
    outcome.as_ref().is_err_and(|error| error.message().ends_with(why))
}

impl World {
    fn port(&self, name: &str) -> u16 {
        port_of(&self.registry.read("", "services", "default", name).unwrap())
    }

    /// Stores a Service without the claims to its ports.
    async fn unclaimed(&self, service: Value) {
        let key = format!("/registry/core/services/default/{}", service.name());
        self.store
            .create(&key, storage::NewObject::encode(&service, storage::SelectorAttributes::default()))
            .await
            .unwrap();
    }

    async fn endpoint(&self, service: &str, is_ready: bool) {
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": { "name": service, "labels": { "kubernetes.io/service-name": service } },
            "endpoints": [{ "addresses": ["10.42.0.5"], "conditions": { "ready": is_ready } }], "ports": [{ "port": 80 }],
        });
        self.create("endpointslices", slice).await.unwrap();
    }
}

#[tokio::test]
async fn a_port_that_one_server_gave_out_is_taken_on_all() {
    let [a, b] = servers(10).await;
    a.create("services", node_port("one", PORT)).await.unwrap();
    a.create("services", health_port("two", PORT + 1)).await.unwrap();
    a.unclaimed(node_port("three", PORT + 2)).await;
    b.create("services", node_port("other", PORT + 3)).await.unwrap();
    for port in PORT..PORT + 3 {
        assert!(is_refused(&b.create("services", node_port("new", port)).await, TAKEN), "{port}");
        assert!(is_refused(&b.create("services", health_port("new", port)).await, TAKEN), "{port}");
        let moved = b.set("services", "other", |other| other["spec"]["ports"][0]["nodePort"] = port.into()).await;
        assert!(is_refused(&moved, TAKEN), "{port}");
    }
}

#[tokio::test]
async fn a_port_that_one_server_released_is_free_on_all() {
    let [a, b] = servers(1).await;
    let take = async || a.create("services", node_port("one", PORT)).await;
    take().await.unwrap();
    b.delete("services", "one").await;
    take().await.expect("after a deletion");

    b.registry
        .delete_collection(&b.call("services", ""), &ListQuery::default(), &DeleteOptions::default())
        .await
        .unwrap();
    take().await.expect("after the deletion of all");

    b.set("services", "one", |one| one["metadata"]["finalizers"] = json!(["example.com/hold"])).await.unwrap();
    b.delete("services", "one").await;
    assert!(is_refused(&a.create("services", node_port("two", PORT)).await, TAKEN));
    b.set("services", "one", |one| one["metadata"]["finalizers"] = json!([])).await.unwrap();
    assert!(a.addresses().is_empty());
    take().await.expect("after the last finalizer");

    b.set("services", "one", |one| one["spec"]["type"] = "ClusterIP".into()).await.unwrap();
    assert_eq!(take().await.unwrap_err().reason(), "AlreadyExists");
    b.registry.create(&WriteCall { dry_run: true, ..b.call("services", "") }, node_port("dry", PORT)).await.unwrap();
    a.create("services", node_port("two", 0)).await.expect("after a new type, a failure and a dry run");
}

#[tokio::test]
async fn a_write_that_is_dropped_half_way_leaves_all_or_nothing() {
    let [a, b] = servers(1).await;
    let mut changes = a.store.watch("/", a.registry.revision()).unwrap();
    let mut creating = Box::pin(a.create("services", node_port("one", PORT)));
    assert!((&mut creating).now_or_never().is_none());
    changes.next().await.unwrap().unwrap();
    drop(creating);
    assert_eq!((b.port("one"), b.addresses().len()), (PORT, 1));

    let mut changes = a.store.watch("/", a.registry.revision()).unwrap();
    let mut deleting = Box::pin(a.delete("services", "one"));
    assert!((&mut deleting).now_or_never().is_none());
    changes.next().await.unwrap().unwrap();
    drop(deleting);
    assert!(b.addresses().is_empty());
    b.create("services", node_port("two", PORT)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_on_two_servers_never_share_a_port() {
    let both = servers(20).await;
    // The second round meets the claims of the first.
    for _ in 0..2 {
        let create = |n: usize, port| both[n % 2].create("services", node_port(&format!("s{n}"), port));
        let same = join_all((100..110).map(|n| create(n, PORT))).await;
        assert_eq!(same.iter().filter(|outcome| is_refused(outcome, TAKEN)).count(), 9);
        let any = join_all((0..30).map(|n| create(n, 0))).await;
        assert_eq!(any.iter().filter(|outcome| is_refused(outcome, "range is full")).count(), 11);
        let made: Vec<&Value> = same.iter().chain(&any).flatten().collect();
        assert_eq!(made.iter().map(|service| port_of(service)).collect::<BTreeSet<_>>().len(), 20);
        assert_eq!(both[0].addresses().len(), 20);
        join_all(made.iter().map(|service| both[0].delete("services", service.name()))).await;
    }
}

#[tokio::test]
async fn the_service_that_gets_the_traffic_keeps_a_duplicate_port() {
    // In the order of creation, each with the readiness of its endpoint.
    for (endpoints, keeper) in [
        ([("c", Some(true)), ("b", Some(true)), ("a", None)], "b"),
        ([("a", Some(false)), ("b", None), ("c", Some(true))], "c"),
        ([("a", None), ("c", Some(false)), ("b", Some(false))], "b"),
        ([("b", None), ("a", None), ("c", None)], "b"),
    ] {
        let [a, b] = servers(10).await;
        for (name, endpoint) in endpoints {
            a.unclaimed(node_port(name, PORT)).await;
            if let Some(is_ready) = endpoint {
                a.endpoint(name, is_ready).await;
            }
        }
        futures::try_join!(a.registry.repair_node_ports(), b.registry.repair_node_ports()).unwrap();
        assert_eq!(a.port(keeper), PORT, "{endpoints:?}");
        assert_eq!(BTreeSet::from(["a", "b", "c"].map(|name| a.port(name))).len(), 3);
        assert_eq!(a.events().len(), 4, "each move is reported once, on both Services");
    }
}

#[tokio::test]
async fn a_duplicate_port_for_health_checks_moves_with_events() {
    let [a, _] = servers(2).await;
    a.unclaimed(health_port("one", PORT)).await;
    a.unclaimed(health_port("two", PORT)).await;
    a.registry.repair_node_ports().await.unwrap();
    assert_eq!([a.port("one"), a.port("two")], [PORT, PORT + 1]);
    let note = "PortAllocation: Port 30000 was assigned to multiple services; default/one keeps it, and default/two \
                now has port 30001";
    assert_eq!(
        a.events(),
        [format!("Service/one PortAlreadyAllocated {note}"), format!("Service/two PortReallocated {note}")]
    );
    let revision = a.registry.revision();
    a.registry.repair_node_ports().await.unwrap();
    assert_eq!(a.registry.revision(), revision, "there is nothing left to repair");
}

#[tokio::test]
async fn a_claimed_port_stays_even_if_its_duplicate_has_the_traffic() {
    let [a, b] = servers(2).await;
    a.unclaimed(node_port("old", PORT)).await;
    let before = a.registry.read("", "services", "default", "old");
    b.registry.repair_node_ports().await.unwrap();
    a.endpoint("new", true).await;
    a.unclaimed(node_port("new", PORT)).await;
    b.registry.repair_node_ports().await.unwrap();
    assert_eq!(a.registry.read("", "services", "default", "old"), before);
    assert_eq!(a.port("new"), PORT + 1);
}

#[tokio::test]
async fn a_duplicate_stays_if_both_work_or_no_port_is_free() {
    for (size, protocol, why) in [(2, "UDP", "differ in protocol"), (1, "TCP", "the range is full")] {
        let [a, _] = servers(size).await;
        let mut two = node_port("two", PORT);
        two["spec"]["ports"][0]["protocol"] = protocol.into();
        a.unclaimed(node_port("one", PORT)).await;
        a.unclaimed(two).await;
        a.registry.repair_node_ports().await.unwrap();
        assert_eq!([a.port("one"), a.port("two")], [PORT, PORT]);
        assert!(matches!(a.events().as_slice(), [only] if only.contains(why)), "{:?}", a.events());
        a.delete("services", "one").await;
        assert!(is_refused(&a.create("services", node_port("three", PORT)).await, TAKEN));
    }
}

#[tokio::test]
async fn no_service_gets_a_port_of_the_cluster() {
    let options = ServiceOptions { node_port_last: PORT + 1, cluster_ports: vec![PORT], ..ServiceOptions::default() };
    let server = World::with(options).await;
    for service in [node_port("a", PORT), health_port("a", PORT)] {
        assert!(is_refused(&server.create("services", service).await, "the cluster itself listens on it"));
    }
    server.create("services", node_port("b", 0)).await.unwrap();
    assert_eq!(server.port("b"), PORT + 1);
    assert!(is_refused(&server.create("services", node_port("c", 0)).await, "range is full"));
}
