//! Workers on a fake runtime: their calls, the order, and the reported status.

use std::sync::Arc;
use std::time::Duration;

use component_base::Shutdown;
use cri::fake::Fake;
use serde_json::{Value, json};

use super::*;
use crate::config::Config;
use crate::kubelet::Kubelet;
use crate::kubelet::PodSource;
use crate::shutdown;

pub(crate) struct Bench {
    pub fake: Arc<Fake>,
    pub kubelet: Arc<Kubelet>,
    shutdown: Shutdown,
    _root: tempfile::TempDir,
}

impl Bench {
    pub fn new() -> Self {
        Self::with(None)
    }

    fn with(client: Option<client::Client>) -> Self {
        Self::configured(|config| config.client = client)
    }

    pub fn configured(configure: impl FnOnce(&mut Config)) -> Self {
        let fake = Arc::new(Fake::new());
        let root = tempfile::tempdir().expect("a directory");
        let shutdown = Shutdown::new();
        fake.add_image("busybox:1");
        let mut config = Config::for_tests();
        config.root_dir = root.path().to_owned();
        configure(&mut config);
        let kubelet = crate::build(config, fake.clone(), fake.clone(), &shutdown).expect("a kubelet");
        let events = kubelet.clone();
        shutdown.spawn({
            let shutdown = shutdown.clone();
            async move { shutdown.race(crate::runtime_events::run(events)).await }
        });
        Self { fake, kubelet, shutdown, _root: root }
    }

    /// Runs a pod; `spec` is merged into one that does not touch the machine.
    pub fn run(&self, uid: &str, spec: Value) -> Arc<Pod> {
        let pod = json!({"metadata": {"name": uid, "namespace": "n", "uid": uid, "annotations": {kubelet_base::names::CONFIG_SOURCE: "file"}},
            "spec": spec});
        let pod: Arc<Pod> = Arc::new(serde_json::from_value(pod).expect("a pod"));
        self.kubelet.upsert(pod.clone(), PodSource::Static);
        pod
    }

    /// Runs a pod of the API, which must pass admission and can be evicted.
    pub fn bind(&self, uid: &str, spec: Value) -> Arc<Pod> {
        self.bind_object(json!({"metadata": {"name": uid, "namespace": "n", "uid": uid}, "spec": spec}))
    }

    pub fn bind_object(&self, pod: Value) -> Arc<Pod> {
        let pod: Arc<Pod> = Arc::new(serde_json::from_value(pod).expect("a pod"));
        self.kubelet.upsert(pod.clone(), PodSource::Api);
        pod
    }

    pub async fn until(&self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        let check = async || {
            testkit::ensure!(holds(self), "{what}");
            Ok(())
        };
        // With paused time, a longer limit would let periodic syncs hide a lost event.
        let wait = testkit::Wait::every(Duration::from_millis(2)).within(Duration::from_secs(20));
        wait.until(check).await.unwrap_or_else(|error| panic!("{error:#}: {:#?}", self.fake.calls()));
    }

    pub fn phase(&self, uid: &str) -> String {
        self.kubelet.statuses.get(uid).and_then(|s| s.phase).unwrap_or_default()
    }

    pub fn is_ready(&self, uid: &str) -> bool {
        let conditions = self.kubelet.statuses.get(uid).and_then(|status| status.conditions).unwrap_or_default();
        conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
    }

    pub fn called(&self, call: &str) -> usize {
        self.fake.calls().iter().filter(|c| c.starts_with(call)).count()
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.shutdown.trigger();
    }
}

pub(super) fn container(name: &str) -> Value {
    json!({"name": name, "image": "busybox:1"})
}

#[tokio::test]
async fn a_pod_runs_and_is_restarted_and_removed() {
    let bench = Bench::new();
    bench.run("u1", json!({"containers": [container("a")]}));
    bench.until("running", |b| b.phase("u1") == "Running").await;
    assert_eq!(bench.called("run_pod_sandbox"), 1);

    bench.fake.exit("sandbox-0-a-0", 1);
    bench.until("restarted", |b| b.called("start_container sandbox-0-a-1") == 1).await;
    bench.fake.exit("sandbox-0-a-1", 1);
    let reason = |b: &Bench| {
        let status = b.kubelet.statuses.get("u1")?;
        status.container_statuses?.first()?.state.clone()?.waiting?.reason
    };
    bench.until("backing off", |b| reason(b).as_deref() == Some("CrashLoopBackOff")).await;

    bench.kubelet.remove("u1");
    bench.until("removed", |b| b.called("remove_pod_sandbox") == 1 && !b.kubelet.has_worker("u1")).await;
}

