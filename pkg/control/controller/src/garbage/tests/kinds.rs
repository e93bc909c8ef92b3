//! Tests the whole collector with kinds that appear, disappear and do not respond.

use serde_json::json;
use tokio::time::{Duration, sleep};

use crate::fake::{DEFINITIONS, Fake};
use crate::garbage;

const THINGS: &str = "/apis/example.com/v1/things";
const MAPS: &str = "/api/v1/configmaps";

/// A collector that has started working.
async fn start(fake: &Fake) {
    fake.serve("", "v1", "pods", "Pod");
    fake.serve("", "v1", "configmaps", "ConfigMap");
    let context = fake.context();
    context.shutdown.clone().spawn(async move {
        let outcome = garbage::run(context).await;
        assert!(outcome.is_ok(), "the collector ended: {outcome:?}");
    });
    sleep(Duration::from_secs(10)).await;
}

fn define(fake: &Fake) {
    fake.define("things", "example.com");
    fake.serve("example.com", "v1", "things", "Thing");
}

fn owned(name: &str, owner: &str) -> serde_json::Value {
    let reference = json!({ "apiVersion": "example.com/v1", "kind": "Thing", "name": owner, "uid": owner });
    json!({ "metadata": { "name": name, "namespace": "ns", "ownerReferences": [reference] } })
}

fn thing(name: &str) -> serde_json::Value {
    json!({ "metadata": { "name": name, "namespace": "ns" } })
}

async fn until_gone(fake: &Fake, collection: &str, key: &str) {
    fake.until(|fake| fake.get(collection, key).is_none().then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn objects_of_a_new_kind_are_collected() {
    let fake = Fake::new();
    start(&fake).await;
    define(&fake);
    fake.put(THINGS, thing("parent"));
    fake.put(THINGS, owned("child", "parent"));
    fake.put(MAPS, owned("map", "child"));
    // Their monitor must have seen them.
    sleep(Duration::from_secs(5)).await;
    assert!(fake.get(MAPS, "ns/map").is_some(), "its owner lives");
    fake.remove(THINGS, "ns/parent");
    until_gone(&fake, THINGS, "ns/child").await;
    until_gone(&fake, MAPS, "ns/map").await;
}

#[tokio::test(start_paused = true)]
async fn an_owner_of_a_kind_that_was_unknown_is_looked_for_when_it_comes() {
    let fake = Fake::new();
    start(&fake).await;
    fake.put(MAPS, owned("map", "never-was"));
    // By now the next retry is far away.
    sleep(Duration::from_secs(600)).await;
    assert!(fake.get(MAPS, "ns/map").is_some(), "nobody can know whether its owner lives");
    define(&fake);
    sleep(Duration::from_secs(10)).await;
    assert!(fake.get(MAPS, "ns/map").is_none());
}

#[tokio::test(start_paused = true)]
async fn what_a_definition_leaves_behind_is_collected_and_its_kind_forgotten() {
    let fake = Fake::new();
    start(&fake).await;
    define(&fake);
    fake.put(THINGS, thing("parent"));
    fake.put(MAPS, owned("map", "parent"));
    sleep(Duration::from_secs(10)).await;
    // Its watch ends before it could report that the last object is gone.
    fake.unserve("things");
    fake.remove(THINGS, "ns/parent");
    fake.remove(DEFINITIONS, "/things.example.com");
    until_gone(&fake, MAPS, "ns/map").await;
    fake.requests();
    sleep(Duration::from_secs(600)).await;
    let asked: Vec<_> = fake.requests().into_iter().filter(|request| request.contains("things")).collect();
    assert!(asked.is_empty(), "{asked:?}");
}

#[tokio::test(start_paused = true)]
async fn a_kind_that_cannot_be_listed_holds_up_no_other() {
    let fake = Fake::new();
    fake.serve("down.example.com", "v1", "flunders", "Flunder");
    fake.breaks("flunders");
    define(&fake);
    fake.put(THINGS, thing("parent"));
    fake.put(MAPS, owned("map", "parent"));
    fake.put(MAPS, owned("lost", "never-was"));
    start(&fake).await;
    until_gone(&fake, MAPS, "ns/lost").await;
    assert!(fake.get(MAPS, "ns/map").is_some());
}
