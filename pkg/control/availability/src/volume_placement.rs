//! Lends the scheduler's filters to the controller that moves and copies local volumes.
//!
//! It watches nothing. Each question lists the nodes and the claim's namespace. The pods of other namespaces are many, so
//! one list of them serves several questions.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use apimachinery::json;
use apimachinery::meta::ObjectExt as _;
use async_trait::async_trait;
use client::Client;
use component_base::task;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use serde_json::Value;
use tokio::sync::Mutex;
use volume_api::placement::{Misfits, VolumePlacement};

use crate::placement::PlacementSimulator;
use crate::read::{self, Error};
use crate::snapshot::{ClusterSnapshot, NodeFocus};

/// A list of all pods serves this many times as long as it took, so these lists cost at most 1% of a core.
const REUSE_FACTOR: u32 = 100;
const REUSE_MAX: Duration = Duration::from_secs(300);

pub struct SchedulerPlacement {
    client: Client,
    /// All pods and namespaces. A timer owns them.
    load: Mutex<Weak<ClusterSnapshot>>,
}

impl SchedulerPlacement {
    /// The client must be allowed to list nodes, workloads and storage.
    pub fn new(client: Client) -> Self {
        Self { client, load: Mutex::default() }
    }

    async fn load(&self) -> Result<Arc<ClusterSnapshot>, Error> {
        let mut known = self.load.lock().await;
        if let Some(load) = known.upgrade() {
            return Ok(load);
        }

        let begun = Instant::now();
        let mut load = ClusterSnapshot::new(NodeFocus::Nodes(BTreeSet::new()));
        for resource in ["pods", "namespaces"] {
            read::list(&self.client, "/api/v1", resource, "", &mut |object| load.add(resource, object)).await?;
        }

        let load = Arc::new(load);
        *known = Arc::downgrade(&load);
        let expiry = tokio::time::sleep((begun.elapsed() * REUSE_FACTOR).min(REUSE_MAX));
        let kept = load.clone();
        task::spawn(async move {
            expiry.await;
            drop(kept);
        });
        Ok(load)
    }

    async fn read(&self, namespace: &str, claim: &str) -> Result<ClaimSurroundings, Error> {
        let mut found = ClaimSurroundings::new(claim);
        let core = format!("/api/v1/namespaces/{namespace}");
        let apps = format!("/apis/apps/v1/namespaces/{namespace}");
        for (group, resource) in [
            ("/api/v1", "nodes"),
            ("/apis/storage.k8s.io/v1", "storageclasses"),
            (&core, "pods"),
            (&core, "persistentvolumeclaims"),
            (&apps, "statefulsets"),
            (&apps, "deployments"),
        ] {
            read::list(&self.client, group, resource, "", &mut |object| found.add(resource, object)).await?;
        }

        for name in found.other_volumes(namespace) {
            let resource = "persistentvolumes";
            let fields = format!("metadata.name={name}");
            read::list(&self.client, "/api/v1", resource, &fields, &mut |object| found.add(resource, object)).await?;
        }

        if !found.movers().is_empty() {
            let load = self.load().await?;
            let others = load.pods.iter().filter(|pod| pod.scheduled.metadata.namespace != namespace);
            found.snapshot.pods.extend(others.cloned());
            found.snapshot.namespaces.clone_from(&load.namespaces);
        }
        Ok(found)
    }
}

#[async_trait]
impl VolumePlacement for SchedulerPlacement {
    async fn misfits(&self, namespace: &str, claim: &str, class: &str) -> Result<Misfits, kube::Error> {
        let found = self.read(namespace, claim).await.map_err(|error| match error {
            Error::List { cause, .. } => cause,
            Error::Decode { cause, .. } => kube::Error::SerdeError(cause),
        })?;
        Ok(found.misfits(class))
    }
}

/// The objects that decide where one claim may go.
pub struct ClaimSurroundings {
    claim: String,
    snapshot: ClusterSnapshot,
    /// The claim's pods that have not finished.
    pods: Vec<Pod>,
    /// One pod for each workload that uses the claim.
    templates: Vec<Pod>,
}

