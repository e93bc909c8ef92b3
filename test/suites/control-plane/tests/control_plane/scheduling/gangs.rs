//! Pods that start together or not at all.

use api_fixture::{Api, until};
use serde_json::{Value, json};

use super::{PODS, add_node, add_pods, bound, schedule, start, until_bound};

const GROUPS: &str = "/apis/scheduling.k8s.io/v1beta1/namespaces/default/podgroups";

async fn add_group(api: &Api, name: &str, min_count: usize) {
    let spec = json!({ "schedulingPolicy": { "gang": { "minCount": min_count } } });
    api.post(GROUPS, &json!({ "metadata": { "name": name }, "spec": spec })).await.expect(201);
}

/// Waits until the group's condition has this status and message.
async fn told(api: &Api, group: &str, status: &str, message: &str) {
    let says = |group: &Value| {
        let conditions = group["status"]["conditions"].as_array().cloned().unwrap_or_default();
        conditions.iter().any(|one| {
            one["type"] == "PodGroupInitiallyScheduled"
                && one["status"] == status
                && one["message"].as_str().unwrap_or_default().contains(message)
        })
    };
    until(api, &format!("{GROUPS}/{group}"), |_, group| says(group).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_pods_of_a_gang_start_or_none() {
    let api = start().await;

    // Three cores: a gang of three fits once all of its pods exist.
    add_node(&api, "late", "a", 2).await;
    add_node(&api, "late", "b", 1).await;
    add_group(&api, "late-gang", 3).await;
    add_pods(&api, "late", "late-gang", 0..2, "").await;
    told(&api, "late-gang", "False", "waiting for minCount pods").await;
    assert_eq!(bound(&api, "late-gang").await, 0);
    add_pods(&api, "late", "late-gang", 2..3, "").await;
    told(&api, "late-gang", "True", "").await;
    until_bound(&api, "late-gang", 3).await;

    // Two cores: a gang of three holds nothing, so that single pods find room.
    add_node(&api, "small", "a", 2).await;
    add_group(&api, "small-gang", 3).await;
    add_pods(&api, "small", "small-gang", 0..3, "").await;
    told(&api, "small-gang", "False", "2 of at least 3 pods fit").await;
    add_pods(&api, "small", "", 0..2, "").await;
    until_bound(&api, "small-single", 2).await;
    assert_eq!(bound(&api, "small-gang").await, 0);

    // Each of two gangs fits alone: one starts, and the other follows once there is room.
    add_node(&api, "rivals", "a", 3).await;
    for gang in ["rivals-one", "rivals-two"] {
        add_group(&api, gang, 2).await;
    }
    for number in 0..2 {
        add_pods(&api, "rivals", "rivals-one", number..number + 1, "").await;
        add_pods(&api, "rivals", "rivals-two", number..number + 1, "").await;
    }
    told(&api, "rivals-one", "True", "").await;
    told(&api, "rivals-two", "False", "1 of at least 2 pods fit").await;
    until_bound(&api, "rivals-one", 2).await;
    assert_eq!(bound(&api, "rivals-two").await, 0);
    api.delete(&format!("{PODS}/rivals-one-0")).await.expect(200);
    told(&api, "rivals-two", "True", "").await;
    until_bound(&api, "rivals-two", 2).await;

    // More pods than the gang needs: those that fit start.
    add_node(&api, "many", "a", 3).await;
    add_group(&api, "many-gang", 2).await;
    add_pods(&api, "many", "many-gang", 0..2, "").await;
    add_pods(&api, "many", "many-gang", 2..4, "").await;
    until_bound(&api, "many-gang", 3).await;

    // An important gang takes the room of other pods, all at once.
    let class = json!({ "metadata": { "name": "high" }, "value": 1000 });
    api.post("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await.expect(201);
    add_node(&api, "eviction", "a", 2).await;
    add_pods(&api, "eviction", "", 0..2, "").await;
    until_bound(&api, "eviction-single", 2).await;
    add_group(&api, "eviction-gang", 2).await;
    add_pods(&api, "eviction", "eviction-gang", 0..2, "high").await;
    told(&api, "eviction-gang", "True", "").await;
    until_bound(&api, "eviction-gang", 2).await;
    assert_eq!(bound(&api, "eviction-single").await, 0);
    api.shutdown.trigger();
}

/// Without the API, the field has no effect, as in Kubernetes.
#[tokio::test(flavor = "multi_thread")]
async fn groups_that_are_not_served_hold_nothing_up() {
    let api = Api::start().await;
    schedule(&api);
    add_node(&api, "plain", "a", 2).await;
    add_pods(&api, "plain", "plain-gang", 0..1, "").await;
    until_bound(&api, "plain-gang", 1).await;
    api.shutdown.trigger();
}