#[tokio::test]
async fn an_exit_from_before_the_subscription_is_found_when_the_runtime_shows_it() {
    let bench = Bench::new();
    bench.run("u", json!({"restartPolicy": "Never", "containers": [container("a")]}));
    bench.until("running", |b| b.phase("u") == "Running").await;
    bench.fake.note_exit("sandbox-0-a-0", 137);
    bench.until("failed", |b| b.phase("u") == "Failed").await;
}

#[tokio::test]
async fn a_deletion_lets_a_start_finish_and_then_stops_the_container() {
    let bench = Bench::new();
    let held = bench.fake.starts.lock().await;
    bench.run("u", json!({"containers": [container("a")]}));
    bench.until("starting", |b| b.called("start_container") == 1).await;
    bench.kubelet.remove("u");
    // The worker sees the deletion first.
    tokio::task::yield_now().await;
    drop(held);
    bench.until("removed", |b| !b.kubelet.has_worker("u")).await;
    assert_eq!(bench.called("stop_container"), 1, "{:#?}", bench.fake.calls());
}

#[tokio::test]
async fn a_pod_that_has_left_the_api_frees_its_resources_at_once() {
    let bench = Bench::new();
    let pod = json!({"metadata": {"name": "u", "namespace": "n", "uid": "u", "annotations": {kubelet_base::names::CONFIG_SOURCE: "file"}},
        "spec": {"containers": [container("a")]}, "status": {"startTime": "2026-01-01T00:00:00Z"}});
    bench.kubelet.upsert(Arc::new(serde_json::from_value(pod).expect("a pod")), PodSource::Static);
    bench.until("running", |b| b.phase("u") == "Running").await;
    assert_eq!(bench.kubelet.active_pods("").len(), 1);
    bench.kubelet.remove("u");
    assert!(bench.kubelet.has_worker("u") && bench.kubelet.active_pods("").is_empty());
}

#[tokio::test]
async fn a_pod_that_never_restarts_ends() {
    let bench = Bench::new();
    bench.run("u2", json!({"restartPolicy": "Never", "containers": [container("a")]}));
    bench.until("running", |b| b.phase("u2") == "Running").await;
    bench.fake.exit("sandbox-0-a-0", 0);
    bench.until("succeeded", |b| b.phase("u2") == "Succeeded").await;
    bench.until("sandbox stopped", |b| b.called("stop_pod_sandbox") >= 1).await;
    assert_eq!(bench.called("create_container"), 1);
}

#[tokio::test(start_paused = true)]
async fn what_follows_a_sidecar_starts_as_soon_as_the_sidecar_runs() {
    let sidecar = |name: &str| json!({"name": name, "image": "busybox:1", "restartPolicy": "Always"});
    for (uid, init) in [
        ("one", vec![sidecar("s")]),
        ("two", vec![sidecar("s"), sidecar("t")]),
        ("between", vec![container("first"), sidecar("s"), container("last")]),
    ] {
        let bench = Bench::new();
        bench.run(uid, json!({"initContainers": init, "containers": [container("a")]}));
        for name in ["first", "last"].iter().filter(|name| init.contains(&container(name))) {
            let id = format!("sandbox-0-{name}-0");
            bench.until("initialising", |b| b.called(&format!("start_container {id}")) == 1).await;
            bench.fake.exit(&id, 0);
        }
        bench.until("running", |b| b.phase(uid) == "Running").await;
    }
}

#[tokio::test]
async fn images_of_volumes_are_pulled_once_and_mounted_by_the_runtime() {
    let bench = Bench::new();
    let volume =
        |name: &str| json!({"name": name, "image": {"reference": format!("{name}:1"), "pullPolicy": "Always"}});
    let mount = |name: &str| json!({"name": name, "mountPath": format!("/{name}"), "subPath": "part"});
    let mut main = container("a");
    main["volumeMounts"] = json!([mount("v"), mount("w")]);
    bench.run("images", json!({"volumes": [volume("v"), volume("w")], "containers": [main]}));
    bench.until("running", |b| b.phase("images") == "Running").await;
    let mounts = bench.fake.config_of("sandbox-0-a-0").expect("a container").mounts;
    let found = mounts.iter().filter_map(|mount| {
        Some((mount.image.as_ref()?.user_specified_image.as_str(), mount.image_sub_path.as_str(), mount.readonly))
    });
    assert_eq!(found.collect::<Vec<_>>(), [("v:1", "part", true), ("w:1", "part", true)]);
    bench.fake.exit("sandbox-0-a-0", 1);
    bench.until("restarted", |b| b.called("start_container sandbox-0-a-1") == 1).await;
    assert_eq!([bench.called("pull_image v:1"), bench.called("pull_image w:1")], [1, 1]);
}

