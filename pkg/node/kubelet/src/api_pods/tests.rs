//! A kubelet whose server is away, or has something else than the kubelet left there.

use std::convert::Infallible;

use http_body_util::BodyExt as _;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::*;
use crate::worker::tests::Bench;

/// A server's objects by the name of their resource; `None` while it does not answer. Each change ends all watches, so
/// that the kubelet lists again.
#[derive(Clone, Default)]
struct Server {
    objects: watch::Sender<Option<Value>>,
    patches: Arc<parking_lot::Mutex<Vec<Value>>>,
    events: Arc<parking_lot::Mutex<Vec<Value>>>,
}

impl Server {
    fn set(&self, resource: &str, object: Value) {
        self.objects.send_replace(Some(json!({resource: object})));
    }

    fn status(&self, resource: &str) -> Value {
        self.objects.borrow().as_ref().map_or(Value::Null, |all| all[resource]["status"].clone())
    }

    fn is_ready(&self, resource: &str) -> bool {
        let conditions = self.status(resource)["conditions"].take();
        conditions.as_array().into_iter().flatten().any(|c| c["type"] == "Ready" && c["status"] == "True")
    }

    async fn answer(self, request: http::Request<Body>) -> Value {
        let mut changes = self.objects.subscribe();
        let all = changes.wait_for(Option::is_some).await.expect("it lives").clone().unwrap_or_default();
        let (parts, body) = request.into_parts();
        let path = parts.uri.path();
        let query = parts.uri.query().unwrap_or_default();
        if path.ends_with("/events") {
            let text = body.collect().await.expect("a body").to_bytes();
            self.events.lock().push(serde_json::from_slice(&text).expect("JSON"));
            return json!({});
        }
        let resource = ["pods", "nodes"].into_iter().find(|name| path.contains(name)).unwrap_or_default();
        let mut object = all[resource].clone();
        let version = object["metadata"]["resourceVersion"].as_str().unwrap_or("0").to_owned();
        if query.contains("watch=true") {
            if query.contains(&format!("resourceVersion={version}&")) {
                changes.changed().await.expect("it lives");
            }
            return json!({"type": "ERROR", "object": {"code": 410}});
        }
        if path.ends_with("/status") {
            let text = body.collect().await.expect("a body").to_bytes();
            let mut patch: Value = serde_json::from_slice(&text).expect("JSON");
            self.patches.lock().push(patch["status"].clone());
            for list in patch["status"].as_object_mut().into_iter().flatten().filter_map(|(_, v)| v.as_array_mut()) {
                list.retain(|item| item.get("$patch").is_none());
            }
            apimachinery::patch::merge_patch(&mut object, &patch).expect("merged");
            object["metadata"]["resourceVersion"] = (100 + self.patches.lock().len()).to_string().into();
            self.set(resource, object.clone());
        } else if object.is_null() || query.contains("limit=") {
            let items: Vec<_> = object.as_object().into_iter().collect();
            return json!({"metadata": {"resourceVersion": version}, "items": items});
        }
        object
    }

    fn kubelet(&self) -> Bench {
        let server = self.clone();
        let service = tower::service_fn(move |request| {
            let answer = server.clone().answer(request);
            async { Ok::<_, Infallible>(http::Response::new(Body::from(format!("{}\n", answer.await).into_bytes()))) }
        });
        Bench::configured(|config| config.client = Some(client::Client::new(service, "default")))
    }
}

fn pod(version: &str) -> Value {
    json!({"metadata": {"name": "p", "namespace": "n", "uid": "healed", "resourceVersion": version},
        "spec": {"containers": [{"name": "a", "image": "busybox:1"}]},
        "status": {"podIP": "192.0.2.9", "podIPs": [{"ip": "192.0.2.9"}], "conditions": [{"type": "Ready", "status": "False"}]}})
}

