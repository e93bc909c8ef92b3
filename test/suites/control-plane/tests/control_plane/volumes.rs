//! Claims and volumes with a real API server: which claim gets which volume, what happens to both, and what is
//! reported. The texts are those of upstream's controller (1.34.3) for the same objects.

use api_fixture::{Api, until};
use controller::LocalStorage;
use serde_json::{Value, json};

use crate::running::nodes::Nodes;
use crate::running::{Options, start, start_with};

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const PODS: &str = "/api/v1/namespaces/default/pods";
const EVENTS: &str = "/api/v1/namespaces/default/events";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";

async fn add(api: &Api, collection: &str, name: &str, mut whole: Value) -> Value {
    whole["metadata"]["name"] = name.into();
    api.post(collection, &whole).await.expect(201)
}

async fn volume(api: &Api, name: &str, class: &str, more: Value) -> Value {
    let mut spec = json!({
        "capacity": { "storage": "5Gi" }, "accessModes": ["ReadWriteOnce"], "storageClassName": class,
        "nfs": { "server": "s", "path": "/x" },
    });
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    add(api, VOLUMES, name, json!({ "spec": spec })).await
}

async fn claim(api: &Api, name: &str, class: Option<&str>, volume: &str) -> Value {
    let spec = json!({
        "resources": { "requests": { "storage": "1Gi" } }, "accessModes": ["ReadWriteOnce"], "storageClassName": class,
        "volumeName": volume,
    });
    add(api, CLAIMS, name, json!({ "spec": spec })).await
}

async fn until_phase(api: &Api, path: &str, phase: &str) -> Value {
    until(api, path, |_, object| (object["status"]["phase"] == phase).then(|| object.clone())).await
}

