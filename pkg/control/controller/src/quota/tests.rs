//! Counts objects of kinds that come and go.

use serde_json::json;
use tokio::time::sleep;

use super::*;
use crate::fake::{DEFINITIONS, Fake, PausedClock};

const QUOTAS: &str = "/api/v1/resourcequotas";
const THINGS: &str = "/apis/example.com/v1/things";

async fn until_used(fake: &Fake, wanted: &str) {
    let used = |fake: &Fake| {
        fake.get(QUOTAS, "ns/q")?["status"]["used"]["count/things.example.com"].as_str().map(str::to_owned)
    };
    fake.until(|fake| (used(fake).as_deref() == Some(wanted)).then_some(())).await;
}

/// Starts the controller with a quota of five things, which has this status.
fn start(fake: &Fake, status: &Value) {
    fake.serve("", "v1", "pods", "Pod");
    fake.serve("", "v1", "resourcequotas", "ResourceQuota");
    let spec = json!({ "hard": { "count/things.example.com": "5" } });
    fake.put(QUOTAS, json!({ "metadata": { "name": "q", "namespace": "ns" }, "spec": spec, "status": status }));
    let context = fake.context_with(&PausedClock::at("2027-01-01T00:00:00Z"));
    context.shutdown.clone().spawn(async move {
        let outcome = run(context).await;
        assert!(outcome.is_ok(), "the controller ended: {outcome:?}");
    });
}

#[tokio::test(start_paused = true)]
async fn a_deletion_between_the_first_count_and_the_watch_is_subtracted() {
    let fake = Fake::new();
    fake.serve("example.com", "v1", "things", "Thing");
    fake.put(THINGS, json!({ "metadata": { "name": "a", "namespace": "ns" } }));
    fake.delays(THINGS, Duration::from_secs(2));
    // The status is right, as after a restart. So no write brings a recount.
    start(&fake, &json!({ "hard": { "count/things.example.com": "5" }, "used": { "count/things.example.com": "1" } }));
    sleep(Duration::from_secs(1)).await;
    let asked = fake.requests();
    assert!(asked.iter().any(|request| request.contains("ns/things")), "{asked:?}");
    fake.remove(THINGS, "ns/a");
    until_used(&fake, "0").await;
}

#[tokio::test(start_paused = true)]
async fn a_count_that_equals_an_outdated_status_is_repeated() {
    let fake = Fake::new();
    fake.serve("example.com", "v1", "things", "Thing");
    fake.put(THINGS, json!({ "metadata": { "name": "a", "namespace": "ns" } }));
    // The list of quotas comes after two seconds, and their watch begins after four.
    fake.delays(QUOTAS, Duration::from_secs(2));
    start(&fake, &json!({ "hard": { "count/things.example.com": "5" }, "used": { "count/things.example.com": "1" } }));
    sleep(Duration::from_secs(3)).await;

    let mut charged = fake.get(QUOTAS, "ns/q").unwrap();
    charged["status"]["used"] = json!({ "count/things.example.com": "2" });
    fake.put(QUOTAS, charged);
    fake.put(THINGS, json!({ "metadata": { "name": "b", "namespace": "ns" } }));
    fake.remove(THINGS, "ns/a");
    tokio::time::timeout(RECOUNT / 2, until_used(&fake, "1")).await.expect("it does not wait for the recount");
}

#[tokio::test(start_paused = true)]
async fn objects_of_a_kind_count_while_it_is_served() {
    let fake = Fake::new();
    start(&fake, &Value::Null);
    until_used(&fake, "0").await;
    for name in ["a", "b"] {
        fake.put(THINGS, json!({ "metadata": { "name": name, "namespace": "ns" } }));
    }
    fake.define("things", "example.com");
    fake.serve("example.com", "v1", "things", "Thing");
    until_used(&fake, "2").await;
    sleep(Duration::from_secs(1)).await;
    fake.remove(THINGS, "ns/a");
    until_used(&fake, "1").await;

    // Anybody may edit a status.
    let mut edited = fake.get(QUOTAS, "ns/q").unwrap();
    edited["status"]["used"] = json!({ "count/things.example.com": "0" });
    fake.put(QUOTAS, edited);
    until_used(&fake, "1").await;

    // Other kinds are no reason to count again.
    sleep(RECOUNT * 4).await;
    fake.requests();
    fake.define("others", "example.com");
    fake.serve("example.com", "v1", "others", "Other");
    sleep(RECOUNT).await;
    let asked = fake.requests();
    assert!(!asked.iter().any(|request| request.contains("ns/things")), "{asked:?}");

    fake.unserve("things");
    fake.remove(DEFINITIONS, "/things.example.com");
    until_used(&fake, "0").await;
    sleep(Duration::from_secs(10)).await;
    fake.requests();
    sleep(Duration::from_secs(600)).await;
    let asked: Vec<_> = fake.requests().into_iter().filter(|request| request.contains("things")).collect();
    assert!(asked.is_empty(), "{asked:?}");
}

#[tokio::test(start_paused = true)]
async fn pods_are_counted_from_the_cache_when_they_change_or_their_grace_period_ends() {
    const PODS: &str = "/api/v1/pods";
    let fake = Fake::new();
    let pod = |name: &str, cpu: &str| {
        let containers = json!([{ "resources": { "requests": { "cpu": cpu } } }]);
        json!({ "metadata": { "name": name, "namespace": "ns" }, "spec": { "containers": containers } })
    };
    let until_cpu = async |wanted: &str| {
        let has_it = |fake: &Fake| (fake.get(QUOTAS, "ns/cpu")?["status"]["used"]["cpu"] == wanted).then_some(());
        tokio::time::timeout(RECOUNT / 2, fake.until(has_it)).await.expect(wanted);
    };
    ["a", "b", "c"].into_iter().for_each(|name| fake.put(PODS, pod(name, "1")));
    fake.put(QUOTAS, json!({ "metadata": { "name": "cpu", "namespace": "ns" }, "spec": { "hard": { "cpu": "9" } } }));
    start(&fake, &Value::Null);
    until_cpu("3").await;

    sleep(RECOUNT * 4).await;
    fake.put(PODS, pod("a", "500m"));
    until_cpu("2500m").await;
    fake.remove(PODS, "ns/b");
    until_cpu("1500m").await;

    sleep(RECOUNT * 4).await;
    let mut stuck = pod("c", "1");
    stuck["metadata"]["deletionTimestamp"] = "2027-01-01T00:04:05Z".into();
    fake.put(PODS, stuck);
    sleep(Duration::from_secs(1)).await;
    until_cpu("1500m").await;
    until_cpu("500m").await;
}
