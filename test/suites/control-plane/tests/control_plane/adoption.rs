//! Workloads take over what an earlier object of their name, or another cluster, has left.

use api_fixture::{Api, until};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use crate::running::{prepare, start};
use crate::workloads::{CORE, SETS, spec, until_status, workload};

const REVISIONS: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";

fn set() -> Value {
    json!({ "metadata": { "name": "web", "annotations": { "kubernetes.io/change-cause": "first" } }, "spec": workload(1) })
}

/// Waits until `owner` controls all objects of a collection, and returns their names.
async fn until_owned(api: &Api, collection: &str, owner: &Value) -> Vec<String> {
    let is_owned = |item: &Value| item["metadata"]["ownerReferences"][0]["uid"] == owner["metadata"]["uid"];
    until(api, collection, |_, list| {
        let items = list["items"].as_array()?;
        (!items.is_empty() && items.iter().all(is_owned))
            .then(|| items.iter().map(|item| item.name().to_owned()).collect())
    })
    .await
}

/// Adds an orphaned revision with the template of [`set`], as Kubernetes up to 1.33 wrote it.
async fn add_revision(api: &Api, name: &str) {
    let defaulted = api.post(&format!("{SETS}/statefulsets?dryRun=All"), &set()).await.expect(201);
    let mut template = defaulted["spec"]["template"].clone();
    template["$patch"] = "replace".into();
    template["metadata"]["creationTimestamp"] = Value::Null;

    let metadata = json!({ "name": name, "labels": { "app": "web" } });
    api.post(REVISIONS, &json!({ "metadata": metadata, "revision": 1, "data": { "spec": { "template": template } } }))
        .await
        .expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_workload_adopts_its_history() {
    for (owners, dependents) in
        [("statefulsets", "controllerrevisions"), ("daemonsets", "controllerrevisions"), ("deployments", "replicasets")]
    {
        let (api, shutdown) = start().await;
        let [owners, dependents] = [owners, dependents].map(|plural| format!("{SETS}/{plural}"));
        let first = api.post(&owners, &set()).await.expect(201);
        let history = until_owned(&api, &dependents, &first).await;
        let revision = api.get(&format!("{dependents}/{}", history[0])).await.expect(200);
        assert_eq!(revision["metadata"]["annotations"]["kubernetes.io/change-cause"], "first");

        // If the collector has not seen the revision yet, it deletes it, and the successor creates it under the same name.
        api.delete(&format!("{owners}/web?propagationPolicy=Orphan")).await;
        until(&api, &format!("{owners}/web"), |code, _| (code == 404).then_some(())).await;
        let second = api.post(&owners, &set()).await.expect(201);
        assert_eq!(until_owned(&api, &dependents, &second).await, history, "{owners}");
        shutdown.trigger();
    }
}

/// Coracle 0.3 left a second revision of the same template behind, which must not start a rollout.
#[tokio::test(flavor = "multi_thread")]
async fn among_equal_revisions_of_other_hashes_the_one_with_pods_stays_current() {
    let (api, config) = prepare(Default::default()).await;
    for name in ["web-a", "web-b", "web-c"] {
        add_revision(&api, name).await;
    }
    let metadata = json!({ "name": "web-0", "labels": { "app": "web", "controller-revision-hash": "web-b" } });
    api.post(&format!("{CORE}/pods"), &json!({ "metadata": metadata, "spec": spec() })).await.expect(201);
    let owner = api.post(&format!("{SETS}/statefulsets"), &set()).await.expect(201);

    api.shutdown.spawn(controller::run(config, api.shutdown.clone()));
    assert_eq!(until_owned(&api, REVISIONS, &owner).await.len(), 3);
    let status = json!({ "updateRevision": "web-b", "updatedReplicas": 1, "collisionCount": 0 });
    until_status(&api, &format!("{SETS}/statefulsets/web"), status).await;

    api.merge(&format!("{REVISIONS}/web-a"), &json!({ "metadata": { "labels": { "app": "other" } } }))
        .await
        .expect(200);
    until(&api, &format!("{REVISIONS}/web-a"), |_, it| it["metadata"]["ownerReferences"][0].is_null().then_some(()))
        .await;
    api.shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_of_another_kind_is_a_collision() {
    let (api, shutdown) = start().await;
    let daemons = api.post(&format!("{SETS}/daemonsets"), &set()).await.expect(201);
    until_owned(&api, REVISIONS, &daemons).await;

    api.post(&format!("{SETS}/statefulsets"), &set()).await.expect(201);
    until_status(&api, &format!("{SETS}/statefulsets/web"), json!({ "collisionCount": 1, "replicas": 1 })).await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_set_does_not_adopt_a_pod_that_has_ended() {
    let (api, config) = prepare(Default::default()).await;
    let pod = json!({ "metadata": { "name": "ended", "labels": { "app": "web" } }, "spec": spec() });
    api.post(&format!("{CORE}/pods"), &pod).await.expect(201);
    api.merge(&format!("{CORE}/pods/ended/status"), &json!({ "status": { "phase": "Failed" } })).await.expect(200);
    api.post(&format!("{SETS}/replicasets"), &set()).await.expect(201);

    api.shutdown.spawn(controller::run(config, api.shutdown.clone()));
    until_status(&api, &format!("{SETS}/replicasets/web"), json!({ "replicas": 1 })).await;
    assert!(api.get(&format!("{CORE}/pods/ended")).await.expect(200)["metadata"]["ownerReferences"].is_null());
    api.shutdown.trigger();
}