#[tokio::test]
async fn a_pod_with_users_of_its_own_needs_a_runtime_that_can() {
    let bench = Bench::new();
    let spec = json!({"hostUsers": false, "volumes": [{"name": "v", "emptyDir": {}}],
        "containers": [{"name": "a", "image": "busybox:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]});
    bench.run("u8", spec.clone());
    // The second query shows that the first attempt is over.
    bench.until("refused", |b| b.called("status") == 2).await;
    assert_eq!((bench.called("run_pod_sandbox"), bench.called("create_container")), (0, 0));

    let features = cri::v1::RuntimeHandlerFeatures { user_namespaces: true, ..Default::default() };
    bench.fake.add_handler("", features);
    bench.kubelet.notify("u8");
    bench.until("running", |b| b.phase("u8") == "Running").await;
    let config = bench.fake.config_of("sandbox-0-a-0").expect("a container");
    let security = config.linux.and_then(|l| l.security_context).expect("a context");
    let users = security.namespace_options.and_then(|n| n.userns_options).expect("users");
    assert_eq!(
        (users.mode(), users.uids[0].host_id, users.uids[0].length),
        (cri::v1::NamespaceMode::Pod, 65536, 65536)
    );
    assert!(config.mounts.iter().all(|m| m.uid_mappings == users.uids && m.gid_mappings == users.gids));
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_fills_the_disk_is_evicted() {
    let bench = Bench::configured(|config| config.eviction.hard = "".parse().expect("no thresholds"));
    let pod = json!({"metadata": {"name": "u9", "namespace": "n", "uid": "u9"}, "spec": {"containers": [
        {"name": "a", "image": "busybox:1", "resources": {"limits": {"ephemeral-storage": "1Mi"}}}]}});
    bench.kubelet.upsert(Arc::new(serde_json::from_value(pod).expect("a pod")), PodSource::Api);
    let evictions = tokio::spawn(crate::eviction::run(bench.kubelet.clone(), Arc::default()));
    bench.until("running", |b| b.phase("u9") == "Running").await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(bench.phase("u9"), "Running");
    bench.fake.write("sandbox-0-a-0", 2 << 20);
    bench.until("evicted", |b| b.phase("u9") == "Failed").await;
    evictions.abort();
    let status = bench.kubelet.statuses.get("u9").expect("a status");
    let message = "Pod ephemeral local storage usage exceeds the total limit of containers 1Mi. ";
    assert_eq!((status.reason.as_deref(), status.message.as_deref()), (Some("Evicted"), Some(message)));
    // The pod exceeded its own limit, which counts towards a Job's backoff limit.
    assert!(!status.conditions.iter().flatten().any(|c| c.type_ == "DisruptionTarget"));
}

#[tokio::test]
async fn containers_that_cannot_start_say_why() {
    let cases = [
        ("pull", json!({"image": "other:1"}), "rpc error: code = Unknown desc = planted failure of pull_image"),
        (
            "root",
            json!({"securityContext": {"runAsNonRoot": true}}),
            "container has runAsNonRoot and image will run as root (pod: \"n/root(root)\", container: a)",
        ),
        (
            "environment",
            json!({"envFrom": [{"configMapRef": {"name": "c"}}]}),
            "this node has no API server; configmap \"c\" cannot be read",
        ),
        ("volume", json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]}), "volume \"v\" is not defined"),
    ];
    for (uid, fields, why) in cases {
        let bench = Bench::new();
        bench.fake.fail("pull_image", 1);
        let mut broken = container("a");
        broken.as_object_mut().expect("a container").extend(fields.as_object().expect("fields").clone());
        bench.run(uid, json!({"containers": [broken]}));
        let message = |b: &Bench| {
            let status = b.kubelet.statuses.get(uid)?;
            status.container_statuses?.first()?.state.clone()?.waiting?.message
        };
        bench.until(why, |b| message(b).is_some_and(|message| message.ends_with(why))).await;
        assert_eq!(bench.called("start_container"), 0);
    }
}

#[tokio::test]
async fn a_pod_that_needs_a_newer_runtime_learns_both_versions() {
    let mut mounting = container("a");
    mounting["volumeMounts"] =
        json!([{"name": "v", "mountPath": "/v", "readOnly": true, "recursiveReadOnly": "Enabled"}]);
    for spec in [
        json!({"containers": [mounting], "volumes": [{"name": "v", "emptyDir": {}}]}),
        json!({"containers": [container("a")], "securityContext": {"supplementalGroupsPolicy": "Strict"}}),
    ] {
        let bench = Bench::new();
        bench.bind("needy", spec);
        let says = |b: &Bench, text: &str| json!(b.kubelet.statuses.get("needy")).to_string().contains(text);
        bench.until("refused", |b| says(b, "at least containerd 2.0") && says(b, "this node has fake 1")).await;
    }
}

#[tokio::test]
async fn a_dead_sandbox_is_replaced() {
    let bench = Bench::new();
    bench.run("u4", json!({"containers": [container("a")]}));
    bench.until("running", |b| b.phase("u4") == "Running").await;
    bench.fake.kill_sandbox("sandbox-0");
    bench.until("replaced", |b| b.called("run_pod_sandbox") == 2).await;
    bench.until("started in it", |b| b.called("start_container sandbox-1-a-1") == 1).await;
}

#[tokio::test]
async fn a_running_pod_is_left_alone_after_our_restart() {
    let bench = Bench::new();
    let pod = bench.run("u5", json!({"containers": [container("a")]}));
    bench.until("running", |b| b.phase("u5") == "Running").await;
    let before = bench.fake.calls();
    // To the runtime, a restart of the kubelet looks like a second kubelet.
    let root = tempfile::tempdir().expect("a directory");
    let mut config = Config::for_tests();
    config.root_dir = root.path().to_owned();
    let again = crate::build(config, bench.fake.clone(), bench.fake.clone(), &bench.shutdown).expect("a kubelet");
    again.upsert(pod, PodSource::Static);
    bench.until("seen", |_| again.statuses.get("u5").is_some()).await;
    assert_eq!(again.statuses.get("u5").and_then(|s| s.phase).as_deref(), Some("Running"));
    again.notify("u5");
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(bench.fake.calls(), before);
}

/// The objects that a pod gets from the server, by their names in the checkpoint.
fn given() -> [(&'static str, Value); 4] {
    let data = json!({"metadata": {"name": "x", "namespace": "n"}, "data": {"ca.crt": "pem"}});
    let secret = json!({"metadata": {"name": "s", "namespace": "n"}, "data": {"k": "dg=="}});
    [
        ("configmap-kube-root-ca.crt", data),
        ("secret-s", secret),
        ("services", json!({"KUBERNETES_PORT": "tcp"})),
        ("token", json!({"token": "t", "renew_at": "2026-01-01T00:00:00Z", "expires_at": "2026-01-01T01:00:00Z"})),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_was_given_everything_starts_with_no_server_in_reach() {
    let silent = tower::service_fn(|_: http::Request<kube::client::Body>| {
        std::future::pending::<Result<http::Response<kube::client::Body>, std::io::Error>>()
    });
    let pod = |uid: &str| -> Arc<Pod> {
        let account = json!({"name": "api", "projected": {"sources": [
            {"serviceAccountToken": {"path": "token"}}, {"configMap": {"name": "kube-root-ca.crt"}}]}});
        let variable = json!({"name": "V", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}});
        let pod = json!({"metadata": {"name": uid, "namespace": "n", "uid": uid},
            "spec": {"volumes": [account], "containers": [{"name": "a", "image": "busybox:1", "env": [variable],
                "volumeMounts": [{"name": "api", "mountPath": "/api"}]}]}, "status": {"startTime": "2026-01-01T00:00:00Z"}});
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    };
    for missing in [None, Some("configmap-kube-root-ca.crt"), Some("secret-s"), Some("services"), Some("token")] {
        let bench = Bench::with(Some(client::Client::new(silent, "default")));
        bench.kubelet.config.secrets.on_disk.keys.set(pki::SecretKey::generate().ok(), Vec::new());
        let kept = bench.kubelet.given("u7").expect("a checkpoint");
        for (name, value) in given().iter().filter(|(name, _)| Some(*name) != missing) {
            let token = kubelet_volumes::volumes::tokens::file_of("u7/default//3600");
            kept.keep(if *name == "token" { &token } else { name }, value);
        }
        bench.kubelet.upsert(pod("u7"), PodSource::Checkpoint);
        if missing.is_none() {
            bench.until("running", |b| b.phase("u7") == "Running").await;
            let token = bench.kubelet.directories().pod("u7").join("volumes/kubernetes.io~projected/api/token");
            assert_eq!(std::fs::read_to_string(token).expect("a token"), "t");
        } else {
            tokio::time::sleep(Duration::from_secs(60)).await;
            assert_eq!(bench.called("start_container"), 0, "without {missing:?}");
        }
    }
}

#[tokio::test]
async fn pods_end_in_order_when_the_machine_goes_down_and_no_new_ones_come() {
    let grace = shutdown::ShutdownGrace { total: Duration::from_secs(20), critical: Duration::from_secs(10) };
    let switch = shutdown::NodeShutdownState::default();
    let settings = shutdown::ShutdownSettings { grace, switch: switch.clone(), logind: false };
    let bench = Bench::configured(|config| config.node_shutdown = Some(settings));
    let pod = |uid: &str, priority: i32| -> Arc<Pod> {
        let set = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "s", "uid": "s", "controller": true});
        let owners = if uid == "bare" { json!([]) } else { json!([set]) };
        let pod = json!({"metadata": {"name": uid, "namespace": "n", "uid": uid, "ownerReferences": owners},
            "spec": {"priority": priority, "containers": [container("a")]}});
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    };
    for (uid, priority) in [("critical", 2_000_000_000), ("plain", 0), ("bare", 0)] {
        bench.kubelet.upsert(pod(uid, priority), PodSource::Api);
        bench.until("running", |b| b.phase(uid) == "Running").await;
    }
    let loop_of_shutdown = tokio::spawn(crate::drain::run(bench.kubelet.clone()));
    switch.announce(true);
    switch.drained().await;
    let stops: Vec<String> = bench.fake.calls().into_iter().filter(|c| c.starts_with("stop_container")).collect();
    // The critical pod has the first sandbox.
    assert!(stops.len() == 3 && stops[2].contains("sandbox-0-a"), "{stops:?}");
    // Nobody would replace the pod, so it starts again with the machine.
    assert_eq!(bench.phase("bare"), "Running");
    for uid in ["plain", "critical"] {
        let status = bench.kubelet.statuses.get(uid).expect("a status");
        assert_eq!((status.phase.as_deref(), status.reason.as_deref()), (Some("Failed"), Some("Terminated")), "{uid}");
        assert_eq!(
            status.message.as_deref(),
            Some("Pod was terminated in response to imminent node shutdown."),
            "{uid}"
        );
        let disrupted = status.conditions.iter().flatten().find(|c| c.type_ == "DisruptionTarget");
        assert_eq!(disrupted.and_then(|c| c.reason.as_deref()), Some("TerminationByKubelet"), "{uid}");
    }
    bench.kubelet.upsert(pod("late", 0), PodSource::Api);
    let reason = |b: &Bench, uid: &str| b.kubelet.statuses.get(uid).and_then(|s| s.reason);
    bench.until("refused", |b| reason(b, "late").as_deref() == Some("NodeShutdown")).await;

    switch.announce(false);
    bench.kubelet.upsert(pod("after", 0), PodSource::Api);
    bench.until("running again", |b| b.phase("after") == "Running").await;
    bench.until("given up", |b| reason(b, "bare").as_deref() == Some("Terminated")).await;
    loop_of_shutdown.abort();
}

/// Lets pods enter when the test says so.
struct Filter {
    open: tokio::sync::watch::Sender<bool>,
    entered: Mutex<Vec<String>>,
    left: Mutex<Vec<String>>,
}

impl crate::pod_network::PodNetwork for Filter {
    fn enter<'a>(
        &'a self,
        pod: &'a Pod,
        addresses: &'a [std::net::IpAddr],
    ) -> futures::future::BoxFuture<'a, Result<(), Box<dyn std::error::Error + Send + Sync>>> {
        Box::pin(async move {
            self.entered.lock().push(format!("{} {addresses:?}", pod.uid()));
            self.open.subscribe().wait_for(|open| *open).await?;
            Ok(())
        })
    }

    fn confines_pods(&self) -> bool {
        false
    }

    fn leave(&self, uid: &str) {
        self.left.lock().push(uid.to_owned());
    }
}

#[tokio::test]
async fn containers_start_only_once_their_traffic_is_filtered() {
    let filter = Arc::new(Filter {
        open: tokio::sync::watch::Sender::new(false),
        entered: Mutex::default(),
        left: Mutex::default(),
    });
    let network = filter.clone();
    let bench = Bench::configured(|config| config.pod_network = Some(network));
    bench.run("u1", json!({"initContainers": [container("i")], "containers": [container("a")]}));
    bench.until("entering", |_| !filter.entered.lock().is_empty()).await;
    assert!(filter.entered.lock()[0].starts_with("u1 [1"), "{:?}", filter.entered.lock());
    assert_eq!(bench.called("start_container"), 0);
    filter.open.send_replace(true);
    bench.until("started", |b| b.called("start_container") == 1).await;
    bench.kubelet.remove("u1");
    bench.until("removed", |_| *filter.left.lock() == ["u1"]).await;
}
