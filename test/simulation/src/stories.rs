//! A team's applications come, change and go. Any request may fail or take effect late, so nobody remembers them:
//! `rules::settles` compares each object with its own spec.

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use crate::api::{Answer, Api};

const NAMESPACES: &str = "/api/v1/namespaces";
const TEAM: &str = "team";
/// It is deleted with all that it has.
const PASSING: &str = "passing";

/// Each is named after its kind, and so is the label `app` of its pods.
#[derive(Clone, Copy)]
pub struct Workload {
    pub group: &'static str,
    pub kind: &'static str,
    pub plural: &'static str,
}

const DEPLOYMENT: Workload = Workload { group: "apps", kind: "Deployment", plural: "deployments" };
/// Its pods have permits.
const STATEFUL_SET: Workload = Workload { group: "apps", kind: "StatefulSet", plural: "statefulsets" };
pub const WORKLOADS: [Workload; 4] = [
    DEPLOYMENT,
    STATEFUL_SET,
    Workload { group: "apps", kind: "DaemonSet", plural: "daemonsets" },
    Workload { group: "batch", kind: "Job", plural: "jobs" },
];

impl Workload {
    fn path(self, namespace: &str) -> String {
        format!("/apis/{}/v1/namespaces/{namespace}/{1}/{1}", self.group, self.plural)
    }

    async fn apply(self, api: &Api, namespace: &str, size: u32, image: &str) -> Answer<()> {
        let labels = json!({ "app": self.plural });
        let template =
            json!({ "metadata": { "labels": labels }, "spec": { "containers": [{ "name": "c", "image": image }] } });
        let mut spec = json!({ "template": template, "selector": { "matchLabels": labels } });
        match self.kind {
            "Job" => {
                spec = json!({ "template": template, "completions": size + 1, "parallelism": 2 });
                spec["template"]["spec"]["restartPolicy"] = "Never".into();
            }
            "StatefulSet" => {
                spec["replicas"] = size.max(1).into();
                spec["podManagementPolicy"] = "Parallel".into();
                spec["template"]["metadata"]["annotations"] = json!({ failover::choice::ANNOTATION: "permit" });
            }
            "Deployment" => spec["replicas"] = size.into(),
            _ => {}
        }

        let version = format!("{}/v1", self.group);
        let object =
            json!({ "apiVersion": version, "kind": self.kind, "metadata": { "name": self.plural }, "spec": spec });
        api.apply(&self.path(namespace), &object).await
    }
}

async fn apply_core(api: &Api, collection: &str, kind: &str, name: &str, spec: Value) -> Answer<()> {
    let object = json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": name }, "spec": spec });
    api.apply(&format!("{collection}/{name}"), &object).await
}

/// A namespace with a Deployment and its Service.
async fn install(api: &Api, namespace: &str) -> Answer<()> {
    apply_core(api, NAMESPACES, "Namespace", namespace, json!({})).await?;
    let spec = json!({ "selector": { "app": DEPLOYMENT.plural }, "ports": [{ "port": 80 }] });
    apply_core(api, &format!("{NAMESPACES}/{namespace}/services"), "Service", DEPLOYMENT.plural, spec).await?;
    DEPLOYMENT.apply(api, namespace, 2, "v0").await
}

pub async fn begin(api: &Api) -> Answer<()> {
    install(api, TEAM).await?;
    STATEFUL_SET.apply(api, TEAM, 3, "v0").await
}

/// Never returns.
pub async fn play(api: &Api, mut random: StdRng) {
    loop {
        tokio::time::sleep(Duration::from_millis(random.random_range(0..12_000))).await;
        let _ = step(api, &mut random).await;
    }
}

async fn step(api: &Api, random: &mut StdRng) -> Answer<()> {
    let workload = WORKLOADS[random.random_range(0..WORKLOADS.len())];
    let (size, choice) = (random.random_range(0..4), random.random::<u32>() as usize);
    let image = if random.random() { "v0" } else { "v1" };
    let policy = json!({ "propagationPolicy": (["Background", "Foreground"].choose(random)) });

    match random.random_range(0..10) {
        0 => install(api, PASSING).await,
        1 => api.send("DELETE", &format!("{NAMESPACES}/{PASSING}"), &policy).await.map(drop),
        2 => api.send("DELETE", &workload.path(TEAM), &policy).await.map(drop),
        3 | 4 => {
            let pods = api.list(&format!("{NAMESPACES}/{TEAM}/pods")).await?;
            let Some(pod) = pods.get(choice % pods.len().max(1)) else { return Ok(()) };
            api.send("DELETE", &format!("{NAMESPACES}/{TEAM}/pods/{}", pod.name()), &json!({})).await.map(drop)
        }
        _ => workload.apply(api, TEAM, size, image).await,
    }
}
