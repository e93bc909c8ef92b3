//! Claims, volumes, pods and nodes come and go at random, with a real API server, the real controllers and the
//! scheduler. Meanwhile no volume may serve two claims, and no data may be deleted that somebody could still want. At
//! the end everything must match a small model of the rules.
//!
//! The seed is printed. `SEED` repeats a run (as far as timing allows), `VOLUMES_STEPS` makes it longer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_fixture::Api;
use apimachinery::UserInfo;
use apimachinery::quantity::Quantity;
use client::election::ElectionTimings;
use controller::LocalStorage;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use testkit::{Wait, ensure};

use crate::running::faults::Faults;
use crate::running::nodes::Nodes;
use crate::running::{Options, client_of, start_with};

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const PODS: &str = "/api/v1/namespaces/default/pods";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const NODES: &str = "/api/v1/nodes";
const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
const STEPS: usize = 400;

fn setting<T: std::str::FromStr>(name: &str) -> Option<T> {
    std::env::var(name).ok()?.parse().ok()
}

/// The object in `all` with this name.
fn named<'a>(all: &'a [Value], name: &Value) -> Option<&'a Value> {
    all.iter().find(|object| object["metadata"]["name"] == *name)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

struct World {
    api: Api,
    nodes: Nodes,
    random: StdRng,
    made: usize,
    /// Names of all objects created in each collection; some are deleted.
    names: BTreeMap<&'static str, Vec<String>>,
    /// UIDs of claims that nobody has deleted, whose data must stay.
    wanted: BTreeSet<String>,
    /// Volumes whose policy was changed to Retain before their claims were deleted.
    retained: BTreeSet<String>,
}

impl World {
    async fn list(&self, path: &str) -> Vec<Value> {
        self.api.get(path).await.expect(200)["items"].as_array().unwrap().clone()
    }

    /// A random object that still exists.
    async fn any(&mut self, path: &'static str) -> Option<Value> {
        let names = self.names.get_mut(path)?;
        while !names.is_empty() {
            let at = self.random.random_range(0..names.len());
            let answer = self.api.get(&format!("{path}/{}", names[at])).await;
            if answer.code == 200 {
                return Some(answer.json());
            }
            names.swap_remove(at);
        }
        None
    }

    fn name(&mut self, kind: &str) -> String {
        self.made += 1;
        format!("{kind}{}", self.made)
    }

    async fn add(&mut self, path: &'static str, name: &str, spec: Value) -> Value {
        let answer = self.api.post(path, &json!({ "metadata": { "name": name }, "spec": spec })).await;
        if answer.code != 201 {
            return Value::Null;
        }
        self.names.entry(path).or_default().push(name.to_owned());
        answer.json()
    }

