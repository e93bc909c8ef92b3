//! Evictions of pods that change at the same time.

use apimachinery::UserInfo;
use apimachinery::meta::ObjectExt as _;
use registry::{AdmissionHook, DeleteOptions, NoAdmission, ObjectChange, Registry, ServiceOptions, WriteCall};
use serde_json::{Value, json};

#[tokio::test]
async fn a_pod_that_starts_during_its_eviction_is_protected_by_its_budget() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let storage = storage::Storage::open(storage::Config::new(directory.path().join("db"))).await.unwrap();
    let options = registry::Options { storage, resources: apis::resources(), services: ServiceOptions::default() };
    let registry = Registry::new(options).unwrap();
    let user = UserInfo::new("test", []);
    let call = |group: &str, plural: &str, name: &'static str, admission: &'static dyn AdmissionHook| {
        let found = registry.built_in().newest(group, plural).unwrap();
        let resource = found.resource;
        let version = found.version;
        WriteCall {
            resource,
            version,
            subresource: "",
            namespace: "default",
            name,
            user: &user,
            field_manager: "test",
            stated: Default::default(),
            dry_run: false,
            admission,
            warnings: std::sync::Mutex::default(),
        }
    };
    let budget = json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": { "name": "b" },
        "spec": { "minAvailable": 1, "selector": { "matchLabels": { "app": "x" } } },
    });
    registry.create(&call("policy", "poddisruptionbudgets", "b", &NoAdmission), budget).await.unwrap();
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "p", "labels": { "app": "x" } },
        "spec": { "nodeName": "n", "containers": [{ "name": "c", "image": "example/app:1" }] },
    });
    let pods = call("", "pods", "p", &NoAdmission);
    registry.create(&pods, pod).await.unwrap();

    let evicting = WriteCall { subresource: "eviction", warnings: Default::default(), ..pods };
    let status = WriteCall { subresource: "status", warnings: Default::default(), ..pods };
    let run = |mut pod: Value| {
        pod["status"] = json!({ "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] });
        Ok(pod)
    };
    // The eviction reads the pending pod while the new status is on its way to the disk.
    let options = DeleteOptions::default();
    let (started, evicted) =
        tokio::join!(biased; registry.update(&status, ObjectChange::Patch(&run)), registry.evict(&evicting, &options));
    started.unwrap();
    let refused = evicted.unwrap_err();
    assert_eq!((refused.code(), refused.reason()), (429, "TooManyRequests"), "{}", refused.message());
    let left = registry.get(pods.resource, "default", "p").unwrap().decode();
    assert!(!left.is_deleting(), "{left}");
}