impl ClaimSurroundings {
    pub fn new(claim: &str) -> Self {
        let snapshot = ClusterSnapshot::new(NodeFocus::Nodes(BTreeSet::new()));
        Self { claim: claim.to_owned(), snapshot, pods: Vec::new(), templates: Vec::new() }
    }

    /// Takes in an object of the cluster or of the claim's namespace.
    pub fn add(&mut self, resource: &str, object: &Value) -> serde_json::Result<()> {
        let mounts =
            |path| object.array_at(path).iter().any(|it| it["persistentVolumeClaim"]["claimName"] == *self.claim);
        if matches!(resource, "statefulsets" | "deployments") {
            if mounts("spec/template/spec/volumes") || creates_claim(object, &self.claim) {
                self.templates.push(pod_from_template(object)?);
            }
            return Ok(());
        }

        if resource == "pods"
            && mounts("spec/volumes")
            && !matches!(object.str_at("status/phase"), "Succeeded" | "Failed")
        {
            // The pod stays out of the snapshot, because it gives up its present room.
            self.pods.push(json::from_value(object)?);
            return Ok(());
        }
        self.snapshot.add(resource, object)
    }

    /// The pods that would start on the new node. A pod and its waiting successor count once.
    fn movers(&self) -> Vec<&Pod> {
        let rank = |pod: &Pod| (pod.metadata.deletion_timestamp.is_some(), node_name(pod).is_none());
        match self.pods.iter().map(rank).min() {
            Some(best) => self.pods.iter().filter(|pod| rank(pod) == best).collect(),
            None => self.templates.iter().collect(),
        }
    }

    /// The volumes of the pods' other claims, which may tie them to a zone.
    fn other_volumes(&self, namespace: &str) -> Vec<String> {
        let volumes =
            self.movers().into_iter().flat_map(|pod| &pod.spec).flat_map(|spec| spec.volumes.iter().flatten());
        let mut names = Vec::new();
        for source in volumes.flat_map(|it| &it.persistent_volume_claim).filter(|it| it.claim_name != self.claim) {
            let name = self.snapshot.volume_name(namespace, &source.claim_name).unwrap_or_default().to_owned();
            if apimachinery::validation::is_dns1123_subdomain(&name).is_empty() && !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    pub fn misfits(&self, class: &str) -> Misfits {
        let pods = self.movers();
        let named_node = self.templates.iter().find_map(node_name);
        let mut simulator = PlacementSimulator::new(&self.snapshot);
        let mut misfits = Misfits::new();
        for node in self.snapshot.nodes.keys() {
            if let Err(misfit) = simulator.follow_volumes(&pods, class, named_node, node) {
                misfits.insert(node.clone(), misfit);
            }
            simulator.take_back();
        }
        misfits
    }
}

fn node_name(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref().filter(|name| !name.is_empty())
}

/// Whether a StatefulSet names one of its pods' claims so.
fn creates_claim(workload: &Value, claim: &str) -> bool {
    workload.array_at("spec/volumeClaimTemplates").iter().any(|template| {
        let ordinal = claim.strip_prefix(&format!("{}-{}-", template.name(), workload.name()));
        ordinal.is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())
    })
}

fn pod_from_template(workload: &Value) -> serde_json::Result<Pod> {
    let PodTemplateSpec { metadata, spec } = json::from_value(&workload["spec"]["template"])?;
    let mut metadata = metadata.unwrap_or_default();
    metadata.namespace = Some(workload.namespace().to_owned());
    metadata.name = Some(format!("of {}", workload.name()));
    metadata.uid = Some(workload.uid().to_owned());

    // The API server takes missing requests from the limits in pods, but not in templates.
    let mut spec = spec.unwrap_or_default();
    let containers = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
    for resources in containers.flat_map(|container| &mut container.resources) {
        for (name, limit) in resources.limits.iter().flatten() {
            resources.requests.get_or_insert_default().entry(name.clone()).or_insert_with(|| limit.clone());
        }
    }
    Ok(Pod { metadata, spec: Some(spec), status: None })
}