/// A node that has started its saved pod without a server.
async fn booted_alone() -> (Server, Bench) {
    let server = Server::default();
    let bench = server.kubelet();
    let kubelet = &bench.kubelet;
    kubelet.checkpoint.as_ref().expect("a checkpoint").save(&serde_json::from_value(pod("1")).expect("a pod"));
    kubelet.given("healed").expect("a checkpoint").keep("services", &json!({}));
    tokio::spawn(run(kubelet.clone(), kubelet.bound.clone().expect("a watch")));
    bench.until("running", |b| b.phase("healed") == "Running").await;
    (server, bench)
}

#[tokio::test(start_paused = true)]
async fn the_status_of_a_pod_is_compared_with_the_servers() {
    let (server, bench) = booted_alone().await;
    // The first contact, a change by the node controller, and a restore.
    for (round, version) in ["1", "200", "2"].into_iter().enumerate() {
        server.set("pods", pod(version));
        bench.until("ready", |_| server.is_ready("pods")).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        let patches = server.patches.lock();
        assert_eq!(patches.len(), round + 1);
        assert_eq!(patches[round]["podIPs"][1], json!({"$patch": "delete", "ip": "192.0.2.9"}));
    }
}

/// Saves the pod of a StatefulSet.
fn save_stateful(bench: &Bench) -> Value {
    let mut pod = pod("1");
    pod["metadata"]["ownerReferences"] = json!([{"kind": "StatefulSet", "name": "db"}]);
    let checkpoint = bench.kubelet.checkpoint.as_ref().expect("a checkpoint");
    checkpoint.save(&serde_json::from_value(pod.clone()).expect("a pod"));
    bench.kubelet.given("healed").expect("a checkpoint").keep("services", &json!({}));
    pod
}

fn follow_pods(bench: &Bench) {
    tokio::spawn(run(bench.kubelet.clone(), bench.kubelet.bound.clone().expect("a watch")));
}