async fn until_told(api: &Api, name: &str, reason: &str, text: &str) {
    until(api, EVENTS, |_, events| {
        let tells = |event: &Value| {
            event["involvedObject"]["name"] == name && event["reason"] == reason && event["message"] == text
        };
        events["items"].as_array()?.iter().any(tells).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_gets_a_volume_and_leaves_it() {
    let (api, shutdown) = start().await;
    let path = |name: &str| format!("{VOLUMES}/{name}");
    volume(&api, "large", "a", json!({ "capacity": { "storage": "9Gi" } })).await;
    volume(&api, "small", "a", json!({})).await;
    until_phase(&api, &path("large"), "Available").await;
    until_phase(&api, &path("small"), "Available").await;
    let uid = claim(&api, "data", Some("a"), "").await["metadata"]["uid"].clone();
    let bound = until_phase(&api, &format!("{CLAIMS}/data"), "Bound").await;
    assert_eq!(bound["spec"]["volumeName"], "small");
    assert_eq!(bound["status"]["capacity"]["storage"], "5Gi");
    assert_eq!(bound["status"]["accessModes"], json!(["ReadWriteOnce"]));
    let annotations = &bound["metadata"]["annotations"];
    assert_eq!(annotations["pv.kubernetes.io/bind-completed"], "yes");
    assert_eq!(annotations["pv.kubernetes.io/bound-by-controller"], "yes");
    let small = until_phase(&api, &path("small"), "Bound").await;
    assert_eq!(
        (&small["spec"]["claimRef"]["uid"], &small["spec"]["claimRef"]["kind"]),
        (&uid, &json!("PersistentVolumeClaim"))
    );
    assert_eq!(small["metadata"]["annotations"]["pv.kubernetes.io/bound-by-controller"], "yes");

    // Its data now belong to nobody: the next claim gets the other volume, and a third waits until there is one more.
    api.delete(&format!("{CLAIMS}/data")).await.expect(200);
    until_phase(&api, &path("small"), "Released").await;
    claim(&api, "data", Some("a"), "").await;
    assert_eq!(until_phase(&api, &format!("{CLAIMS}/data"), "Bound").await["spec"]["volumeName"], "large");
    claim(&api, "more", Some("a"), "").await;
    until_told(&api, "more", "ProvisioningFailed", r#"storageclass.storage.k8s.io "a" not found"#).await;
    volume(&api, "late", "a", json!({})).await;
    assert_eq!(until_phase(&api, &format!("{CLAIMS}/more"), "Bound").await["spec"]["volumeName"], "late");

    // Deletes a volume although it is in use.
    api.delete(&path("late")).await.expect(200);
    api.merge(&path("late"), &json!({ "metadata": { "finalizers": null } })).await.expect(200);
    until_phase(&api, &format!("{CLAIMS}/more"), "Lost").await;
    let text = "Bound claim has lost its PersistentVolume. Data on the volume is lost!";
    until_told(&api, "more", "ClaimLost", text).await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_leaves_bound_claims_alone() {
    let mut before = Vec::new();
    for name in (0..100).map(|number| format!("c{number}")) {
        let spec = json!({ "capacity": { "storage": "5Gi" }, "accessModes": ["ReadWriteOnce"], "nfs": { "server": "s", "path": "/x" } });
        before.push((VOLUMES, json!({ "metadata": { "name": format!("v-{name}") }, "spec": spec })));
        let spec = json!({ "resources": { "requests": { "storage": "1Gi" } }, "accessModes": ["ReadWriteOnce"],
            "storageClassName": "", "volumeName": format!("v-{name}") });
        let annotations = json!({ "pv.kubernetes.io/bind-completed": "yes" });
        before.push((CLAIMS, json!({ "metadata": { "name": name, "annotations": annotations }, "spec": spec })));
    }
    let (api, shutdown) = start_with(Options { before, ..Options::default() }).await;
    until(&api, CLAIMS, |_, claims| {
        let bound = claims["items"].as_array()?.iter().filter(|claim| claim["status"]["phase"] == "Bound");
        (bound.count() == 100).then_some(())
    })
    .await;
    let events = api.get(EVENTS).await.expect(200).to_string();
    assert!(!events.contains("ClaimLost"), "{events}");
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn who_makes_volumes_is_asked_and_bound_to() {
    let (api, shutdown) = start().await;
    let class = |mode: &str, default: bool| {
        let annotations = json!({ "storageclass.kubernetes.io/is-default-class": default.to_string() });
        json!({ "metadata": { "annotations": annotations }, "provisioner": "example.com/ext", "volumeBindingMode": mode })
    };
    claim(&api, "early", None, "").await;
    let text = "no persistent volumes available for this claim and no storage class is set";
    until_told(&api, "early", "FailedBinding", text).await;
    add(&api, CLASSES, "standard", class("Immediate", true)).await;
    let asked = until(&api, &format!("{CLAIMS}/early"), |_, claim| {
        let asked = &claim["metadata"]["annotations"]["volume.kubernetes.io/storage-provisioner"];
        (asked == "example.com/ext").then(|| claim.clone())
    })
    .await;
    assert_eq!(asked["spec"]["storageClassName"], "standard", "the default came after the claim");
    assert_eq!(asked["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-provisioner"], "example.com/ext");

    // The volume that a provisioner would create for this claim.
    let made_for = json!({ "namespace": "default", "name": "early", "uid": asked["metadata"]["uid"] });
    volume(&api, "made", "standard", json!({ "claimRef": made_for, "persistentVolumeReclaimPolicy": "Delete" })).await;
    assert_eq!(until_phase(&api, &format!("{CLAIMS}/early"), "Bound").await["spec"]["volumeName"], "made");

    add(&api, CLASSES, "later", class("WaitForFirstConsumer", false)).await;
    claim(&api, "waiting", Some("later"), "").await;
    let text = "waiting for first consumer to be created before binding";
    until_told(&api, "waiting", "WaitForFirstConsumer", text).await;
    let volumes = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "waiting" } }]);
    let spec = json!({ "containers": [{ "name": "c", "image": "i" }], "volumes": volumes });
    add(&api, PODS, "p", json!({ "spec": spec })).await;
    until_told(&api, "waiting", "WaitForPodScheduled", "waiting for pod p to be scheduled").await;
    let chosen = json!({ "metadata": { "annotations": { "volume.kubernetes.io/selected-node": "n" } } });
    api.merge(&format!("{CLAIMS}/waiting"), &chosen).await.expect(200);
    until(&api, &format!("{CLAIMS}/waiting"), |_, claim| {
        claim["metadata"]["annotations"]["volume.kubernetes.io/storage-provisioner"].is_string().then_some(())
    })
    .await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_bring_their_claims() {
    let (api, shutdown) = start().await;
    claim(&api, "taken-data", Some(""), "").await;
    let template =
        json!({ "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } } });
    let volumes = json!([{ "name": "data", "ephemeral": { "volumeClaimTemplate": template } }]);
    let spec = json!({ "containers": [{ "name": "c", "image": "i" }], "volumes": volumes });
    let pod = add(&api, PODS, "p", json!({ "spec": spec })).await;
    let owner = |claim: &Value| claim["metadata"]["ownerReferences"][0]["uid"].as_str().map(str::to_owned);
    let owner = until(&api, &format!("{CLAIMS}/p-data"), |_, claim| owner(claim)).await;
    assert_eq!(owner, pod["metadata"]["uid"]);
    add(&api, PODS, "taken", json!({ "spec": spec })).await;
    let text = "ephemeral volume data: PVC default/taken-data was not created for pod default/taken (pod is not owner)";
    until_told(&api, "taken", "FailedBinding", text).await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn local_directories_serve_as_volumes() {
    let nodes = Nodes::default();
    let local_storage = LocalStorage::Enabled { path: "/data/storage".to_owned() };
    let (api, shutdown) = start_with(Options { local_storage, nodes: nodes.clone(), ..Options::default() }).await;
    let class = until(&api, &format!("{CLASSES}/local-path"), |code, class| (code == 200).then(|| class.clone())).await;
    assert_eq!(class["metadata"]["annotations"]["storageclass.kubernetes.io/is-default-class"], "true");
    // It is ready from the start, so that no cache can have it in another state.
    let ready = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
    let node = json!({ "metadata": { "labels": { "kubernetes.io/hostname": "host" } }, "status": ready });
    add(&api, "/api/v1/nodes", "n", node).await;
    until_told(&api, "n", "RegisteredNode", "Node n event: Registered Node n in Controller").await;
    let data = claim(&api, "data", None, "").await;
    assert_eq!(data["spec"]["storageClassName"], "local-path", "it is the default class");
    let path = format!("{CLAIMS}/data");
    until(&api, &path, |_, claim| (claim["status"]["phase"] == "Pending").then_some(())).await;

    // The scheduler first chooses an unreachable node, and then a reachable one.
    let choose = async |node: &str| {
        let chosen = json!({ "metadata": { "annotations": { "volume.kubernetes.io/selected-node": node } } });
        api.merge(&path, &chosen).await.expect(200);
    };
    nodes.set_away("n", true);
    choose("n").await;
    let text = r#"failed to provision volume with StorageClass "local-path": node n is away"#;
    until_told(&api, "data", "ProvisioningFailed", text).await;
    until(&api, &path, |code, claim| {
        (code == 200 && claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"].is_null()).then_some(())
    })
    .await;
    nodes.set_away("n", false);
    choose("n").await;
    let bound = until_phase(&api, &path, "Bound").await;
    let name = format!("pvc-{}", data["metadata"]["uid"].as_str().unwrap());
    assert_eq!(bound["spec"]["volumeName"], name);
    let directory = format!("/data/storage/{name}_default_data");
    assert_eq!(nodes.directories(), [("n".to_owned(), directory.clone())]);
    let volume = until_phase(&api, &format!("{VOLUMES}/{name}"), "Bound").await;
    assert_eq!(volume["spec"]["local"]["path"], directory);
    assert_eq!(volume["metadata"]["annotations"]["local.path.provisioner/selected-node"], "n");

    // While the node is unreachable the data stay, and are removed when it returns.
    nodes.set_away("n", true);
    api.delete(&path).await.expect(200);
    until_phase(&api, &format!("{VOLUMES}/{name}"), "Released").await;
    until(&api, "/api/v1/events", |_, events| {
        let mut all = events["items"].as_array()?.iter();
        all.any(|event| event["reason"] == "VolumeFailedDelete" && event["involvedObject"]["name"] == name)
            .then_some(())
    })
    .await;
    assert_eq!(nodes.directories().len(), 1);
    nodes.set_away("n", false);
    until(&api, &format!("{VOLUMES}/{name}"), |code, _| (code == 404).then_some(())).await;
    assert_eq!(nodes.directories(), []);
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_class_goes_with_the_provisioner() {
    let ours = json!({ "app.kubernetes.io/managed-by": "coracle" });
    let class = |name: &str, labels: &Value| {
        (CLASSES, json!({ "metadata": { "name": name, "labels": labels }, "provisioner": "rancher.io/local-path" }))
    };
    let before = vec![class("local-path", &ours), class("kept", &json!({}))];
    let (api, shutdown) =
        start_with(Options { local_storage: LocalStorage::Disabled, before, ..Options::default() }).await;
    until(&api, &format!("{CLASSES}/local-path"), |code, _| (code == 404).then_some(())).await;
    api.get(&format!("{CLASSES}/kept")).await.expect(200);
    shutdown.trigger();
}