    async fn add_node(&self, name: &str) {
        let node = json!({ "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } } });
        if self.api.post(NODES, &node).await.code == 201 {
            self.beat(name).await;
        }
    }

    /// A kubelet's heartbeat.
    async fn beat(&self, name: &str) {
        let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let ready = json!({ "type": "Ready", "status": "True", "reason": "KubeletReady", "lastHeartbeatTime": now });
        let room = json!({ "cpu": "1000", "memory": "1000Gi", "pods": "10000" });
        let status = json!({ "status": { "allocatable": room, "capacity": room, "conditions": [ready] } });
        self.api.merge(&format!("{NODES}/{name}/status"), &status).await;
    }

    async fn add_volume(&mut self) {
        let name = self.name("v");
        let class = *["", "static", "late"].choose(&mut self.random).unwrap();
        let mut spec = json!({
            "capacity": { "storage": format!("{}Gi", self.random.random_range(1..5)) }, "accessModes": ["ReadWriteOnce"],
            "storageClassName": class, "nfs": { "server": "s", "path": "/x" },
        });
        if self.random.random_bool(0.2) {
            // For an existing or a future claim.
            let claim = format!("c{}", self.made + self.random.random_range(0..4));
            spec["claimRef"] = json!({ "namespace": "default", "name": claim });
        }
        self.add(VOLUMES, &name, spec).await;
    }

    async fn add_claim(&mut self) {
        let name = self.name("c");
        let classes = [json!(null), json!(""), json!("static"), json!("late"), json!("local-path")];
        let mut spec = json!({
            "resources": { "requests": { "storage": format!("{}Gi", self.random.random_range(1..5)) } },
            "accessModes": ["ReadWriteOnce"], "storageClassName": classes.choose(&mut self.random),
        });
        if self.random.random_bool(0.1) {
            spec["volumeName"] = self.any(VOLUMES).await.map(|volume| volume["metadata"]["name"].clone()).into();
        }
        let claim = self.add(CLAIMS, &name, spec).await;
        self.wanted.extend(claim["metadata"]["uid"].as_str().map(str::to_owned));
    }

    async fn add_pod(&mut self) {
        let name = self.name("p");
        let Some(claim) = self.any(CLAIMS).await else { return };
        let volumes = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": claim["metadata"]["name"] } }]);
        self.add(PODS, &name, json!({ "containers": [{ "name": "c", "image": "i" }], "volumes": volumes })).await;
    }

    async fn delete_any(&mut self, path: &'static str) {
        let Some(object) = self.any(path).await else { return };
        if path == CLAIMS {
            self.wanted.remove(text(&object["metadata"]["uid"]));
        }
        let at_once = json!({ "gracePeriodSeconds": 0 });
        self.api.send_json("DELETE", &format!("{path}/{}", text(&object["metadata"]["name"])), &at_once).await;
    }

    /// Changes the policy of a claim's volume to Retain.
    async fn retain_any(&mut self) {
        let Some(claim) = self.any(CLAIMS).await else { return };
        let uid = text(&claim["metadata"]["uid"]);
        let volume = text(&claim["spec"]["volumeName"]);
        if !volume.starts_with("pvc-") || !self.wanted.contains(uid) {
            return;
        }
        let policy = json!({ "spec": { "persistentVolumeReclaimPolicy": "Retain" } });
        if self.api.merge(&format!("{VOLUMES}/{volume}"), &policy).await.code == 200 {
            self.retained.insert(volume.to_owned());
        }
    }

    async fn step(&mut self) {
        let node = format!("n{}", self.random.random_range(0..3));
        match self.random.random_range(0..100) {
            0..25 => self.add_claim().await,
            25..45 => self.add_volume().await,
            45..65 => self.add_pod().await,
            65..78 => self.delete_any(PODS).await,
            78..88 => self.delete_any(CLAIMS).await,
            88..92 => self.delete_any(VOLUMES).await,
            92..95 => self.retain_any().await,
            95..97 => self.nodes.set_away(&node, true),
            97..99 => self.nodes.set_away(&node, false),
            _ => {
                // A machine is lost with everything on it, and replaced by one with the same name.
                self.api.delete(&format!("{NODES}/{node}")).await;
                self.nodes.lose(&node);
                self.add_node(&node).await;
            }
        }
    }

    /// No directory may be removed that somebody could still want.
    fn check_removals(&self) {
        for (node, path) in self.nodes.removed() {
            let volume = volume_of(&path);
            let claim = volume.strip_prefix("pvc-").unwrap();
            assert!(!self.wanted.contains(claim), "{path} was removed from {node}, but its claim exists");
            assert!(!self.retained.contains(volume), "{path} was removed from {node}, but should have been retained");
        }
    }

    /// Differences from the rules once nothing changes any more.
    async fn disagreements(&self) -> Vec<String> {
        let claims = self.list(CLAIMS).await;
        let volumes = self.list(VOLUMES).await;
        let mut wrong: Vec<String> = claims.iter().filter_map(|claim| judge_claim(claim, &volumes)).collect();
        wrong.extend(volumes.iter().filter_map(|volume| judge_volume(volume, &claims)));
        for (node, path) in self.nodes.directories() {
            let is_of = |volume: &Value| volume["spec"]["local"]["path"] == path.as_str();
            // Retained data stay, even if somebody deletes the PersistentVolume.
            if !volumes.iter().any(is_of) && !self.retained.contains(volume_of(&path)) {
                wrong.push(format!("{path} on {node} is of no volume"));
            }
        }
        for pod in self.list(PODS).await {
            let claim = named(&claims, &pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"]);
            let is_local = claim.is_some_and(|claim| {
                claim["spec"]["storageClassName"] == "local-path"
                    && claim["status"]["phase"] == "Pending"
                    && claim["spec"]["volumeName"].is_null()
                    && claim["metadata"]["deletionTimestamp"].is_null()
            });
            if is_local && pod["spec"]["nodeName"].is_null() {
                wrong.push(format!("pod {} has no node", pod["metadata"]["name"]));
            }
        }
        wrong
    }
}

/// The name of the volume that a directory belongs to.
fn volume_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap().split('_').next().unwrap()
}

fn bytes(quantity: &Value) -> i64 {
    Quantity::from_value(quantity).unwrap().value()
}

/// Whether a volume is free or reserved for the claim, and large enough. (All have the same access mode.)
fn does(volume: &Value, claim: &Value) -> bool {
    let owner = &volume["spec"]["claimRef"];
    let spec = &claim["spec"];
    let is_kept = owner["name"] == claim["metadata"]["name"]
        && (owner["uid"].is_null() || owner["uid"] == claim["metadata"]["uid"]);
    let is_free = owner.is_null() && text(&volume["spec"]["storageClassName"]) == text(&spec["storageClassName"]);
    let is_large = bytes(&volume["spec"]["capacity"]["storage"]) >= bytes(&spec["resources"]["requests"]["storage"]);
    is_large && volume["metadata"]["deletionTimestamp"].is_null() && (is_kept || is_free)
}

/// Whether the user, not a controller, made this claim or volume name its partner.
fn is_bound_by_user(object: &Value) -> bool {
    object["metadata"]["annotations"]["pv.kubernetes.io/bound-by-controller"].is_null()
}

fn judge_claim(claim: &Value, volumes: &[Value]) -> Option<String> {
    let name = text(&claim["metadata"]["name"]);
    let asked = &claim["spec"]["volumeName"];
    let volume = named(volumes, asked);
    let is_ours = volume.is_some_and(|volume| volume["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"]);
    match text(&claim["status"]["phase"]) {
        "Bound" if !is_ours => Some(format!("{name} is bound to {asked}, which is another's")),
        // Kubernetes does not compare the sizes of a claim and a volume that name each other.
        "Bound" if is_bound_by_user(claim) && volume.is_some_and(is_bound_by_user) => None,
        "Bound"
            if !volume
                .is_some_and(|volume| does(volume, claim) || !volume["metadata"]["deletionTimestamp"].is_null()) =>
        {
            Some(format!("{name} is bound to {asked}, which does not do"))
        }
        "Bound" => None,
        "Lost" if is_ours => Some(format!("{name} is lost, and its volume is there")),
        "Lost" => None,
        "Pending" if asked.is_null() && matches!(text(&claim["spec"]["storageClassName"]), "" | "static") => {
            let found = volumes.iter().find(|volume| does(volume, claim))?;
            Some(format!("{name} waits although {} does", found["metadata"]["name"]))
        }
        "Pending" => None,
        phase => Some(format!("{name} is {phase:?}")),
    }
}

fn judge_volume(volume: &Value, claims: &[Value]) -> Option<String> {
    let name = text(&volume["metadata"]["name"]);
    let owner = &volume["spec"]["claimRef"];
    let claim = claims.iter().find(|claim| claim["metadata"]["uid"] == owner["uid"]);
    let phase = text(&volume["status"]["phase"]);
    let expected = match claim {
        _ if owner["uid"].is_null() => "Available",
        Some(claim) if claim["spec"]["volumeName"] == name => "Bound",
        Some(_) => return Some(format!("{name} belongs to a claim that has another")),
        None if volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete" => {
            return Some(format!("{name} ({phase}) has no claim and is still there"));
        }
        None => "Released",
    };
    (phase != expected).then(|| format!("{name} is {phase:?} and not {expected}"))
}

/// Watches all claims and records when two are bound to one volume at the same time.
async fn watch_for_doubles(api: Api, faults: Arc<Mutex<Vec<String>>>) {
    let mut events = api.watch(&format!("{CLAIMS}?watch=true")).await;
    let mut bound: BTreeMap<String, String> = BTreeMap::new();
    while let Some(event) = events.next().await {
        let claim = &event["object"];
        let uid = text(&event["object"]["metadata"]["uid"]).to_owned();
        bound.retain(|_, owner| *owner != uid);
        if event["type"] != "DELETED" && claim["status"]["phase"] == "Bound" {
            let volume = text(&claim["spec"]["volumeName"]).to_owned();
            if let Some(other) = bound.insert(volume.clone(), uid.clone()) {
                faults.lock().push(format!("{volume} was bound to {other} and {uid}"));
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_loses_data_and_no_two_share_them() {
    let seed = testkit::seed(rand::random());
    let nodes = Nodes::default();
    let local_storage = LocalStorage::Enabled { path: "/data".to_owned() };
    let (api, shutdown) = start_with(Options { local_storage, nodes: nodes.clone(), ..Options::default() }).await;
    let scheduler = scheduler::Config {
        client: client_of(&api, UserInfo::new("system:kube-scheduler", []), &nodes, &Faults::default()),
        identity: "test".to_owned(),
        timings: ElectionTimings::default(),
        configuration: Arc::default(),
    };
    shutdown.spawn(scheduler::run(scheduler, shutdown.clone()));
    let faults = Arc::new(Mutex::new(Vec::new()));
    shutdown.spawn(watch_for_doubles(api.as_user(api.user.clone()), faults.clone()));
    api_fixture::until(&api, &format!("{CLASSES}/local-path"), |code, _| (code == 200).then_some(())).await;
    for (name, mode) in [("static", "Immediate"), ("late", "WaitForFirstConsumer")] {
        let class = json!({ "metadata": { "name": name }, "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": mode });
        api.post(CLASSES, &class).await.expect(201);
    }
    let random = StdRng::seed_from_u64(seed);
    let names = BTreeMap::new();
    let wanted = BTreeSet::new();
    let retained = BTreeSet::new();
    let mut world = World { api, nodes, random, made: 0, names, wanted, retained };
    for node in ["n0", "n1", "n2"] {
        world.add_node(node).await;
    }
    for step in 0..setting("VOLUMES_STEPS").unwrap_or(STEPS) {
        world.step().await;
        world.check_removals();
        if step % 50 == 0 {
            for node in ["n0", "n1", "n2"] {
                world.beat(node).await;
            }
        }
    }
    for node in ["n0", "n1", "n2"] {
        world.nodes.set_away(node, false);
    }
    let agrees = async || {
        let wrong = world.disagreements().await;
        world.check_removals();
        assert_eq!(*faults.lock(), [""; 0], "SEED={seed}");
        for node in ["n0", "n1", "n2"] {
            world.beat(node).await;
        }
        ensure!(wrong.is_empty(), "SEED={seed}: {wrong:#?}");
        Ok(())
    };
    // The nodes' heartbeats must go on, and each check reads everything.
    Wait::polling().until(agrees).await.unwrap();
    let phases = |objects: Vec<Value>| {
        let mut count: BTreeMap<String, usize> = BTreeMap::new();
        objects.iter().for_each(|object| *count.entry(text(&object["status"]["phase"]).to_owned()).or_default() += 1);
        count
    };
    let claims = phases(world.list(CLAIMS).await);
    let volumes = phases(world.list(VOLUMES).await);
    eprintln!("claims {claims:?}, volumes {volumes:?}, {} directories removed", world.nodes.removed().len());
    shutdown.trigger();
}