#[tokio::test(start_paused = true)]
async fn after_a_boot_the_pod_of_a_stateful_set_waits_for_a_server() {
    let server = Server::default();
    let bench = server.kubelet();
    let pod = save_stateful(&bench);
    follow_pods(&bench);
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert!(!bench.kubelet.has_worker("healed"));
    server.set("pods", pod);
    bench.until("running", |b| b.phase("healed") == "Running").await;
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_the_running_pod_of_a_stateful_set_is_looked_after() {
    let bench = Server::default().kubelet();
    let pod = serde_json::from_value(save_stateful(&bench)).expect("a pod");
    let kubelet = &bench.kubelet;
    let users = crate::userns::of_node();
    let sandbox = crate::runtime::sandbox::sandbox_config(&pod, 0, &kubelet.config, &kubelet.cgroups, &users);
    kubelet.runtime.run_pod_sandbox(sandbox, "").await.expect("a sandbox");
    follow_pods(&bench);
    bench.until("running", |b| b.phase("healed") == "Running").await;
    assert_eq!(bench.called("run_pod_sandbox"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_local_volume_lets_the_pod_of_a_stateful_set_start_without_a_server() {
    let bench = Server::default().kubelet();
    let mut pod = save_stateful(&bench);
    pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    bench.kubelet.checkpoint.as_ref().expect("a checkpoint").save(&serde_json::from_value(pod).expect("a pod"));
    let given = bench.kubelet.given("healed").expect("a checkpoint");
    given.keep("persistentvolumeclaims-data", &json!({"spec": {"volumeName": "disk"}}));
    given.keep("persistentvolumes-disk", &json!({"spec": {"local": {"path": "/a"}, "nodeAffinity": {"required": {}}}}));
    follow_pods(&bench);
    bench.until("begun", |b| b.kubelet.has_worker("healed")).await;
}

#[tokio::test(start_paused = true)]
async fn an_empty_list_stops_saved_pods() {
    let (server, bench) = booted_alone().await;
    server.set("pods", Value::Null);
    bench.until("stopped", |b| b.called("remove_pod_sandbox") == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_a_restore_brings_back_runs_again() {
    let (server, bench) = booted_alone().await;
    server.set("pods", pod("1"));
    bench.until("ready", |_| server.is_ready("pods")).await;
    bench.kubelet.remove("healed");
    bench.kubelet.upsert(Arc::new(serde_json::from_value(pod("1")).expect("a pod")), PodSource::Api);
    bench.until("started again", |b| b.called("start_container") == 2).await;
}

#[tokio::test(start_paused = true)]
async fn no_pod_is_an_orphan_before_the_first_list() {
    let (_server, bench) = booted_alone().await;
    bench.kubelet.workers.lock().clear();
    crate::gc::remove_orphans(&bench.kubelet).await;
    assert_eq!(bench.called("stop_container"), 0);
}

#[tokio::test(start_paused = true)]
async fn the_status_of_the_node_is_compared_with_the_servers() {
    let server = Server::default();
    let bench = server.kubelet();
    tokio::spawn(crate::node::run(bench.kubelet.clone()));
    for version in ["1", "200"] {
        let conditions = json!([{"type": "Ready", "status": "Unknown"}, {"type": "Foreign", "status": "True"}]);
        let metadata = json!({"name": "node-1", "resourceVersion": version});
        server.set("nodes", json!({"metadata": metadata, "status": {"conditions": conditions}}));
        bench.until("reported", |_| server.status("nodes")["nodeInfo"].is_object()).await;
        tokio::time::sleep(Duration::from_secs(30)).await;
    }
    assert!(!json!(*server.patches.lock()).to_string().contains("Foreign"));
}

#[tokio::test(start_paused = true)]
async fn a_fault_of_the_node_is_no_crash_loop() {
    let (_server, bench) = booted_alone().await;
    bench.fake.fail("create_container", 3);
    bench.fake.exit("sandbox-0-a-0", 1);
    tokio::time::sleep(Duration::from_secs(30)).await;
    bench.until("restarted", |b| b.called("start_container") == 2).await;
}

#[tokio::test(start_paused = true)]
async fn errors_that_hold_a_pod_back_reach_its_owner() {
    for (change, text) in [
        (json!({"metadata": {"name": "a".repeat(253)}}), "cannot create the log directory"),
        (json!({"spec": {"runtimeClassName": "absent"}}), "absent"),
        (json!({"spec": {"subdomain": "s".repeat(63), "setHostnameAsFQDN": true}}), "64 characters is the max"),
    ] {
        let server = Server::default();
        let bench = server.kubelet();
        let mut pod = pod("1");
        apimachinery::patch::merge_patch(&mut pod, &change).expect("merged");
        server.set("pods", pod);
        follow_pods(&bench);
        let explains =
            |event: &Value| event["reason"] == "FailedCreatePodSandBox" && event["message"].to_string().contains(text);
        bench.until(text, |_| server.events.lock().iter().any(explains)).await;
        server.set("pods", Value::Null);
        bench.until("removed", |bench| !bench.kubelet.has_worker("healed")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_not_rejected_for_a_label_that_the_watch_has_not_shown_yet() {
    let server = Server::default();
    let bench = server.kubelet();
    let node = |labels| json!({"metadata": {"name": bench.kubelet.config.node_name, "resourceVersion": "1", "labels": labels}});
    server.set("nodes", node(json!({})));
    bench.until("the node", |b| b.kubelet.own_node().is_some()).await;
    // The watch is not woken.
    server.objects.send_if_modified(|all| {
        *all = Some(json!({"nodes": node(json!({"disk": "fast"}))}));
        false
    });

    bench.bind("picky", json!({"nodeSelector": {"disk": "fast"}, "containers": [{"name": "a", "image": "busybox:1"}]}));
    bench.until("running", |b| b.phase("picky") == "Running").await;
}

#[tokio::test(start_paused = true)]
async fn a_missing_pull_secret_is_reported_only_if_the_image_is_missing_too() {
    let server = Server::default();
    server.set("pods", Value::Null);
    let bench = server.kubelet();
    let spec = |image| json!({"imagePullSecrets": [{"name": "lost"}], "containers": [{"name": "a", "image": image, "imagePullPolicy": "Never"}]});
    let warned = || -> Vec<Value> {
        let events = server.events.lock();
        let warnings = events.iter().filter(|event| event["reason"] == "FailedToRetrieveImagePullSecret");
        warnings.map(|event| event["involvedObject"]["name"].clone()).collect()
    };

    bench.bind("has-image", spec("busybox:1"));
    bench.until("running", |b| b.phase("has-image") == "Running").await;
    bench.bind("lacks-image", spec("absent:1"));
    bench.until("a warning", |_| !warned().is_empty()).await;
    assert_eq!(warned(), ["lacks-image"]);
}

/// A node whose only pod has run and succeeded, and the server's copy of that pod.
async fn with_finished_pod() -> (Server, Bench, Value) {
    let server = Server::default();
    let bench = server.kubelet();
    let mut pod = pod("1");
    pod["spec"]["restartPolicy"] = "Never".into();
    server.set("pods", pod);
    follow_pods(&bench);
    bench.until("ready", |_| server.is_ready("pods")).await;
    bench.fake.exit("sandbox-0-a-0", 0);
    bench.until("left", |b| !b.kubelet.has_worker("healed")).await;
    let finished = server.objects.borrow().as_ref().expect("objects")["pods"].clone();
    (server, bench, finished)
}

#[tokio::test(start_paused = true)]
async fn a_finished_pod_has_no_worker_and_keeps_its_containers_until_it_is_deleted() {
    let (server, bench, finished) = with_finished_pod().await;
    assert_eq!((&finished["status"]["phase"], bench.called("stop_pod_sandbox")), (&json!("Succeeded"), 1));
    assert!(bench.kubelet.statuses.get("healed").is_none());
    assert!(bench.kubelet.find_pod("n", "p").is_some_and(|pod| pod.is_terminal()));
    assert_eq!(bench.kubelet.finished_pods().len(), 1);
    assert!(crate::gc::remove_orphans(&bench.kubelet).await);
    assert_eq!(bench.called("remove_"), 0);

    server.set("pods", Value::Null);
    bench.until("removed", |b| !b.kubelet.directories().pod("healed").exists()).await;
    assert_eq!((bench.called("remove_container"), bench.called("remove_pod_sandbox")), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_start_stops_only_the_finished_pods_without_a_mark() {
    let (_server, bench, _) = with_finished_pod().await;
    let (kubelet, pods) = (&bench.kubelet, bench.kubelet.bound.clone().expect("a watch"));
    finished_pods::stop_unmarked(kubelet, &pods).await;
    assert_eq!(bench.called("stop_pod_sandbox"), 1);

    finished_pods::unmark(kubelet, "healed");
    follow_pods(&bench);
    bench.until("marked", |b| finished_pods::is_marked(kubelet, "healed") && !b.kubelet.has_worker("healed")).await;
    assert_eq!(bench.called("stop_pod_sandbox"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_sandbox_that_appears_after_the_end_of_its_pod_is_stopped() {
    let (_server, bench, finished) = with_finished_pod().await;
    let (kubelet, pod) = (&bench.kubelet, serde_json::from_value(finished).expect("a pod"));
    let users = crate::userns::of_node();
    let sandbox = crate::runtime::sandbox::sandbox_config(&pod, 1, &kubelet.config, &kubelet.cgroups, &users);
    kubelet.runtime.run_pod_sandbox(sandbox, "").await.expect("a sandbox");
    crate::gc::remove_orphans(kubelet).await;
    assert_eq!(bench.called("stop_pod_sandbox sandbox-1"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_finished_pod_that_a_restore_shows_as_running_is_reported_again() {
    let (server, bench, mut finished) = with_finished_pod().await;
    (finished["status"]["phase"], finished["metadata"]["resourceVersion"]) = ("Running".into(), "2".into());
    server.set("pods", finished);
    bench.until("left", |b| server.status("pods")["phase"] == "Succeeded" && !b.kubelet.has_worker("healed")).await;
    assert_eq!(bench.called("start_container"), 1);
}
