//! Soon after the last fault, all servers and nodes are ready, and each application is as its spec says.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use apimachinery::meta::ObjectExt as _;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::api::Api;
use crate::cluster::Cluster;
use crate::host::NODES;
use crate::node::is_ready;
use crate::stories::WORKLOADS;

const LIMIT: Duration = Duration::from_mins(2);
const LOOK_EVERY: Duration = Duration::from_secs(5);

pub async fn check(cluster: &Cluster, api: &Api) -> Result<()> {
    let begun = Instant::now();
    loop {
        sleep(LOOK_EVERY).await;
        let outcome = async {
            check_machines(cluster, api).await?;
            check_applications(api).await
        };
        match outcome.await {
            Err(error) if begun.elapsed() < LIMIT => cluster.history.note("director", &format!("not yet: {error:#}")),
            outcome => return outcome,
        }
    }
}

async fn check_machines(cluster: &Cluster, api: &Api) -> Result<()> {
    for server in cluster.servers() {
        cluster.api_of(server).get_text("/readyz").await.with_context(|| format!("{} is not ready", server.name))?;
    }
    ensure!(!cluster.form.has_vip() || cluster.vip_answers().await, "the cluster does not answer at its virtual IP");

    let nodes = api.list("/api/v1/nodes").await?;
    ensure!(nodes.len() == NODES.len(), "there are {} nodes", nodes.len());
    for node in &nodes {
        ensure!(is_ready(node) && node.array_at("spec/taints").is_empty(), "{} takes no pods", node.name());
    }

    // A restart for a setting may still be due.
    let report = api.get("/v1-coracle/settings").await?;
    for server in report.array_at("servers") {
        ensure!(server.array_at("pending").is_empty() && server["problem"].is_null(), "settings: {server}");
    }
    Ok(())
}

async fn check_applications(api: &Api) -> Result<()> {
    let pods = api.list("/api/v1/pods").await?;
    let namespaces = api.list("/api/v1/namespaces").await?;
    for object in pods.iter().chain(&namespaces) {
        ensure!(!object.is_deleting(), "{} is still being deleted", object.name());
    }

    let mut owned = 0;
    for workload in WORKLOADS {
        for object in api.list(&format!("/apis/{}/v1/{}", workload.group, workload.plural)).await? {
            let own = pods_of(&object, &pods);
            owned += own.len();
            check_workload(workload.kind, &object, &own)
                .with_context(|| format!("{}/{}", object.namespace(), object.name()))?;
        }
    }
    ensure!(owned == pods.len(), "{} pods have lost their workload", pods.len() - owned);

    let slices = api.list("/apis/discovery.k8s.io/v1/endpointslices").await?;
    for service in api.list("/api/v1/services").await?.iter().filter(|it| it["spec"]["selector"].is_object()) {
        let own = slices.iter().filter(|slice| slice.namespace() == service.namespace());
        let endpoints = own.flat_map(|slice| slice.array_at("endpoints"));
        let listed = BTreeSet::from_iter(endpoints.filter_map(|endpoint| endpoint["addresses"][0].as_str()));
        let wanted = BTreeSet::from_iter(pods_of(service, &pods).into_iter().map(|pod| pod.str_at("status/podIP")));
        ensure!(listed == wanted, "the Service in {} leads to {listed:?}, not {wanted:?}", service.namespace());
    }
    Ok(())
}

fn pods_of<'a>(object: &Value, pods: &'a [Value]) -> Vec<&'a Value> {
    let is_own =
        |pod: &&Value| pod.namespace() == object.namespace() && pod.str_at("metadata/labels/app") == object.name();
    pods.iter().filter(is_own).collect()
}

fn check_workload(kind: &str, object: &Value, pods: &[&Value]) -> Result<()> {
    let status = &object["status"];
    ensure!(!object.is_deleting(), "it is still being deleted");
    if kind == "Job" {
        ensure!(status["completionTime"].is_string(), "it is not complete: {status}");
        ensure!(pods.iter().all(|pod| pod.finalizers().is_empty()), "it keeps the finalizer of a pod");
        return Ok(());
    }

    let wanted = object.i64_at("spec/replicas").unwrap_or(NODES.len() as i64);
    let image = |spec: &Value| spec["containers"][0]["image"].clone();
    let works = |pod: &&&Value| is_ready(pod) && image(&pod["spec"]) == image(&object["spec"]["template"]["spec"]);
    let (all, working) = (pods.len() as i64, pods.iter().filter(works).count() as i64);
    ensure!((all, working) == (wanted, wanted), "{working} of {all} pods work, and it wants {wanted}");

    let available =
        object.i64_at(if kind == "DaemonSet" { "status/numberAvailable" } else { "status/availableReplicas" });
    ensure!(
        available.unwrap_or(0) == wanted && status["observedGeneration"] == object.generation(),
        "its status is {status}"
    );
    Ok(())
}
